"""The rules of doctor and check: what each finds, and what it says if all is well."""
