"""The formats of etcd's files: its database (bbolt) and its write-ahead log."""
