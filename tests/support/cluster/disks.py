"""Separate disks for the database and the WAL."""

# Prints the mount points of a member's database and WAL.
DISKS = (
    "cd /var/lib/etcd/default.etcd/member && df --output=target snap/ wal/ | tail -n 2"
    " | tr '\\n' ' '"
)
BOTH = "/var/lib/etcd /disks/log"
