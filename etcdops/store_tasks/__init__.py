"""backup, and the snapshot.* tasks that work on the store."""
