"""Detect a restore that another process is running, from any control machine.

A restore passes through states that look like faults: empty hosts, stopped members, and
a timeline that is not in the store yet. The usual advice for those faults is to
restore, which would be wrong while a restore is in progress.
"""

from etcdops.errors import Locked, Reason
from etcdops.formats.etcd.quorum_and_leader import Views


def running_restore(views: Views) -> Reason | None:
    """Return what to report instead of any advice while a restore holds the lock."""
    for view in views.values():
        if view.restore.running:
            return Reason(
                f"{view.restore.running} is in progress", "wait until it has finished"
            )
    return None


def refuse_during_restore(views: Views) -> None:
    if reason := running_restore(views):
        raise Locked(reason.message, hint=reason.hint, kind="locked")
