"""Looks at all sources of the past, and fetches the snapshots among them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from itertools import chain

from etcdops.answers import Answers
from etcdops.backup import create, missing_writes
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.manifest import Manifest
from etcdops.backup.of_this_cluster import of_our_name, own_backups
from etcdops.backup.stored import Backup
from etcdops.cluster.ask_members import ask_members
from etcdops.errors import HostError, HostsFailed, OpsError
from etcdops.etcd.quorum_and_leader import cluster_id_of
from etcdops.etcd_files.verify import verify_snapshot
from etcdops.past.histories import History, add_times, histories_of
from etcdops.past.member_logs import LOGS, TIMES
from etcdops.past.replay import stored_log


@dataclass(frozen=True)
class Sources:
    """``histories``: the newest first."""

    backups: Backups
    histories: list[History]

    @classmethod
    def look(cls, backups: Backups) -> Sources:
        """Ask the store, and every host that answers."""
        run = backups.run
        views = ask_members(run, also=(LOGS, TIMES, *missing_writes.PROBES))
        id_ = backups.id_ or cluster_id_of(views)
        on_hosts = list(chain(*backups.on_hosts.values()))
        own = [
            *of_our_name(run, on_hosts),
            *own_backups(run, backups.manifests, id_, rescues=True),
        ]
        if missing := missing_writes.find(run, views, own):
            run.ui.warn(
                f"{missing.reason.message}; a backup with those writes is used only if"
                " you name it"
            )
        loss = missing_writes.known_loss(run.config)
        histories = histories_of(views, own, loss, backups.log_files)
        for history in histories:
            add_times(history, views, run.now())
        return cls(backups, histories)

    def read_times_around(self, time: datetime) -> None:
        """Learn all that the stored log knows of the revisions at that time."""
        for history in self.histories:
            stored_log(self.backups, history).read_times_around(time)

    def history_of(self, snapshot: Snapshot) -> History | None:
        id_ = snapshot.manifest and snapshot.manifest.cluster_id
        return next((one for one in self.histories if one.cluster_id == id_), None)

    def snapshot_after(self, history: History, revision: int) -> Snapshot | None:
        """The first backup that has reached ``revision``; without one, a snapshot of
        the running cluster."""
        if backup := history.first_after(revision):
            return self.backups.find(Backup(backup.name))
        if not history.running:
            return None
        run = self.backups.run
        run.ui.step("Take a snapshot of the running cluster: no backup is as new")
        path = self.backups.work / f"running-{history.cluster_id}.db"
        try:
            manifest = create.snapshot_as_it_is(run, Answers(history.running), path)
        except (HostError, HostsFailed) as error:  # a log may still have it
            run.ui.warn(f"no snapshot: {'; '.join(map(str, error.reasons or [error]))}")
            return None
        return Snapshot(manifest.name, path, verify_snapshot(path), manifest)

    def bases(
        self, history: History, backups: Iterable[Manifest | None]
    ) -> Iterator[Snapshot | None]:
        """Fetch these ``backups`` one after the other, and leave out damaged ones.

        None stands for the empty cluster, and counts if a log begins there.
        """
        for backup in backups:
            if backup is None:
                if history.begins_empty:
                    yield None
                continue
            try:
                snapshot = self.backups.find(Backup(backup.name))
            except OpsError as error:
                self.backups.run.ui.warn(f"{error}; {backup.name} is left out")
            else:
                yield snapshot
