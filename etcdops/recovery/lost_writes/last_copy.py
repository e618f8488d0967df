"""Refuses to set the data of a member aside if it is the last copy of some writes."""

from __future__ import annotations

from contextlib import suppress

from etcdops.errors import OpsError, Reason, Refused
from etcdops.recovery.lost_writes import diverged_member, rollback
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.repository.repository import Repository, open_repository
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def refuse_if_last_copy(run: Run, name: str) -> str:
    """``Refused`` if only the member ``name`` has some writes of this cluster.

    If its data is from before a restore or recovery, and has writes that no backup has,
    this warns and returns the words for that; else ''.
    """
    with open_repository(run) as repository:
        _refuse(_after_rollback(repository, name))
        views = query_members(run, queries="health status", also=[WALS])
        _refuse(diverged_member.find(run, views, name))
        if not diverged_member.is_from_older_cluster(views, name):
            return ""
        loss = _writes_without_backup(repository, name)
    if loss:
        run.ui.warn(loss)
    return loss


def _refuse(reason: Reason | None) -> None:
    if reason:
        raise Refused(
            reason.message,
            host=reason.host,
            hint=reason.hint,
            kind="last-copy-of-writes",
        )


def _after_rollback(repository: Repository, name: str) -> Reason | None:
    """The cluster lacks writes that the data of this member may have."""
    run = repository.run
    views = query_members(run, queries="health status", also=rollback.PROBES)
    view = views.get(name)
    if not view or (view.has_quorum and not rollback.members_ahead(views)):
        return None  # its host cannot be changed now, or it has the same as the others
    answers = rollback.read_data_marks(run, [name])
    data = answers.get(name)
    # an etcd that hangs does not tell what it has
    if not (data or view.hangs or answers.errors):
        return None
    # the revision of a member that answers may only be ahead of an earlier answer
    missing = rollback.find(repository, views, read={} if view.status else {name: data})
    if not missing or (data and data.cluster_id != missing.furthest.cluster_id):
        return None
    reason = missing.reason
    return Reason(
        f"its data may be all that is left of them: {reason.message}",
        f"{reason.hint}; {diverged_member.DISCARD_DATA_HINT}; then the same command again",
        name,
    )


def _writes_without_backup(repository: Repository, name: str) -> str:
    """What the data of an older cluster has beyond its newest backup; '' if nothing."""
    data = rollback.read_data_marks(repository.run, [name]).get(name)
    if not data:
        return ""
    saved = 0
    with suppress(OpsError):
        backups = map(rollback.mark_from_backup, repository.manifests())
        ours = (mark.revision for mark in backups if mark.cluster_id == data.cluster_id)
        saved = max(ours, default=0)
    if data.revision <= saved:
        return ""
    return (
        f"{name} has data from before a restore or recovery, at revision"
        f" {data.revision}, and no backup here has its last writes"
    )
