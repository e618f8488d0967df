"""Wrappers for restore.sh, which stages, swaps and rolls back data on one host."""

import sys
from base64 import b64decode
from collections.abc import Iterable, Sequence
from typing import Literal

from etcdops import host_scripts
from etcdops.formats.etcd.releases import can_bump_revision, unused_revision
from etcdops.formats.etcd_files.remote_database import RemoteDatabase
from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.formats.etcd_files.wal_entries import last_entry_of
from etcdops.output import Progress
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host, TimeoutPolicy, timeout_for_size
from etcdops.remote.ssh.compression import OutgoingFile
from etcdops.remote.ssh.timeouts import Timeout

# The timeout in seconds for a step that stops etcd. The kubelet gives the API server
# 30 s to stop, and restore.sh itself gives up after 100 s.
STOP_TIMEOUT = 240
READ_TIMEOUT = 100  # seconds to read a database, plus an allowance for its size


def first_revision(version: str, known_revision: int, now: float) -> int:
    """Return a restored cluster's starting revision, or 0 if etcd cannot bump it."""
    return unused_revision(known_revision, now) if can_bump_revision(version) else 0


def stored_revision(host: Host, size: int) -> int:
    """Return the latest revision in a stopped member's database, or 0 if unreadable.

    ``size`` is the size of the database in bytes, which determines the timeout.
    """
    seconds = READ_TIMEOUT + timeout_for_size(size)
    report = Report(
        step(host, "revision", str(seconds), timeout=TimeoutPolicy(seconds))
    )
    return int(report.get("revision") or 0)


def stage(
    host: Host,
    id_: str,
    info: SnapshotInfo,
    file: OutgoingFile,
    wal_path: str,
    command: Sequence[str],
    progress: Progress,
) -> None:
    """Send the snapshot and restore it with ``command`` next to the old data.

    etcd keeps running. ``wal_path`` is the directory for the WAL if it has a separate
    disk, and empty otherwise.
    """
    step(
        host,
        "stage",
        id_,
        str(info.size),
        info.sha256,
        wal_path,
        *command,
        stdin=file.blocks(lambda sent: progress(host.name, sent, info.size)),
        timeout=TimeoutPolicy.for_transfer(info.size),
    )


def halt(host: Host, id_: str) -> int:
    """Stop etcd, and return its PID if it exited cleanly, or else 0."""
    return int(Report(step(host, "halt", id_)).get("clean_stop") or 0)


def last_entry_set_aside(host: Host, id_: str) -> int:
    """Return the last WAL entry in the database that restore ``id_`` has set aside."""
    database = RemoteDatabase(
        f"{host.name}:aside-{id_}",
        sys.maxsize,  # only a few pages are read, so a truncated file does not matter
        lambda block: b64decode(step(host, "send_old_block", id_, str(block))),
    )
    return last_entry_of(database)


def step(
    host: Host,
    name: Literal[
        "revision",
        "stage",
        "show_staged",
        "send_block",
        "raise_index",
        "halt",
        "swap",
        "release",
        "record_cluster",
        "undo",
        "resume",
        "seal",
        "set_aside",
        "commit",
        "send_old_block",
        "mark_saved",
        "drop",
    ],
    *args: str,
    stdin: bytes | Iterable[bytes] = b"",
    timeout: Timeout = None,
) -> str:
    """Run one step of restore.sh and return its output.

    For most steps, the first of ``args`` is the ID of the restore.

    The main steps are:
        halt: Stop etcd and block it from starting.
        swap: Replace the old data with the restored data.
        release: Allow etcd to start again.
        record_cluster: Write the new cluster's IDs to the record of a static pod.
        undo: Put the old data and configuration back, however far the restore got. If
            the data had been swapped, etcd is left stopped but is allowed to start.
        resume: Undo, and then start etcd. Static pods are handed back to the kubelet by
            both ``undo`` and ``resume``.
        seal: Record that the restore succeeded on every host. From then on it can be
            completed but not undone.
        set_aside: Set the old data aside. Run it only after ``seal``.
        commit: Do the same if necessary, and record that the restore is finished.
        mark_saved: Record that the old data has its rescue backup.
        drop: Delete data that was set aside.
    """
    if name in {"halt", "undo", "resume"}:
        timeout = STOP_TIMEOUT
    return host.run(
        host_scripts.RESTORE,
        name,
        *args,
        stdin=stdin,
        timeout=timeout,
    ).stdout
