"""Which stopped member's data becomes the rescue backup of a dead cluster."""

import pytest

from etcdops.errors import HostsFailed
from etcdops.tasks.restore import member_copy, survivors
from etcdops.tasks.restore.candidates import Candidate
from tests.support.builders.cluster_state import NAMES
from tests.unit.tasks.restore.fake_sources import Data, Sources

RECENT = range(6, 13)
INTACT = Data(12, RECENT)
BEHIND = Data(8, range(6, 9))
NO_WAL = Data(0, range(0))


@pytest.fixture
def save(tmp_path, monkeypatch):
    """Return a function that saves the members, of which ``intact`` can start."""
    sources = Sources(tmp_path).install(monkeypatch)

    def save(*hosts: Data, intact: int) -> Candidate:
        sources.hosts = dict(zip(NAMES, hosts, strict=False))
        names = [*sources.hosts]
        saved = [*map(sources.saved, names[:intact])]
        copies = member_copy.read_all(sources.run, names[intact:], tmp_path)
        stopped = survivors.Survivors(saved, copies)
        monkeypatch.setattr(survivors, "save_stopped", lambda *_, **__: stopped)
        return survivors.save_newest(sources.run, names, sources.backups)

    return save


def test_database_of_a_member_that_cannot_start_may_be_the_newest(save) -> None:
    chosen = save(BEHIND, INTACT, intact=1)
    assert (chosen.origin, chosen.revision, chosen.warnings) == ("etcd02", 12, ())


def test_intact_member_stands_in_for_a_wal_whose_end_is_unknown(save) -> None:
    assert save(INTACT, NO_WAL, intact=1).origin == "etcd01"


@pytest.mark.parametrize(
    ("hosts", "intact", "name", "why"),
    [
        ([INTACT, NO_WAL], 0, "etcd02", "its database is damaged"),
        ([BEHIND, Data(0, RECENT)], 1, "etcd02", "its database is damaged"),
        ([Data(12, RECENT, [3]), BEHIND, BEHIND], 3, "etcd01", "its data is damaged"),
        ([Data(0, range(0), cluster_id="c0")], 0, "etcd01", "its database is damaged"),
    ],
    ids=["unknown end", "later writes", "outvoted", "nothing usable"],
)
def test_member_with_possibly_later_writes_is_named(save, hosts, intact, name, why):
    with pytest.raises(HostsFailed) as caught:
        save(*hosts, intact=intact)
    (error,) = caught.value.reasons
    assert (error.host, error.message) == (name, why)
    assert caught.value.hint.startswith(name)


def test_doubt_and_difference_are_both_reasons_to_keep_the_data(save) -> None:
    first, second = (Data(12, RECENT, [n], ("a lost page",)) for n in (3, 4))
    doubt, difference = save(first, second, intact=0).warnings
    assert "a lost page" in doubt and "differs from" in difference
