"""Restoring onto other hosts while the original cluster may still be writing."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from etcdops.config.settings import BackupSection, ContinuousSection
from etcdops.errors import HostError, Refused
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository import take_over
from tests.support.builders.runs import build_run
from tests.support.builders.wal_archives import (
    HERE,
    ID,
    THERE,
    base,
    catalog,
    config_at,
    file,
)
from tests.support.recordings.snapshots import NOW


def segments(*seconds_ago: int):
    return [file(n + 6, n + 6, ago / 3600) for n, ago in enumerate(seconds_ago)]


@pytest.mark.parametrize(
    ("seconds_ago", "wait"),
    [
        ((), 0),
        ((13, 3), 27),
        ((43, 13, 3), 27),
        ((40, 30), 0),
        ((3, 2), 10),
        ((80, 20), 110),
        ((3600, 5), 25),
        ((5,), 25),
        ((-990, -1000), 30),
    ],
)
def test_watch_duration_follows_from_recent_segment_times(seconds_ago, wait):
    timeline = Timeline(ID, archive=segments(*seconds_ago))
    assert take_over.watch_duration(timeline, NOW, None).total_seconds() == wait


@pytest.mark.parametrize(("every", "wait"), [("1m", 90), ("5m", 570), ("6h", 0)])
def test_a_slow_archiver_is_watched_for_longer(every, wait):
    timeline = Timeline(ID, archive=segments(101, 40))
    settings = ContinuousSection.model_validate({"keep": "7d", "every": every})
    assert take_over.watch_duration(timeline, NOW, settings).total_seconds() == wait


pytestmark = pytest.mark.usefixtures("clock")


def check(
    later, address=THERE, id_="", takes_over=False, archive=None, backup=()
) -> list[str]:
    """Run the takeover check and return its warnings.

    By default, the archive ended a minute ago. ``later`` returns the segments that the
    store has when it is polled.
    """
    said: list[str] = []
    settings = BackupSection.model_validate(dict(backup))
    archive = segments(70, 60) if archive is None else archive
    run = build_run(
        config=config_at(address).model_copy(update={"backup": settings}),
        ui=SimpleNamespace(warn=said.append, step=lambda _: None),
        now=lambda: NOW,
    )
    store = SimpleNamespace(files=lambda _: {one.name: 1 for one in later()})
    stored = catalog(archive, [base(5, 1)], address=address)
    take_over.check_take_over(
        SimpleNamespace(
            run=run, id_=id_, takes_over=takes_over, store=store, catalog=lambda: stored
        )
    )
    return said


def grown():
    return segments(70, 60, 50)


def away():
    raise HostError("away")


def test_new_segment_refuses_the_restore_regardless_of_its_date():
    with pytest.raises(Refused, match=f"prod is still running at {HERE}") as why:
        check(grown)
    assert "backups --of-cluster=prod --name=staging" in why.value.hint
    assert "--take-over" in why.value.hint


@pytest.mark.parametrize(
    ("later", "takes_over"),
    [(lambda: segments(70, 60), False), (away, False), (grown, True)],
)
def test_allowed_takeover_warns_that_it_is_not_a_rehearsal(later, takes_over):
    (warning,) = check(later, takes_over=takes_over)
    assert warning.startswith("this is not a rehearsal")


def test_restore_of_the_same_cluster_is_not_a_takeover():
    assert check(grown, address=HERE) == check(grown, id_=ID) == []


@pytest.mark.parametrize(
    ("grows_at", "is_refused", "waited"),
    [(0, True, 0), (9, True, 10), (20, True, 20), (21, False, 20)],
)
def test_archive_is_watched_until_it_grows_or_the_time_is_up(
    clock, grows_at, is_refused, waited
):
    start = clock.now

    def later():
        assert clock.now - start < 60
        return segments(20, 10, 0) if clock.now >= start + grows_at else []

    with pytest.raises(Refused) if is_refused else nullcontext() as caught:
        check(later, archive=segments(20, 10))
    assert not caught or caught.value.kind == "cluster-still-writes"
    assert clock.now - start == waited


def test_configured_interval_extends_the_watch(clock):
    start = clock.now
    check(list, backup={"continuous": {"keep": "7d", "every": "1m"}})
    assert clock.now - start == 70


def test_first_segment_of_an_empty_archive_refuses_the_restore():
    with pytest.raises(Refused):
        check(grown, archive=[])


def test_segment_of_another_cluster_does_not_refuse_the_restore():
    assert check(lambda: [file(90, 90, 0, cluster_id="b")])


def test_other_cluster_is_checked_after_the_restored_one(monkeypatch):
    clusters = {"b": "198.51.100.9", ID: HERE}
    monkeypatch.setattr(Catalog, "chosen_elsewhere", lambda *_: clusters)
    with pytest.raises(Refused):
        check(grown, id_="b")
