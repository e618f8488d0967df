"""Restoring onto other hosts while the original cluster may still be writing."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from etcdops.config.settings import ContinuousSection
from etcdops.errors import HostError, Refused
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository import take_over
from tests.unit.snapshots import NOW
from tests.unit.stored_log import HERE, ID, THERE, base, catalog, config_at, file


def segments(*seconds_ago: int):
    return [file(n + 6, n + 6, ago / 3600) for n, ago in enumerate(seconds_ago)]


@pytest.mark.parametrize(
    ("seconds_ago", "wait"),
    [
        ((), 0),
        ((13, 3), 27),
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


def check(later, address=THERE, id_="", takes_over=False) -> list[str]:
    """Run the takeover check and return its warnings.

    The archive ended a minute ago. ``later`` returns the segments that the store has
    when it is polled.
    """
    said: list[str] = []
    run = SimpleNamespace(
        config=config_at(address),
        ui=SimpleNamespace(warn=said.append),
        now=lambda: NOW,
        takes_over=takes_over,
    )
    store = SimpleNamespace(files=lambda _: {one.name: 1 for one in later()})
    stored = catalog(segments(70, 60), [base(5, 1)], address=address)
    take_over.check_take_over(
        SimpleNamespace(run=run, id_=id_, store=store, catalog=lambda: stored)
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
