"""The ``snapshot.verify`` task: verify a stored backup or any snapshot file."""

from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.output import count, format_size
from etcdops.recovery.data_dir.local_etcd import LocalEtcdLocator
from etcdops.recovery.execution.latest import find_snapshot
from etcdops.recovery.execution.open_snapshot import open_snapshot
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.record_metrics import record
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import Tolerance, temporary_dir
from etcdops.recovery.snapshots.snapshot_ref import parse_snapshot_ref
from etcdops.recovery.store.manifest import describe_age
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.drill import drill
from etcdops.tasks.backup.drill_archive import drill_archive
from etcdops.tasks.backup.output_file import new_snapshot_path, write_copy

CONFIG_HINT = (
    "you can set release.archive in a config.yaml to a local etcd archive; to create"
    " a config.yaml: `inv init`"
)


def verify(
    run: Run,
    which: str,
    id_: str = "",
    *,
    with_drill: bool = False,
    raw: bool = False,
    to: str | None = None,
) -> None:
    """Verify a snapshot, and report what it contains.

    Args:
        which: The snapshot, in any form that ``parse_snapshot_ref`` accepts.
        id_: The cluster ID, if known.
        with_drill: Also run a test restore.
        raw: Accept a database file that has no trailing SHA-256.
        to: Write the decrypted, uncompressed snapshot to this new file.
    """
    stored = parse_snapshot_ref(which, raw=raw)
    target = None if to is None else new_snapshot_path(to)
    drill_result = None
    if with_drill and run.has_config:
        with find.open_backups(run, id_) as backups:
            snapshot = find_snapshot(backups, stored)
            keys = _count_keys(snapshot)
            drill_result = drill(EtcdLocator(run, backups.work), snapshot, keys)
            replayed = drill_archive(backups, snapshot)
            if replayed or run.config.backup.continuous:
                drill_result["log"] = replayed
            _record_passed_drill(run, snapshot)
            if target:
                write_copy(snapshot, target)
    else:
        with open_snapshot(run, stored, Tolerance.NOTHING, id_) as snapshot:
            keys = _count_keys(snapshot)
            if with_drill:
                with temporary_dir() as work:
                    drill_result = drill(
                        LocalEtcdLocator(run, work, unavailable_hint=CONFIG_HINT),
                        snapshot,
                        keys,
                    )
            if target:
                write_copy(snapshot, target)
    manifest = snapshot.manifest
    if not manifest:
        run.ui.warn(
            f"{snapshot.name} has no manifest, so its cluster and its age are unknown"
        )
    document = {
        "name": snapshot.name,
        **asdict(snapshot.info),
        "manifest": manifest.fields() if manifest else None,
        "keys": keys,
        "drill": drill_result,
    }
    run.emit(document, lambda: run.ui.result(_summary(snapshot, keys, drill_result)))
    if target:
        run.ui.line(f"written to {target}, which is not encrypted")


def _record_passed_drill(run: Run, snapshot: Snapshot) -> None:
    if snapshot.manifest and snapshot.manifest.cluster == run.config.cluster.name:
        record(run, "drill", datetime.now(UTC))


def _summary(snapshot: Snapshot, keys: int, drill_result: dict[str, Any] | None) -> str:
    info = snapshot.info
    manifest = snapshot.manifest
    text = (
        f"{snapshot.name}: verified: revision {info.revision}, {count(keys, 'key')},"
        f" {format_size(info.size)}"
    )
    if info.raw:
        text += "; without a SHA-256, some damage cannot be detected"
    if manifest:
        age = describe_age(datetime.now(UTC) - manifest.taken)
        text += f", {age}, from {manifest.member}"
    if drill_result:
        hashes = {
            "hash_as_in_manifest": "its manifest",
            "hash_as_in_cluster": "the cluster",
        }
        text += f"; a test restore on {drill_result['on']} succeeded"
        if same := [label for key, label in hashes.items() if drill_result.get(key)]:
            text += f", with the same data as {' and '.join(same)}"
        if replayed := drill_result.get("log"):
            text += f"; the WAL archive replays from {replayed['from']}"
            if replayed["same_keys_as"]:
                text += f" to the keys of {replayed['same_keys_as']}, and"
            text += f" to revision {replayed['revision']}"
    return text


def _count_keys(snapshot: Snapshot) -> int:
    keys = count_keys(snapshot.path)
    manifest = snapshot.manifest
    if manifest and manifest.keys not in (None, keys):
        raise OpsError(
            f"{snapshot.name}: has {keys} keys, but the cluster had {manifest.keys} at"
            " that revision",
            hint=(
                "use another backup: `inv snapshot.list`; compare the members:"
                " `inv check-data`"
            ),
        )
    return keys
