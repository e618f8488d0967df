"""Read and write etcd's on-disk formats without running etcd.

A member keeps its data in a bbolt database, and its Raft entries in a write-ahead log
(WAL). A snapshot is a copy of the database followed by its SHA-256. The database's
`key` bucket holds the history of all keys, with one record per change, ordered by
revision.
"""
