"""A model of a cluster and its store, for property tests of the planner.

The model applies random events and tracks which writes each file contains.
"""

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from hypothesis import strategies as st

from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.store.archive.file_names import ArchiveFile, WalPosition
from etcdops.recovery.store.manifest import Manifest
from tests.support.builders.wal_archives import HERE, base, catalog, record
from tests.support.recordings.snapshots import NOW

STEP = timedelta(seconds=20)


@dataclass
class Cluster:
    """A cluster in which each entry is one write; ``keys`` are its initial keys."""

    id: str
    first_revision: int = 1
    keys: tuple[str, ...] = ()
    entries: list[str] = field(default_factory=list)
    archived: int = 0
    was_chosen: bool = True

    @property
    def revision(self) -> int:
        return self.first_revision + len(self.entries)

    def keys_at(self, revision: int) -> tuple[str, ...]:
        assert self.first_revision <= revision <= self.revision
        return (*self.keys, *self.entries[: revision - self.first_revision])


@dataclass
class World:
    now: datetime = NOW - timedelta(days=1)
    clusters: dict[str, Cluster] = field(default_factory=dict)
    backups: list[Manifest] = field(default_factory=list)
    segments: list[ArchiveFile] = field(default_factory=list)
    records: list[TimelineRecord] = field(default_factory=list)
    damaged: dict[str, str] = field(default_factory=dict)
    is_unaware: bool = False  # the records go to a copy of the store

    def __post_init__(self) -> None:
        self.chosen = self.running = self._begin("deploy", chosen=True)
        self.write(1)
        self.back_up(0)
        self.anchors = [*self.backups]

    def catalog(self, address: str = HERE) -> Catalog:
        return catalog(self.segments, self.backups, self.records, address=address)

    @property
    def damage(self) -> Damage:
        return Damage(self.damaged)

    def _tick(self) -> datetime:
        self.now += STEP
        return self.now

    def _begin(self, cause: str, **known) -> Cluster:
        cluster = Cluster(f"{len(self.clusters) + 10:x}")
        self.clusters[cluster.id] = cluster
        self.records.append(record(cluster.id, cause, self._tick(), **known))
        return cluster

    def write(self, number: int) -> None:
        entries = self.running.entries
        for _ in range(number % 3 + 1):
            entries.append(f"{self.running.id}/{len(entries)}")

    def back_up(self, _: int) -> None:
        """Back up the running cluster, chosen or not, like `inv backup FILE`."""
        one = self.running
        known = {"cluster_id": one.id, "revision": one.revision, "taken": self._tick()}
        known["accepted"] = one is self.chosen
        self.backups.append(base(len(one.entries), 0, **known))

    def archive(self, number: int) -> None:
        if number % 4:
            self.write(number)
        one = self.running
        if one is not self.chosen and one.was_chosen and not self.is_unaware:
            return  # the archiver knows that its timeline was replaced
        end = WalPosition(len(one.entries), self._tick(), one.revision)
        self.segments.append(ArchiveFile(one.id, one.archived + 1, end, "gz", 100))
        one.archived = end.entry

    def restore(self, number: int) -> None:
        parent = self.chosen
        revision = max(parent.first_revision, parent.revision - number % 3)
        new = self._begin("restore", parent=parent.id, fork_revision=revision)
        new.first_revision = MIN_BUMPED_REVISION * len(self.clusters)
        new.keys = parent.keys_at(revision)
        self.chosen = self.running = new
        self.back_up(0)
        self.anchors.append(self.backups[-1])

    def deploy(self, _: int) -> None:
        self.running = self._begin("deploy")
        self.running.was_chosen = False

    def come_back(self, number: int) -> None:
        self.running = [*self.clusters.values()][number % len(self.clusters)]

    def choose(self, _: int) -> None:
        self.back_up(0)
        self.anchors.append(self.backups[-1])
        self.records.append(record(self.running.id, "backup", self._tick()))
        self.chosen = self.running
        self.chosen.was_chosen = True

    def lose(self, number: int) -> None:
        """Delete a file, except the (possibly damaged) anchor of a chosen timeline."""
        files = self.segments if number % 2 else self.backups
        if files and files[number % len(files)] not in self.anchors:
            del files[number % len(files)]

    def spoil(self, number: int) -> None:
        files = [*self.backups, *self.segments]
        self.damaged[files[number % len(files)].name] = "is damaged"

    def replay(self, plan: Plan) -> tuple[str, ...]:
        """Return the keys that result from replaying the files of ``plan``."""
        backup = plan.later if plan.no_wal else plan.base
        assert backup in self.backups and backup.name not in self.damaged
        cluster = self.clusters[backup.cluster_id]
        if plan.no_wal:
            return cluster.keys_at(min(backup.revision, plan.end.revision))
        keys = cluster.keys_at(backup.revision)
        for entry in range(backup.entry, plan.end.revision - cluster.first_revision):
            assert plan.replays
            file = next(f for f in plan.segments if f.first <= entry + 1 <= f.end.entry)
            assert file in self.segments and file.name not in self.damaged
            keys += (self.clusters[file.cluster_id].entries[entry],)
        return keys

    def reachable(self) -> list[int]:
        """Return how far each usable backup of the chosen cluster can be replayed."""
        one = self.chosen
        entries = {
            entry
            for file in self.segments
            if file.cluster_id == one.id and file.name not in self.damaged
            for entry in range(file.first, file.end.entry + 1)
        }
        ends = []
        for backup in self.backups:
            if backup.cluster_id == one.id and backup.name not in self.damaged:
                entry = backup.entry
                while entry + 1 in entries:
                    entry += 1
                ends.append(one.first_revision + entry)
        return ends


EVENTS = (
    *[World.archive] * 6,
    *[World.back_up] * 3,
    World.write,
    World.restore,
    World.deploy,
    World.come_back,
    World.choose,
    World.lose,
    World.spoil,
)


def _after(events) -> World:
    world = World()
    for event, number in events:
        event(world, number)
    return world


worlds = st.lists(
    st.tuples(st.sampled_from(EVENTS), st.integers(0, 30)), min_size=4, max_size=25
).map(_after)
