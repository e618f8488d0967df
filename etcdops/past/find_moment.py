"""Finds the snapshot that has an earlier moment in its history: for restore and
restore-keys."""

from __future__ import annotations

from datetime import datetime

from etcdops.backup import create, moment
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.latest import newer_on_hosts
from etcdops.errors import Refused
from etcdops.etcd.cluster_health import RAISED
from etcdops.etcd.quorum_and_leader import Views, statuses_of
from etcdops.past import replay


def find_moment(
    backups: Backups, which: str, wanted: datetime | int, views: Views
) -> tuple[Snapshot, int, str]:
    """A snapshot with the ``wanted`` time or revision in its history, the revision that
    the cluster had then, and the moment in words.

    ``which`` is the backup to use. If it is '', that is the first one after the moment:
    it needs the least history. Without one, only the running cluster may have the
    history, or the log of a member. ``views``: what the members say.
    """
    run = backups.run
    candidates = backups.own
    statuses = statuses_of(views).values()
    newest = max((status.revision for status in statuses), default=0)
    # one that was built anew counts from 1 again
    if isinstance(wanted, int) and wanted <= newest < RAISED:
        ids = {f"{status.cluster_id:x}" for status in statuses}
        candidates = [backup for backup in candidates if backup.cluster_id in ids]
    first = None if which else moment.first_after(wanted, candidates)
    if first and isinstance(wanted, int) and 0 < newest < wanted:
        run.ui.warn(
            f"the cluster has only reached revision {newest}; {first.name} is of an"
            " earlier one"
        )
    if which or first:
        name = first.name if first else which
        snapshot = backups.find_for_restore(name)
    elif statuses:
        snapshot = create.snapshot_with_history(run, views, backups.work)
    else:
        raise Refused(
            f"{backups.store.where}: no backup is from after that moment, and no member"
            " runs",
            hint=newer_on_hosts(run),
            kind="no-later-backup",
        )
    if not which:
        snapshot = replay.with_history(backups, wanted, snapshot)
    known = moment.recorded(snapshot.manifest, backups.own)
    info = snapshot.info
    revision = moment.choose(wanted, known, info.compact_revision or 1, info.revision)
    return snapshot, revision, moment.describe(revision, wanted, known)
