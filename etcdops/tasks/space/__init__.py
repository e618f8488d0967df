"""Tasks that manage database space: alarms, compaction and defragmentation.

When a database reaches its quota, etcd raises the NOSPACE alarm and rejects writes.
Compaction discards old revisions, defragmentation returns the freed space to the file
system, and ``space`` combines the two to clear the alarm.
"""
