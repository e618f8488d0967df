"""Questions about a running cluster. None of these tasks changes it."""
