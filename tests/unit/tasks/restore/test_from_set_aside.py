"""Which set-aside data is restored or stored, and when it counts as complete."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import (
    DiskFull,
    HostError,
    HostsFailed,
    LockLost,
    OpsError,
    Refused,
    UsageError,
)
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.tasks.restore import host_steps, late_rescue
from etcdops.tasks.restore.from_set_aside import read_set_aside
from etcdops.tasks.restore.late_rescue import NOT_STORED, LateRescue
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.swap_data import RESUME_HINT
from etcdops.tasks.restore.verdict import Overrides
from tests.support.builders.cluster_state import NAMES, serving, three
from tests.support.recordings.snapshots import NOW
from tests.unit.tasks.restore.fake_sources import Data, Sources, contents

ASIDE = "ID"
RECENT = range(6, 13)
INTACT = Data(12, RECENT)
BEHIND = Data(8, range(6, 9))
FOREIGN = Data(20, range(6, 21), cluster_id="c0")
WRONG = Data(12, RECENT, wrong=[3])
UNREADABLE = Data(0, range(0), error=HostError("I/O error"))


@pytest.fixture
def sources(tmp_path, monkeypatch) -> Sources:
    return Sources(tmp_path, aside=ASIDE).install(monkeypatch)


def states(sources: Sources) -> dict[str, RestoreState]:
    return {
        name: RestoreState(set_aside=(ASIDE if name in sources.hosts else "other",))
        for name in NAMES
    }


def read(sources: Sources, *hosts: Data | None, aside: str = ASIDE, **overrides):
    sources.hosts = {
        name: data for name, data in zip(NAMES, hosts, strict=True) if data
    }
    snapshot, is_complete = read_set_aside(
        sources.backups, states(sources), aside, Overrides(**overrides)
    )
    return contents(snapshot), is_complete


# The hosts' data, whether the result is complete, and whether more is left to do.
CASES = {
    "intact": ([INTACT] * 3, True, False),
    "only the last is current": ([BEHIND, BEHIND, INTACT], True, False),
    "one is wrong": ([WRONG, INTACT, INTACT], True, False),
    "on a majority": ([None, INTACT, INTACT], True, False),
    "on a minority": ([None, INTACT, None], False, False),
    "one missed a restore": ([FOREIGN, INTACT, INTACT], True, True),
    "one is unreadable": ([UNREADABLE, INTACT, INTACT], False, True),
    "two are unreadable": ([UNREADABLE, UNREADABLE, INTACT], False, True),
    "doubtful": (
        [Data(12, RECENT, doubts=("a lost page",)), Data(0, RECENT), None],
        False,
        False,
    ),
}


@pytest.mark.parametrize(("hosts", "is_complete", "is_left"), CASES.values(), ids=CASES)
def test_newest_right_data_is_complete_only_from_a_majority_without_doubt(
    sources, hosts, is_complete: bool, is_left: bool
) -> None:
    assert read(sources, *hosts) == ((12, set()), is_complete)
    assert bool(sources.run.left_to_do) == is_left
    missing = hosts.count(None) + hosts.count(UNREADABLE)
    assert ("is only on" in sources.warnings) == (missing == 2)


def test_only_the_newest_database_and_one_witness_are_fetched(sources) -> None:
    sources.backup("etcd01", 12)
    read(sources, BEHIND, INTACT, BEHIND)
    assert sources.read[0] == "etcd02" and len(sources.read) == 2


def test_copies_that_differ_need_a_decision(sources) -> None:
    with pytest.raises(Refused, match="other keys or values"):
        read(sources, WRONG, INTACT, None)
    assert read(sources, WRONG, INTACT, None, trusted="etcd02") == ((12, set()), True)


def test_unknown_or_unusable_data_is_refused(sources) -> None:
    with pytest.raises(UsageError):
        read(sources, INTACT, INTACT, INTACT, aside="unknown")
    with pytest.raises(Refused, match="no host has usable data"):
        read(sources, UNREADABLE, None, None)
    with pytest.raises(Refused) as caught:
        read(sources, Data(0, RECENT), None, None)
    assert caught.value.kind == "no-data"
    (detail,) = caught.value.details
    assert detail.host == "etcd01" and "damaged" in detail.message


class Hosts:
    """The records on the hosts, and the rescue backups in the store.

    Attributes:
        unsaved: The set-aside data on each host that has no rescue backup.
        unfinished: The hosts on which the restore is not over.
        store_error: Why no backup can be stored.
    """

    def __init__(self, sources: Sources, monkeypatch: pytest.MonkeyPatch) -> None:
        sources.hosts = dict.fromkeys(NAMES, INTACT)
        self.sources = sources
        self.unsaved = {name: {ASIDE} for name in NAMES}
        self.unfinished = {*NAMES}
        self.rescues: list = []
        self.store_error: OpsError | None = None
        self.run = sources.run
        self.run.now = lambda: NOW.replace(year=2030)
        sources.backups.repository.add_rescue = self._add_rescue
        monkeypatch.setattr(host_steps, "step", self._step)
        monkeypatch.setattr(late_rescue, "query_members", self._query)
        monkeypatch.setattr(
            late_rescue,
            "open_backups",
            lambda run: run and nullcontext(sources.backups),
        )

    @property
    def is_saved(self) -> bool:
        return not any(self.unsaved.values())

    def _add_rescue(self, path, manifest, *, is_required: bool = False) -> None:
        assert path.exists()
        if not self.store_error:
            self.rescues.append(manifest)
        elif is_required:
            raise self.store_error

    def _step(self, host, name: str, id_: str) -> None:
        if host.name not in self.unsaved:
            raise HostError("down", host=host.name)
        assert id_ == ASIDE
        if name == "commit":
            self.unfinished.remove(host.name)
        else:
            assert name == "mark_saved"
            self.unsaved[host.name].remove(id_)

    def _query(self, run, queries: str) -> dict:
        assert (run, queries) == (self.run, "")
        return {
            name: SimpleNamespace(
                restore=RestoreState(set_aside=(ASIDE,), unsaved=(*unsaved,))
            )
            for name, unsaved in self.unsaved.items()
        }


@pytest.fixture
def hosts(sources, monkeypatch) -> Hosts:
    return Hosts(sources, monkeypatch)


@pytest.mark.parametrize(
    ("only", "is_stored"), [("", True), (ASIDE, True), ("x", False)]
)
def test_unsaved_data_is_stored_once(hosts: Hosts, only: str, is_stored: bool) -> None:
    for _ in range(2):
        late_rescue.store_unsaved(hosts.run, *filter(None, [only]))
    assert hosts.is_saved == is_stored
    stored = [(item.revision, item.complete, item.taken) for item in hosts.rescues]
    assert stored == [(12, True, hosts.run.now())] * is_stored


def test_what_can_be_read_is_stored_as_incomplete(hosts: Hosts) -> None:
    del hosts.unsaved["etcd03"]  # it is down
    hosts.sources.hosts = {"etcd01": BEHIND, "etcd02": Data(0, range(11, 13))}
    late_rescue.store_unsaved(hosts.run)
    assert [(item.revision, item.complete) for item in hosts.rescues] == [(8, False)]
    assert hosts.is_saved and hosts.run.left_to_do


@pytest.mark.parametrize("error", [DiskFull("no space"), LockLost("no lock")])
def test_data_stays_unsaved_if_it_cannot_be_stored(hosts: Hosts, error) -> None:
    hosts.store_error = error
    with pytest.raises(OpsError, match=error.message) as caught:
        late_rescue.store_unsaved(hosts.run)
    assert (caught.value is error) == isinstance(error, LockLost)
    assert all(hosts.unsaved.values())


def store_after_restore(hosts: Hosts, monkeypatch, error: OpsError | None) -> None:
    """Finish a restore in which the leader's database has revision 11, or ``error``."""

    def fetch(self, run, aside: str, path, clean_stops):
        assert (run, aside, clean_stops) == (hosts.run, ASIDE, {"etcd01": 1})
        if isinstance(error, DiskFull | HostError):
            raise error
        manifest = hosts.sources.snapshot(11, path=path).manifest
        if error:
            raise error
        return manifest

    def store() -> None:
        assert hosts.unfinished == {*NAMES}
        rescue.store(hosts.sources.backups, ASIDE, {"etcd01": 1})

    monkeypatch.setattr(LateRescue, "_fetch", fetch)
    rescue = LateRescue(OldCluster(three(serving)), {}, "etcd02", 11, Mock())
    late_rescue.store_and_finish(hosts.run, ASIDE, store)


