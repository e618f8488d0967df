"""Refuse to set aside a member's data if it may be the last copy of some writes."""

from etcdops.errors import OpsError, Reason, Refused
from etcdops.formats.etcd.revision_gaps import minority_behind
from etcdops.recovery.lost_writes import diverged_member, rollback
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.cluster.compare_data import find_skipped_writes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate


def refuse_if_last_copy(run: Run, name: str) -> str:
    """Raise ``Refused`` if member ``name`` may have the only copy of some writes.

    If the member's data predates a restore or recovery and has writes that are in no
    backup, print a warning instead and return its text. Otherwise, return ''.
    """
    repository = Repository(run)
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
    """Return a reason if other members have lost writes that this one may have."""
    run = repository.run
    views = query_members(run, queries="health status", also=rollback.PROBES)
    view = views.get(name)
    if not view or (view.has_quorum and not rollback.members_ahead(views)):
        return None  # the host is unreachable, or the member is in sync
    # Without this member, those that have skipped writes could become the majority.
    is_intact = view.status and name not in minority_behind(views)
    if is_intact and (differing := find_skipped_writes(run, views)):
        return differing
    answers = rollback.read_data_marks(run, [name])
    data = answers.get(name)
    # A hung etcd may have data even though its revision cannot be read.
    if not (data or view.hangs or answers.errors):
        return None
    # A responding member's revision may look too high merely because it was read later
    # than the others, so do not use it as evidence.
    missing = rollback.find(repository, views, read={} if view.status else {name: data})
    if not missing or (data and data.cluster_id != missing.furthest.cluster_id):
        return None
    reason = missing.reason
    return Reason(
        f"this member's data may be the only copy of some writes: {reason.message}",
        f"{reason.hint}; or, {diverged_member.DISCARD_DATA_HINT}; then run the same"
        " command again",
        name,
    )


def _writes_without_backup(repository: Repository, name: str) -> str:
    """Return a warning if the member's data is newer than its backups, or ''."""
    data = rollback.read_data_marks(repository.run, [name]).get(name)
    if not data:
        return ""
    saved = 0
    with tolerate(OpsError):  # treat an unreadable store as having no backups
        backups = map(rollback.mark_from_backup, repository.manifests())
        ours = (mark.revision for mark in backups if mark.cluster_id == data.cluster_id)
        saved = max(ours, default=0)
    if data.revision <= saved:
        return ""
    return (
        f"{name} has data from before a restore or recovery, at revision"
        f" {data.revision}, and no known backup contains its last writes"
    )
