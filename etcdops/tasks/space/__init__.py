"""The space in the databases: alarms, compaction and defragmentation."""
