"""The room in the databases: alarms, compaction and defragmentation."""