@pytest.mark.parametrize(
    ("error", "store_error", "stored"),
    [
        (None, None, [11]),
        (OpsError("in doubt"), None, [12]),
        (HostError("not fetched"), None, [12]),
        (DiskFull("no space"), None, []),
        (None, OpsError("no store"), []),
        (OpsError("in doubt"), OpsError("no store"), []),
    ],
)
def test_restore_finishes_but_only_stored_data_is_marked_as_saved(
    hosts: Hosts, monkeypatch, error, store_error, stored: list[int]
) -> None:
    hosts.store_error = store_error
    store_after_restore(hosts, monkeypatch, error)
    assert [manifest.revision for manifest in hosts.rescues] == stored
    assert hosts.is_saved == bool(stored) and not hosts.unfinished
    assert hosts.run.left_to_do == ([] if stored else [NOT_STORED])
    assert not [*hosts.sources.work.glob("old-leader*")]


def test_restore_stays_unfinished_without_the_lock_or_a_host(hosts, monkeypatch):
    with pytest.raises(LockLost):
        store_after_restore(hosts, monkeypatch, LockLost("another run"))
    assert hosts.unfinished == {*NAMES} and not hosts.rescues
    del hosts.unsaved["etcd03"]
    with pytest.raises(HostsFailed) as caught:
        store_after_restore(hosts, monkeypatch, None)
    assert (len(caught.value.reasons), caught.value.hint) == (1, RESUME_HINT)
