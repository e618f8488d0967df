"""Restores a snapshot as the cluster of a WAL was restored from it.

A WAL records neither the snapshot nor --bump-revision. Only the revisions that clients
have named in their requests show a wrong guess.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import Path

from etcdops.formats.etcd.releases import BUMP, can_bump_revision, restore_tool
from etcdops.formats.etcd_files.bbolt import Database, NotADatabase
from etcdops.formats.etcd_files.bbolt_writer import Item, write_database
from etcdops.formats.etcd_files.damaged_database import find_readable
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.verify import seal
from etcdops.formats.etcd_files.wal_entries import Request, parse_request
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.formats.etcd_state.operations import DECODERS, Condition, parts_of, signed
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_locator import EtcdFailed, ReplaySite
from etcdops.recovery.replay.python_replayer import python_replayer
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.temporary_certificates import START_TIMEOUT
from etcdops.recovery.store.fetch_file import require_free_space
from etcdops.remote.hosts.local_binaries import ENVIRONMENT
from etcdops.remote.ssh import timeout_for_size

DATABASE = "member/snap/db"
MAX_REVISION = 1 << 48  # a client that names a higher one means "any revision"


def highest_referenced_revision(wal: ScannedWal) -> int:
    """Return the highest revision that a client has used in a request."""
    requests = filter(None, map(parse_request, wal.all_entries()))
    referenced = map(_referenced_revision, requests)
    return max(
        (revision for revision in referenced if revision < MAX_REVISION), default=0
    )


def seems_bumped(snapshot: Snapshot, wal: ScannedWal, database: Path | None) -> bool:
    highest = highest_referenced_revision(wal)
    if database:
        with suppress(NotADatabase):
            highest = max(highest, find_readable(database).info.stored_revision)
    return highest >= snapshot.info.stored_revision + BUMP


def restore_again(
    site: ReplaySite, snapshot: Snapshot, name: str, bump: int
) -> Snapshot:
    """Return the database that a restore creates, as a file called ``name``.

    A ``bump`` is added to the revision, and all revisions are then marked as compacted.
    """
    work = Path(site.directory)
    require_free_space(work, snapshot.info.size)
    directory = work / "restored"
    tool = f"{site.bin_dir}/{restore_tool(site.version)}"
    argv = [tool, "snapshot", "restore", str(snapshot.path.absolute())]
    argv += [f"--data-dir={directory}", "--skip-hash-check"]
    has_flag = can_bump_revision(site.version)
    if bump and has_flag:
        argv += [f"--bump-revision={bump}", "--mark-compacted"]
    if why := _try_run(argv, START_TIMEOUT + timeout_for_size(snapshot.info.size)):
        raise EtcdFailed(f"{site}: cannot restore {snapshot.name}: {why}")
    path = work / name
    if bump and not has_flag:
        _copy_with_revision(
            directory / DATABASE, path, snapshot.info.stored_revision + bump
        )
    else:
        (directory / DATABASE).rename(path)
    shutil.rmtree(directory)
    info = replace(seal(path), raw=snapshot.info.raw)
    return Snapshot(snapshot.name, path, info, None)


def _copy_with_revision(database: Path, copy: Path, revision: int) -> None:
    """Do what --bump-revision and --mark-compacted do, for a release without them."""
    require_free_space(copy.parent, database.stat().st_size)
    with Database(database) as db:
        buckets: dict[bytes, Iterable[Item]] = {
            name: db.bucket(name) for name in db.buckets()
        }
        revision_key = encode_revision(revision)
        meta = dict(buckets[b"meta"]) | {b"scheduledCompactRev": revision_key}
        buckets[b"meta"] = sorted(meta.items())
        buckets[b"key"] = chain(buckets[b"key"], [(revision_key, b"")])
        write_database(copy, buckets)


def _try_run(argv: list[str], seconds: int) -> str:
    """Run a program. Returns why it has failed, or ''."""
    try:
        subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=ENVIRONMENT,
            timeout=seconds,
            check=True,
        )
    except subprocess.TimeoutExpired:
        return f"it has not ended within {seconds} s"
    except subprocess.CalledProcessError as error:
        error_output: str = error.stderr.decode(errors="replace").strip()
        return error_output.rpartition("\n")[2] or f"exit status {error.returncode}"
    return ""


def unreached_revision(restored: Snapshot, wal: ScannedWal, work: Path) -> int:
    """A revision that a client has named before a replay comes to it; 0 if none."""
    if not any(map(_referenced_revision, _requests(wal))):
        return 0
    with python_replayer(restored, work) as replayer:
        unsupported_count = 0  # each may have made a revision
        for request in _requests(wal):
            if (
                referenced := _referenced_revision(request)
            ) > replayer.revision + unsupported_count:
                return referenced
            try:
                replayer.state.apply(request)
            except UnsupportedRequest:
                unsupported_count += 1
    return 0


def _requests(wal: ScannedWal) -> Iterator[Request]:
    return filter(None, map(parse_request, wal.entries_from(wal.first)))


def _referenced_revision(request: Request) -> int:
    """The highest revision that the client must have seen."""
    if request.kind == "compact":
        return signed(read_fields(request.content)[0][1])
    referenced = [0]
    with suppress(DecodeError, UnsupportedRequest):
        if request.kind == "txn":
            for part in parts_of(DECODERS["txn"](request.content)):
                if isinstance(part, Condition):
                    revision = max(signed(part.created), signed(part.changed))
                    # "unchanged since 7" may be written as "less than 8"
                    referenced.append(revision - 1 if part.relation else revision)
    return max(referenced)
