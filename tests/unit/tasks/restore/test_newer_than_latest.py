"""When `restore latest` refuses because a dead cluster's hosts have later writes."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from etcdops.errors import Refused
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files.canary_writes import MAX_REVISIONS
from etcdops.recovery.lost_writes import rollback
from etcdops.tasks.restore import newer_than_latest
from etcdops.tasks.restore.verdict import Overrides
from tests.support.builders.cluster_state import NAMES
from tests.unit.tasks.restore.fake_sources import ID, Data, Sources

LATEST = 8


@pytest.fixture
def sources(tmp_path, monkeypatch) -> Sources:
    sources = Sources(tmp_path).install(monkeypatch)

    def mark_of(data: Data) -> SimpleNamespace | None:
        mark = SimpleNamespace(
            cluster_id=int(data.cluster_id, 16), revision=data.applied
        )
        return mark if data.applied else None

    def read_data_marks(run, names) -> dict:
        assert run is sources.run
        return {name: mark_of(sources.hosts[name]) for name in names}

    monkeypatch.setattr(rollback, "read_data_marks", read_data_marks)
    return sources


def check(
    sources: Sources, latest=None, id_: str = ID, accepts_loss=False, **known
) -> str:
    """Return the hint of the refusal, or '' if there is none."""
    aside = (sources.aside,) if sources.aside else ()
    intact = known.pop("intact", [])
    usual = {
        "facts": {
            name: SimpleNamespace(has_data=name in sources.hosts and not aside)
            for name in NAMES
        },
        "restores": {name: RestoreState(set_aside=aside) for name in sources.hosts},
        "intact_quorum": lambda config: config and intact,
        "unfinished": "",
        "is_kubeadm": False,
        "stopped": NAMES,
    }
    old = SimpleNamespace(**usual | known)
    latest = latest or sources.snapshot(LATEST)
    try:
        newer_than_latest.check(
            sources.backups, old, id_, latest, Overrides(accepts_loss)
        )
    except Refused as refusal:
        assert refusal.kind == "newer-writes"
        return refusal.hint
    return ""


@pytest.mark.parametrize("id_", [ID, ""])
@pytest.mark.parametrize(
    ("data", "is_refused"),
    [
        (Data(LATEST, range(6, LATEST + 1)), False),
        (Data(LATEST, range(6, LATEST + 1), wrong=[3]), False),
        (Data(LATEST + 1, range(0)), True),
        (Data(LATEST, range(6, LATEST + 2)), True),
        (Data(0, range(6, LATEST + 2)), True),
        (Data(0, range(6, LATEST + 1)), False),
        (Data(20, range(6, 21), cluster_id="c0"), False),
    ],
    ids=[
        "level",
        "level and wrong",
        "later database",
        "later WAL",
        "later WAL, damaged database",
        "damaged database",
        "another cluster",
    ],
)
def test_later_write_on_any_host_is_lost_only_with_the_flag(
    sources, data: Data, is_refused: bool, id_: str
) -> None:
    sources.hosts = {"etcd01": Data(7, range(6, 8)), "etcd02": data}
    assert bool(check(sources, id_=id_)) == is_refused
    assert not check(sources, id_=id_, accepts_loss=True)
    assert ("the data of etcd02 has omitted" in sources.warnings) == is_refused


def test_entry_that_the_replay_has_reached_counts(sources) -> None:
    sources.hosts = {"etcd02": Data(LATEST, range(6, 11))}
    assert not check(sources, replace(sources.snapshot(LATEST), last_entry=10))


def test_later_entries_that_changed_nothing_are_no_loss(sources) -> None:
    sources.hosts = {"etcd02": Data(LATEST, range(6, 11))}
    sources.idle = 9, 10
    sources.backup("etcd01", LATEST)
    assert not check(sources)


def test_backup_that_differs_does_not_dispute_the_verified_snapshot(sources) -> None:
    sources.hosts = {"etcd02": Data(LATEST, range(6, 11))}
    sources.backup("etcd01", LATEST, [3])
    sources.backup("etcd03", LATEST - 1, [4])
    sources.backup("etcd02", LATEST - 2)
    assert not check(sources, accepts_loss=True)
    assert len(sources.read) == 3 and "differs" not in sources.warnings
    assert not sources.run.ui.line.called  # it is neither confirmed nor unconfirmed


def test_tie_with_one_differing_backup_does_not_refuse_the_snapshot(sources) -> None:
    sources.hosts = {"etcd02": Data(LATEST, range(6, 11))}
    sources.backup("etcd01", LATEST, [3])
    assert not check(sources, accepts_loss=True)


def test_newer_rescue_backup_is_offered(sources) -> None:
    name = sources.backup("etcd02", LATEST + 1, purpose="rescue")
    assert check(sources).startswith(f"to keep them: `inv restore {name}`")


@pytest.mark.parametrize("ahead", [MAX_REVISIONS, MAX_REVISIONS + 1])
def test_nothing_is_fetched_once_the_revisions_show_a_loss(sources, ahead) -> None:
    sources.hosts = {"etcd02": Data(LATEST + ahead, range(6, 10))}
    sources.backup("etcd01", LATEST)
    assert check(sources) and not sources.read
    steps = str(sources.run.ui.step.call_args_list)
    assert (f"from entry {LATEST}" in steps) == (ahead == MAX_REVISIONS)


@pytest.mark.parametrize(
    ("wal", "is_refused"), [(range(1, 2), True), (range(0), False)]
)
def test_timeline_without_a_backup_has_only_later_writes(sources, wal, is_refused):
    sources.hosts = {"etcd02": Data(20, wal)}  # a restore has bumped its revision
    parent = sources.snapshot(LATEST, cluster_id="c0")
    assert bool(check(sources, parent)) == is_refused


def test_set_aside_data_with_later_writes_is_offered(sources) -> None:
    sources.hosts = {"etcd02": Data(12, range(6, 13))}
    sources.aside = "ID"
    assert "`inv restore --from-set-aside=ID`" in check(sources)
    check(sources, accepts_loss=True)
    assert "the data of etcd02 in ID" in sources.warnings


@pytest.mark.parametrize(
    ("state", "command"),
    [
        ({}, "recover"),
        ({"intact": NAMES}, "start"),
        ({"intact": NAMES, "unfinished": "ID"}, "recover"),
        ({"intact": NAMES, "stopped": []}, "status"),
        ({"intact": NAMES, "is_kubeadm": True}, "status"),
        ({"is_kubeadm": True}, "restore --from-member=etcd02"),
    ],
)
def test_refusal_names_the_task_that_keeps_the_writes(sources, state, command) -> None:
    sources.hosts = {"etcd02": Data(12, range(6, 13))}
    keep, _ = check(sources, **state).split("; or, ")
    assert keep.endswith(f"`inv {command}`")
