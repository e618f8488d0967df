"""What a restore does on each host, by restore.sh: restore beside the old data,
swap both, or undo the swap."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Literal

from etcdops import host_scripts
from etcdops.formats.etcd.releases import BUMP, can_bump_revision
from etcdops.output import Progress
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host, TimeoutPolicy, timeout_for_size
from etcdops.remote.ssh.compression import compress_file
from etcdops.remote.ssh.timeouts import Timeout

# Seconds for a step that stops etcd. The kubelet gives the API server 30 s, and
# restore.sh itself gives up after 100.
STOP_TIMEOUT = 240
READ_TIMEOUT = 100  # seconds to read a database; a large one gets more


def first_revision(version: str, known_revision: int, now: float) -> int:
    """The revision that a restored cluster begins with, so that no watcher gets one
    twice.

    It is the time in microseconds. No cluster writes that fast, so it is higher than
    any revision of an earlier restore, even if nobody is left who knows those.
    ``known_revision``: the newest revision that anybody knows. It is higher only if a clock is or
    was wrong. 0 where the release cannot raise revisions.
    """
    if not can_bump_revision(version):
        return 0
    time = int(now * 1_000_000)
    return time if time > known_revision else known_revision + BUMP


def stored_revision(host: Host, size: int) -> int:
    """The newest revision in the database of a member that does not run, 0 if it cannot
    be read. The database has ``size`` bytes."""
    seconds = READ_TIMEOUT + timeout_for_size(size)
    report = Report(
        step(host, "revision", str(seconds), timeout=TimeoutPolicy(seconds))
    )
    return int(report.get("revision") or 0)


def stage(
    host: Host,
    id_: str,
    snapshot: Snapshot,
    wal_path: str,
    command: Sequence[str],
    progress: Progress,
) -> None:
    """Send the snapshot and restore it with ``command`` beside the old data, while etcd
    runs on.

    ``wal_path``: for the write-ahead log, if that is on a disk of its own.
    """
    info = snapshot.info
    step(
        host,
        "stage",
        id_,
        str(info.size),
        info.sha256,
        wal_path,
        *command,
        stdin=compress_file(
            snapshot.path, lambda sent: progress(host.name, sent, info.size)
        ),
        timeout=TimeoutPolicy.for_transfer(info.size),
    )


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
        "commit",
        "drop",
    ],
    *args: str,
    stdin: bytes | Iterable[bytes] = b"",
    timeout: Timeout = None,
) -> str:
    """Take one step of a restore, and return what it reports. ``args`` begin with the
    id of the restore.

    ``halt`` stops etcd, and lets none start until the restore ends. ``swap`` puts the
    restored data in the place of the old. ``release`` lets etcd start again.
    ``record_cluster`` names the new cluster in the record of a static pod. ``undo``
    puts the old data and configuration back, however far it came; if the data was
    swapped, etcd is stopped then, and may be started. ``resume`` also starts it; pods
    go back to their kubelet with either.
    ``seal`` records that the restore has succeeded on every host: from now on it can be
    finished, not undone. Only then ``commit`` sets the old data aside, and ``drop``
    deletes that.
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
