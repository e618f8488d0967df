"""`keys` and `get` with --snapshot: they read a file or a backup, not the cluster."""
