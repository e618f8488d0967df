"""The data that restores have set aside on a host."""

from contextlib import nullcontext
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostsFailed, OpsError, Refused, Unreachable, UsageError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.restore import host_steps, late_rescue, set_aside
from tests.support.builders.cluster_state import NAMES
from tests.support.fakes.fleet import FakeFleet, run_of


def test_size_and_time_of_each_directory_are_parsed() -> None:
    text = (
        "4 1761955200 20261101T000000Z-11111111\n"
        "65536 1762041600 20261102T000000Z-22222222\n"
    )
    assert set_aside.parse(text) == {
        "20261101T000000Z-11111111": (4096, datetime(2025, 11, 1, tzinfo=UTC)),
        "20261102T000000Z-22222222": (67108864, datetime(2025, 11, 2, tzinfo=UTC)),
    }


DOWN = Unreachable("no route")


def run_with(*listings: str | OpsError) -> Run:
    """Return a confirmed run whose hosts list these directories, or fail."""

    def host(name: str) -> SimpleNamespace:
        listing = listings[NAMES.index(name)]
        if isinstance(listing, OpsError):
            raise listing
        results = {set_aside.LIST_SCRIPT: CommandResult(0, listing, "", 0)}
        return SimpleNamespace(name=name, run=results.__getitem__)

    run = run_of(FakeFleet(host))
    run.yes = True
    return run


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """The host and arguments of each call of restore.sh.

    The data named "unsaved" has no rescue backup, and the store is full.
    """
    calls = []
    monkeypatch.setattr(
        host_steps, "step", lambda host, *argv: calls.append((host.name, *argv))
    )
    view = View(restore=RestoreState(unsaved=("unsaved",)))
    monkeypatch.setattr(
        late_rescue, "query_members", lambda run, **_: dict.fromkeys(run.names, view)
    )
    full = OpsError("the store is full")
    monkeypatch.setattr(late_rescue, "open_backups", Mock(side_effect=full))
    return calls


@pytest.mark.parametrize(
    ("listings", "hosts", "error"),
    [
        (("4 1 old", "4 1 older", "4 1 new\n4 1 old"), ["etcd01", "etcd03"], None),
        (("4 1 old", DOWN, ""), ["etcd01"], HostsFailed),
        (("4 1 older", DOWN, ""), [], HostsFailed),
        (("4 1 older", "4 1 old copy", "4 1  old"), [], UsageError),
    ],
)
def test_drop_deletes_only_the_exact_name(steps, listings, hosts, error) -> None:
    with pytest.raises(error) if error else nullcontext():
        set_aside.drop(run_with(*listings), "old")
    assert steps == [(host, "drop", "old") for host in hosts]


def test_drop_keeps_data_whose_rescue_backup_cannot_be_stored(steps) -> None:
    run = run_with("", "4 1 old\n4 1 unsaved", "")
    with pytest.raises(OpsError, match="full"):
        set_aside.drop(run, "unsaved")
    set_aside.drop(run, "old")
    assert steps == [("etcd02", "drop", "old")]


def test_drop_names_the_data_that_no_host_has() -> None:
    with pytest.raises(UsageError, match="no host has old data named typo"):
        set_aside.drop(run_with("", "4 1 old", ""), "typo")


def test_drop_requires_confirmation(steps) -> None:
    run = run_with("4 1 old", "", "4 1 old")
    run.yes = False
    with pytest.raises(Refused, match="old on etcd01, etcd03"):
        set_aside.drop(run, "old")
    assert steps == []


def test_newest_returns_the_latest_time_on_any_reachable_host() -> None:
    times = set_aside.newest(run_with("4 30 a\n4 10 b", DOWN, "4 20 a\n4 40 b"))
    assert {name: time.timestamp() for name, time in times.items()} == {
        "a": 30,
        "b": 40,
    }


def test_dry_run_only_prints_what_drop_would_delete(steps, capsys) -> None:
    run = run_with("", "4 1 old", "")
    run.dry_run = True
    set_aside.drop(run, "old")
    assert capsys.readouterr().out == "etcd02  delete /var/lib/etcd/aside-old\n"
    assert steps == []
