"""Compare a new backup with a member other than the one that it came from.

A database has no checksums, so a snapshot shares any wrong value with its source. Only
the hash of another member, the *witness*, can reveal that. A member applies no writes
while it hashes, so the snapshot's own hash is computed from the file, and the other
members are hashed only if the two differ.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from etcdops.formats.etcd.quorum_and_leader import Views, voters
from etcdops.formats.etcd.releases import hashes_deleted_keys
from etcdops.formats.etcd.revision_gaps import minority_behind
from etcdops.formats.etcd_state.hashkv import hash_of_file
from etcdops.host_results import HostResults
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import DataByMember, MemberData
from etcdops.remote.runs.run import Run


def candidates(views: Views, manifest: Manifest) -> list[str]:
    """Return the members that can be a witness, the most suitable first."""
    others = {
        name: status
        for name, status in voters(views).items()
        if name != manifest.member and f"{status.cluster_id:x}" == manifest.cluster_id
    }
    behind = minority_behind(views)
    return sorted(others, key=lambda name: (name in behind, others[name].is_leader))


def query(run: Run, views: Views, manifest: Manifest, path: Path) -> DataByMember:
    """Return the data at the revision of the snapshot in ``path``, by member.

    The source's entry describes the snapshot. Members that did not have to be hashed
    are silent. There must be one of ``candidates``.
    """
    source = manifest.member
    witness, *others = candidates(views, manifest)
    by_member: dict[str, MemberData] = {}

    def hash_members(names: Sequence[str]) -> None:
        answers = compare_data.query_at(run, views, manifest.revision, names)
        by_member.update({name: answers.get(name, MemberData()) for name in names})

    hash_members([witness])
    reported = by_member[witness]
    by_member[source] = _hash_like(
        reported, voters(views)[witness].version, manifest, path
    )
    is_confirmed = reported.hash is not None and by_member[source].hash == reported.hash
    # etcd's own hash outranks ours, and also exists where we cannot compute one.
    if not is_confirmed and _has_source(views, manifest):
        hash_members([source])
    if reported.hash is None or by_member[source].hash != reported.hash:
        hash_members(others)
    return HostResults(dict.fromkeys(views.names, MemberData()) | by_member)


def _hash_like(
    reported: MemberData, version: str, manifest: Manifest, path: Path
) -> MemberData:
    """Return what the witness would have reported if it had the snapshot's data."""
    # Without any key, etcd also hashes the compacted records that it still has.
    if reported.hash is None or not reported.keys or hashes_deleted_keys(version):
        return MemberData()
    compacted = reported.compact_revision or 0
    return replace(reported, hash=hash_of_file(path, manifest.revision, compacted))


def _has_source(views: Views, manifest: Manifest) -> bool:
    status = voters(views).get(manifest.member)
    return bool(status and f"{status.member_id:x}" == manifest.member_id)
