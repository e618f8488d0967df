"""Take a verified snapshot of the cluster from the most suitable member."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from etcdops import host_scripts
from etcdops.errors import (
    HostError,
    HostsFailed,
    OpsError,
    Unhealthy,
    raise_local_error,
)
from etcdops.formats.etcd import api_v2, cluster_health, quorum_and_leader
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views, quorum
from etcdops.formats.etcd.revision_gaps import members_behind, minority_behind
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.recovery.snapshots import witness
from etcdops.recovery.snapshots.take_snapshot import take
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.fetch_file import require_free_space
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import compare_data
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate


def warn_about_v2_keys(run: Run) -> None:
    if v2 := api_v2.v2_backup_warning(run.config.cluster.settings):
        run.ui.warn(v2.text)


def snapshot_cluster(run: Run, views: Views, path: Path) -> Manifest:
    """Save a verified snapshot of the cluster to ``path``.

    If one member fails, or has skipped writes, try the next.
    """
    require_one_cluster(views)
    names = (
        _undamaged_members(run, views)
        if quorum_and_leader.is_corrupt(views)
        else _members_with_quorum(views)
    )
    if not views:
        views.raise_errors()
    if not names:
        health = cluster_health.check_health(run.config.names, views)
        raise health.error("cannot take a backup: no member can commit")
    behind = minority_behind(views)
    names.sort(key=lambda name: name in behind)
    failed: list[OpsError] = []
    for name in names:
        try:
            manifest = snapshot_member(run, views, name, path, quorum=True)
            # Add the other members' records of revision times, because this member may
            # have been down for a while or joined recently.
            others = [other for other in views if other != name]
            times = _recorded_times(run, manifest.cluster_id, others)
            return manifest.model_copy(
                update={"times": revision_times.merge_member_records(manifest, times)}
            )
        except HostError as error:
            failed.append(error)
            path.unlink(missing_ok=True)
            if name != names[-1]:
                run.ui.warn(f"{error}; trying the next member")
    raise HostsFailed(failed, hint="no backup was made; `inv status`")


def require_one_cluster(views: Views) -> None:
    """Raise ``Unhealthy`` in a split brain, where a backup would miss some writes."""
    if split := find_split_brain(views):
        raise Unhealthy(f"cannot take a backup: {split}", hint=split.reason.hint)


def _recorded_times(run: Run, cluster_id: str, names: Sequence[str]) -> list[str]:
    """Return each member's record of which revision the cluster had at which time."""
    argv = host_scripts.COMMON.then('recorded_times "$1"'), str(int(cluster_id, 16))
    results = run.fleet.try_all(lambda host: host.run(*argv), names)
    return [result.stdout for result in results.values()]


def snapshot_best_effort(run: Run, views: Views, path: Path) -> Manifest:
    """Take a snapshot even if there is no quorum or the CORRUPT alarm is raised.

    If no majority can provide it, use the member with the most advanced Raft log. Every
    view must have a status.
    """
    if can_take_complete_snapshot(views):
        return snapshot_cluster(run, views, path)
    if quorum_and_leader.has_quorum(views):
        with tolerate(Unhealthy, HostsFailed):
            return snapshot_cluster(run, views, path)
    positions = {
        name: (status.term, status.index, status.revision)
        for name, status in quorum_and_leader.statuses_of(views).items()
    }
    furthest = max(views, key=lambda name: positions[name])
    return snapshot_member(run, views, furthest, path, quorum=False)


def can_take_complete_snapshot(views: Views) -> bool:
    """Return whether a snapshot can include everything the cluster has committed."""
    can_commit = any(view.can_commit for view in views.values())
    return can_commit and not quorum_and_leader.is_corrupt(views)


def snapshot_member(
    run: Run, views: Views, name: str, path: Path, *, quorum: bool
) -> Manifest:
    """Save a verified snapshot of member ``name`` to ``path``.

    See ``take`` for the meaning of ``quorum``. With it, compare the snapshot with
    another member, and raise ``HostError`` if a majority has different data.
    """
    status = views[name].status
    size = status.db_size if status else 0
    require_free_space(path.parent, size)
    with run.ui.transfer("fetch from") as progress:
        results = run.fleet.try_all(
            lambda host: take(
                host,
                run.config.cluster.name,
                path,
                quorum=quorum,
                progress=progress,
                similar=run.restored_file,
            ),
            [name],
        )
    raise_local_error(results.errors.values())
    if not results:
        raise results.errors[name]
    manifest = results[name]
    has_witness = quorum and bool(witness.candidates(views, manifest))
    if not has_witness:
        by_member = compare_data.query_at(run, views, manifest.revision, [name])
    elif _has_gap(run, views, name):
        serving = quorum_and_leader.voters(views)
        by_member = compare_data.query_at(run, views, manifest.revision, serving)
    else:
        by_member = witness.query(run, views, manifest, path)
    comparable = compare_data.without_incomparable_hashes(views, by_member)
    result = compare_data.compare(comparable, manifest.revision)
    if result.good and name in result.bad:
        raise HostError("its data differs from the majority's", host=name)
    if result.bad:
        run.ui.warn(f"{result.reason}; {compare_data.DIFFERS_HINT}")
    elif has_witness and (name in result.silent or result.good == (name,)):
        run.ui.warn(
            f"the data of {name} could not be compared with the other members', for"
            " example because of a compaction or an upgrade; later: `inv check-data`"
        )
    # A test restore compares its result with this. The backup is valid without it.
    data = by_member.get(name, compare_data.MemberData())
    return manifest.model_copy(
        update={
            "keys": data.keys,
            "hash": data.hash,
            "compact_revision": data.compact_revision,
            "disputed": bool(result.bad) and name not in result.good,
        }
    )


def _has_gap(run: Run, views: Views, source: str) -> bool:
    """Return whether the revisions show that a member has skipped writes."""
    # Always check the source: ongoing writes may have hidden its gap in ``views``.
    suspects = {source, *members_behind(views)}
    return any(compare_data.stays_behind(run, views, name) for name in suspects)


def _undamaged_members(run: Run, views: Views) -> list[str]:
    """Return the members that are safe to snapshot during a CORRUPT alarm.

    These belong to a majority that has identical data. Raise ``Unhealthy`` if there is
    no such majority.
    """
    revision, by_member = compare_data.collect(run)
    result = compare_data.compare(by_member, revision)
    if len(result.good) < quorum(len(by_member.names)):
        raise Unhealthy(
            "cannot take a backup: the CORRUPT alarm is raised, and no majority of"
            f" members has the same data: {result.reason}",
            hint=compare_data.DIFFERS_HINT,
        )
    bad = f", not from {', '.join(result.bad)}" if result.bad else ""
    run.ui.warn(
        "the CORRUPT alarm is raised and will be in the backup, which has the data"
        f" from {', '.join(result.good)}{bad}"
    )
    return _members_with_quorum(
        {
            name: view.without_alarms()
            for name, view in views.items()
            if name in result.good and view.has_quorum
        }
    )


def _members_with_quorum(views: Mapping[str, View]) -> list[str]:
    """Return the voters that can commit, most up-to-date first.

    The leader comes last, because it is the busiest member.
    """
    voters = quorum_and_leader.voters(views)
    return sorted(
        voters, key=lambda name: (voters[name].is_leader, -voters[name].applied)
    )
