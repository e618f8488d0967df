"""Which backup is the latest if clocks may have been wrong."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import Refused
from etcdops.recovery.plan.omitted_writes import skipped_backup_warnings
from etcdops.recovery.plan.planner import plan
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import config
from tests.support.builders.wal_archives import catalog
from tests.support.recordings.snapshots import manifest


def dated(what: str) -> list[Manifest]:
    """Return manifests, newest first, for backups given as ``id/revision/hours``."""
    made = [backup.split("/") for backup in what.split()]
    manifests = [
        manifest(age=timedelta(hours=float(age)), cluster_id=id_, revision=int(rev))
        for id_, rev, age in made
    ]
    return sorted(manifests, key=by_age, reverse=True)


# Each case has the backups and the expected revision, or 0 if it is undecidable.
LATEST = {
    "the newest": ("a/10/3 a/20/2 a/30/1", 30),
    "our clock is behind all dates": ("a/10/-1 a/20/-2 a/30/-3", 30),
    "our clock is behind the newest": ("a/10/3 a/20/2 a/30/-3", 30),
    "one is from the future, but has a lower revision": (
        "a/10/-99 a/20/2 a/30/1",
        30,
    ),
    "the newest was dated too early": ("a/10/3 a/20/2 a/30/9", 0),
    "an old one was dated too late, but not later than now": (
        "a/10/1 a/20/3 a/30/2",
        0,
    ),
    "two at once": ("a/10/3 a/31/1.05 a/30/1", 31),
    "two at once, and our clock is behind": ("a/10/3 a/31/-2.95 a/30/-3", 31),
    "without writes in between": ("a/30/3 a/30/2 a/30/1", 30),
}


@pytest.mark.parametrize(("own", "revision"), LATEST.values(), ids=LATEST.keys())
def test_latest_is_chosen_by_date_and_revision_or_refused(
    own: str, revision: int
) -> None:
    if revision:
        assert plan(catalog([], dated(own)), Latest()).end.revision == revision
        return
    with pytest.raises(Refused, match="cannot determine the latest backup: ") as caught:
        plan(catalog([], dated(own)), Latest())
    assert "specify a backup by name" in caught.value.hint


def test_refusal_names_both_conflicting_backups() -> None:
    early, late = dated("a/30/9 a/20/2")[::-1]
    words = (
        f"{late.name} is dated later than {early.name} but has a lower revision, so"
        " either a clock was wrong"
    )
    with pytest.raises(Refused, match=words):
        plan(catalog([], [late, early]), Latest())


@pytest.mark.parametrize("hours", [0, 2])
def test_future_dates_are_judged_by_the_host_clocks(
    hours: int,
) -> None:
    """The local clock is two hours behind, which is known once a host has responded."""
    run = Run(Path("config.yaml"))
    run.config = config()
    run._clock.record_offset("etcd01", 3600 * hours)
    there = datetime.now(UTC) + timedelta(hours=2)
    backup = manifest(cluster=run.config.cluster.name, taken=there)
    store = SimpleNamespace(
        where="backups",
        damaged=[],
        skipped={},
        denied={},
        protected=set(),
        archived={},
        batch_size=32,
        manifests=lambda: [backup],
        files=lambda directory: {},
    )
    warnings = list(
        skipped_backup_warnings(Repository(run, store=store).catalog(), backup)
    )
    assert len(warnings) == (not hours)
