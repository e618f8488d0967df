"""backup, backup --follow, and the snapshot.* tasks that work on the store."""
