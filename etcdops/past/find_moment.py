"""Finds the snapshot that has an earlier moment in its history: for restore and
restore-keys."""

from __future__ import annotations

from etcdops.backup import create, moment
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.latest import newer_on_hosts
from etcdops.backup.stored import Backup
from etcdops.errors import Refused
from etcdops.etcd.cluster_health import RAISED
from etcdops.etcd.quorum_and_leader import Views, statuses_of
from etcdops.past import replay
from etcdops.past.wanted_moment import AtRevision, Wanted, first_after


def find_moment(
    backups: Backups, wanted: Wanted, views: Views
) -> tuple[Snapshot, int, str]:
    """A snapshot with the ``wanted`` time or revision in its history, the revision that
    the cluster had then, and the moment in words.

    Unless the user named a backup, it is the first one after the moment: it needs the
    least history. Without one, only the running cluster may have the history, or the
    log of a member. ``views``: what the members say.
    """
    run = backups.run
    if stored := wanted.backup or _first_backup(backups, wanted, views):
        snapshot = backups.find_for_restore(stored)
    elif statuses_of(views):
        snapshot = create.snapshot_with_history(run, views, backups.work)
    else:
        raise Refused(
            f"{backups.store.where}: no backup is from after that moment, and no member"
            " runs",
            hint=newer_on_hosts(run),
            kind="no-later-backup",
        )
    if not wanted.backup:
        snapshot = replay.with_history(backups, wanted, snapshot)
    known = moment.recorded(snapshot.manifest, backups.own)
    info = snapshot.info
    return snapshot, *wanted.choose(known, info.compact_revision or 1, info.revision)


def _first_backup(backups: Backups, wanted: Wanted, views: Views) -> Backup | None:
    """The first backup of this cluster after the moment."""
    candidates = backups.own
    statuses = statuses_of(views).values()
    newest = max((status.revision for status in statuses), default=0)
    revision = wanted.revision if isinstance(wanted, AtRevision) else 0
    # a cluster that was built anew counts its revisions from 1 again
    if 0 < revision <= newest < RAISED:
        ids = {f"{status.cluster_id:x}" for status in statuses}
        candidates = [backup for backup in candidates if backup.cluster_id in ids]
    first = first_after(wanted, candidates)
    if first and 0 < newest < revision:
        backups.run.ui.warn(
            f"the cluster has only reached revision {newest}; {first.name} is of an"
            " earlier one"
        )
    return Backup(first.name) if first else None
