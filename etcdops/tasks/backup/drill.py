"""Test restores (``snapshot.verify --drill``).

The snapshot is loaded into a temporary etcd, whose data is then compared with the
manifest and, if possible, with the running cluster.
"""

from dataclasses import replace
from typing import Any

from etcdops.errors import Unhealthy
from etcdops.formats.etcd.releases import (
    LATEST_PATCHES,
    SUPPORTED_MINORS,
    is_newer_minor,
    minor,
    unsupported_release_reason,
)
from etcdops.host_results import HostResults
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.replay.etcd_replayer import etcd_replayer
from etcdops.recovery.snapshots.snapshot import Snapshot, etcd_version
from etcdops.recovery.store.archive.segments import RELEASE
from etcdops.recovery.store.manifest import Manifest, check_restored_data
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def drill(locator: EtcdLocator, snapshot: Snapshot, keys: int) -> dict[str, Any]:
    """Run a test restore of ``snapshot``, and return the findings for --json.

    ``keys`` is the number of keys in the snapshot. Raise ``OpsError`` if the restored
    data differs from the manifest or the cluster.
    """
    run = locator.run
    manifest = snapshot.manifest
    run.ui.step("Restore it into a temporary etcd")
    configured = run.config.cluster.version if run.has_config else ""
    release = release_for(snapshot, configured)
    with etcd_replayer(locator, snapshot, release) as etcd:
        restored = MemberData(etcd.revision, keys, etcd.hash(), etcd.compacted)
    where = locator.find(release).machine
    by_machine = HostResults({where: _normalize_compact_revision(restored, manifest)})
    is_same = check_restored_data(by_machine, manifest, snapshot.info.revision)
    result = {
        "on": where,
        "revision": restored.revision,
        "keys": keys,
        "hash": restored.hash,
    }
    if manifest:
        result["hash_as_in_manifest"] = is_same
        result["hash_as_in_cluster"] = False
    if manifest and run.has_config:
        result["hash_as_in_cluster"] = _check_cluster(run, restored, manifest)
    if reason := unsupported_release_reason(release):
        run.ui.warn(reason.text)
    return result


def release_for(snapshot: Snapshot, configured: str) -> str:
    """Return the etcd release to restore ``snapshot`` with.

    Prefer the release that wrote the snapshot. Without a manifest, at most its minor
    version is known, so use the ``configured`` release. If that is empty or too old,
    use the latest patch release of the snapshot's minor version.
    """
    version = etcd_version(snapshot.info, snapshot.manifest)
    if snapshot.manifest and RELEASE.fullmatch(version):
        return version
    if version and (not configured or is_newer_minor(version, configured)):
        return LATEST_PATCHES.get(minor(version), version)
    return configured or LATEST_PATCHES[SUPPORTED_MINORS[-1]]


def _normalize_compact_revision(
    data: MemberData, other: Manifest | MemberData | None
) -> MemberData:
    """Return ``data`` with "never compacted" encoded the same way as in ``other``.

    Before the first compaction, etcd's metrics report 0, but HashKV reports -1.
    """
    if other and other.compact_revision == -1 and data.compact_revision == 0:
        return replace(data, compact_revision=-1)
    return data


def _check_cluster(run: Run, restored: MemberData, manifest: Manifest) -> bool:
    """Compare the restored data with one running member, at the same revision.

    The snapshot shares any damage with the member that it came from, so that one is
    used only if the cluster has no other.

    Return True if the hashes match and False if they cannot be compared. Raise
    ``Unhealthy`` if they differ.
    """
    statuses = {
        name: view.status
        for name, view in query_members(run).items()
        if view.healthy and view.status
        if f"{view.status.cluster_id:x}" == manifest.cluster_id
    }
    independent = [
        name
        for name, status in statuses.items()
        if name != manifest.member and f"{status.member_id:x}" != manifest.member_id
    ]
    candidates = independent if len(run.names) > 1 else [*statuses]
    # Hashing pauses a member's writes, so spare the leader.
    names = sorted(candidates, key=lambda name: statuses[name].is_leader)
    results = run.fleet.try_all(
        lambda host: compare_data.query_member_data(
            host, manifest.revision, manifest.size
        ),
        names[:1],
    )
    for error in results.errors.values():
        run.ui.warn(f"could not compare the test restore with the cluster: {error}")
    for name, live in results.items():
        compacted = _normalize_compact_revision(restored, live).compact_revision
        if None in (live.hash, restored.hash) or live.compact_revision != compacted:
            return False
        if live.hash != restored.hash:
            raise Unhealthy(
                f"the data on {name} differs from the snapshot at revision"
                f" {manifest.revision}: hash {live.hash}, not {restored.hash}",
                hint=(
                    "the member or the snapshot is damaged; compare the members:"
                    " `inv check-data`"
                ),
            )
    return bool(results)
