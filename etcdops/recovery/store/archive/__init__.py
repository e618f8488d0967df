"""The WAL archive: the folder log/ of the store. docs/store-format.md specifies it."""
