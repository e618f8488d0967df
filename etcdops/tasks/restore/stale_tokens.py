"""Keep clients with auth tokens from the old cluster from hanging after a restore.

A token contains the Raft index at which it was issued, and etcd waits until it reaches
that index (see formats/etcd_files/raft_index.py). This module raises the index in the
staged data on each host, before it replaces the old data.
"""

from base64 import b64decode, b64encode

from etcdops.formats.etcd_files import raft_index
from etcdops.formats.etcd_files.remote_database import RemoteDatabase
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host
from etcdops.tasks.restore import host_steps


def raise_raft_index(host: Host, id_: str, index: int) -> None:
    """Make the data staged by restore ``id_`` start at Raft index ``index``."""
    staged = Report(host_steps.step(host, "show_staged", id_))
    database = RemoteDatabase(
        f"{host.name}:restore-{id_}",
        int(staged["size"]),
        lambda block: b64decode(host_steps.step(host, "send_block", id_, str(block))),
    )
    database_offset = database.value_offset(b"meta", b"consistent_index")
    log_offset, records = raft_index.wal_records_for_index(
        b64decode(staged["log"]), index
    )
    snap = b64decode(staged["snap"])  # may be empty: etcd plans to drop this file
    contents = (
        index.to_bytes(8),
        records,
        snap and raft_index.snap_file_for_index(snap, index),
    )
    host_steps.step(
        host,
        "raise_index",
        id_,
        *map(str, (index, database_offset, log_offset)),
        *(b64encode(content).decode() for content in contents),
    )
