"""Rewind a snapshot's keys to an earlier revision in its own history, without a WAL.

No etcd request can give a key back its old revisions and version. However, etcd only
appends to its history, so the later part can be truncated in the database file. A real
etcd then writes a clean database from that file.
"""

import shutil
from dataclasses import replace
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_state import snapshots
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.recovery.replay.edit import edit_snapshot
from etcdops.recovery.replay.etcd_locator import EtcdFailed, EtcdLocator
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.fetch_file import require_free_space

# The TTL of a recreated lease, which expires unless its application renews it.
LEASE_SECONDS = 30


def rewind(
    locator: EtcdLocator, later: Snapshot, revision: int, release: str = ""
) -> tuple[SavedData, int]:
    """Return the rewound snapshot, and the number of keys whose lease was recreated.

    A lease that has expired or been revoked since ``revision`` is granted again.
    Otherwise its keys would never expire, and a PostgreSQL cluster, for example, would
    never elect a new primary.
    """
    path = locator.work / f"revision-{revision}.db"
    _copy(locator, later, path, release)
    _truncate_history(path, revision)
    manifest = later.manifest and later.manifest.model_copy(update={"keys": None})
    with snapshots.empty_state(locator.work) as state:
        snapshots.load(state, later.path, revision)
        by_lease = state.keys.count_by_lease()
        expired = by_lease.keys() - state.leases
        truncated = replace(later, path=path, manifest=manifest)
        with edit_snapshot(locator, truncated, release) as editor:
            editor.grant_leases(expired, LEASE_SECONDS)
            saved = editor.save(path, defragment=True)
        if saved.info.revision != revision or not snapshots.keys_match(state, path):
            raise EtcdFailed(
                f"{later.name}: the keys that etcd saved do not match revision"
                f" {revision}",
                hint="use another backup: `inv snapshot.list`",
            )
    return saved, sum(by_lease[id_] for id_ in expired)


def _copy(locator: EtcdLocator, snapshot: Snapshot, target: Path, release: str) -> None:
    target.unlink(missing_ok=True)  # may be left over from a failed replay
    require_free_space(locator.work, snapshot.info.size)
    if snapshots.has_unfinished_compaction(snapshot.path):
        # Let etcd finish the compaction now, because it must not delete anything once
        # the history is truncated.
        with edit_snapshot(locator, snapshot, release) as editor:
            editor.save(target)
    else:
        with file_errors(target):
            shutil.copyfile(snapshot.path, target)


def _truncate_history(path: Path, revision: int) -> None:
    with Database(path) as db, file_errors(path), path.open("r+b") as file:
        for offset, header in db.truncation_headers(
            b"key", encode_revision(revision + 1)
        ):
            file.seek(offset)
            file.write(header)
