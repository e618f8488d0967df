"""Repeat the snapshot restore with which a WAL starts.

If a cluster was created by a restore, its WAL must be replayed on top of the restored
database. The WAL records neither the snapshot nor --bump-revision, so the bump has to
be guessed. The revisions that clients refer to in their requests can disprove a guess,
but not confirm it.
"""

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
from etcdops.tolerated import tolerate

DATABASE = "member/snap/db"
MAX_REVISION = 1 << 56  # clients use higher values to mean "any revision"


def highest_referenced_revision(wal: ScannedWal) -> int:
    """Return the highest revision that a client has used in a request."""
    requests = filter(None, map(parse_request, wal.all_entries()))
    referenced = map(_referenced_revision, requests)
    return max(
        (revision for revision in referenced if revision < MAX_REVISION), default=0
    )


def seems_bumped(snapshot: Snapshot, wal: ScannedWal, database: Path | None) -> bool:
    """Return whether the cluster's revisions suggest a restore with a bump of BUMP."""
    highest = highest_referenced_revision(wal)
    if database:
        with tolerate(NotADatabase):  # rely on the WAL alone
            highest = max(highest, find_readable(database).info.stored_revision)
    return highest >= snapshot.info.stored_revision + BUMP


def restore_again(
    site: ReplaySite, snapshot: Snapshot, name: str, bump: int
) -> Snapshot:
    """Restore ``snapshot`` and return the new database, in a file called ``name``.

    A nonzero ``bump`` is added to the revision, and the history is marked as compacted.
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
        raise EtcdFailed(f"{site}: could not restore {snapshot.name}: {why}")
    path = work / name
    if bump and not has_flag:
        copy_with_revision(
            directory / DATABASE, path, snapshot.info.stored_revision + bump
        )
    else:
        (directory / DATABASE).rename(path)
    shutil.rmtree(directory)
    info = replace(seal(path), raw=snapshot.info.raw)
    return Snapshot(snapshot.name, path, info, None)


def copy_with_revision(database: Path, copy: Path, revision: int) -> None:
    """Emulate --bump-revision and --mark-compacted for releases without these flags."""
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
    """Run a command and return the reason for its failure, or '' on success."""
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
        return f"timed out after {seconds} s"
    except subprocess.CalledProcessError as error:
        error_output: str = error.stderr.decode(errors="replace").strip()
        return error_output.rpartition("\n")[2] or f"exit status {error.returncode}"
    return ""


def unreached_revision(restored: Snapshot, wal: ScannedWal, work: Path) -> int:
    """Return a revision that a request refers to before a replay would reach it.

    Such a revision shows that the WAL does not continue from ``restored``. Return 0 if
    there is none.
    """
    if not any(map(_referenced_revision, _requests(wal))):
        return 0
    with python_replayer(restored, work) as replayer:
        unsupported_count = 0  # each may have created a revision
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
    """Return the highest revision that the request's client must have seen, or 0."""
    if request.kind == "compact":
        return signed(read_fields(request.content)[0][1])
    referenced = [0]
    with suppress(DecodeError, UnsupportedRequest):  # no evidence if undecodable
        if request.kind == "txn":
            for part in parts_of(DECODERS["txn"](request.content)):
                if isinstance(part, Condition):
                    revision = max(signed(part.created), signed(part.changed))
                    # "Unchanged since 7" may be expressed as "less than 8".
                    referenced.append(revision - 1 if part.relation else revision)
    return max(referenced)
