"""Disks of their own for the data and the write-ahead log."""

from __future__ import annotations

# On which file systems a member's database and its log are.
DISKS = (
    "cd /var/lib/etcd/default.etcd/member && df --output=target snap/ wal/ | tail -n 2"
    " | tr '\\n' ' '"
)
BOTH = "/var/lib/etcd /disks/log"
