"""Properties of every plan, for any history of the cluster and its store."""

import sys
from datetime import timedelta

from hypothesis import assume, given
from hypothesis import strategies as st

from etcdops.config.settings import KeepSection
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.omitted_writes import omitted_write_reasons
from etcdops.recovery.plan.planner import Plan, PlanRefused, plan
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime
from etcdops.recovery.plan.recovery_window import stored_window
from etcdops.recovery.repository.retention import plan_retention
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.snapshots.snapshot_ref import Latest
from tests.support.builders.wal_archives import THERE
from tests.unit.recovery.plan.model import STEP, World, worlds


def targets(world: World) -> list:
    """Return `latest`, and some times and revisions of every cluster."""
    times = [AtTime(file.end.time) for file in world.segments[::2]]
    revisions = [AtRevision(one.revision) for one in world.clusters.values()]
    return [Latest(), *times, *revisions]


def results(world: World, wanted: list, **directory) -> list[Plan | PlanRefused]:
    catalog = world.catalog(**directory)
    made = []
    for target in wanted:
        try:
            made.append(plan(catalog, target, world.damage))
        except PlanRefused as refusal:
            made.append(refusal)
    return made


def choices(world: World, wanted: list, **directory) -> list:
    return [
        (one.timeline.id, one.base, one.end) if isinstance(one, Plan) else one.kind
        for one in results(world, wanted, **directory)
    ]


@given(worlds)
def test_plan_reproduces_the_keys_that_the_cluster_had(world):
    for one in results(world, targets(world)):
        if isinstance(one, Plan):
            expected = world.clusters[one.timeline.id].keys_at(one.end.revision)
            assert world.replay(one) == expected


@given(worlds)
def test_latest_reaches_as_far_as_possible_and_reports_the_rest(world):
    (latest,) = results(world, [Latest()])
    id_ = world.chosen.id
    stored = max(
        [backup.revision for backup in world.backups if backup.cluster_id == id_]
        + [file.end.revision for file in world.segments if file.cluster_id == id_]
    )
    furthest = max(world.reachable(), default=None)
    if furthest == stored:
        assert (latest.timeline.id, latest.end.revision) == (id_, stored)
    elif furthest:
        assert [one.revision for one in latest.alternatives] == [furthest]
        assert f"omits {stored - furthest} later write" in latest.message
        reasons = omitted_write_reasons(world.catalog(), id_, furthest, world.damage)
        assert any(f"omits {stored - furthest} stored" in one.text for one in reasons)
    else:
        assert latest.kind == "stored-log-broken"


@given(worlds)
def test_plans_do_not_depend_on_the_project_directory(world):
    wanted = targets(world)
    assert choices(world, wanted) == choices(world, wanted, address=THERE)


def stores_more(world: World) -> list:
    """Store more files, and return targets that only those files cover."""
    world.archive(1)
    world.back_up(0)
    world.archive(1)
    return [AtTime(world.now), AtRevision(world.running.revision)]


def is_without_effect(world: World) -> bool:
    before = [*world.segments], [*world.backups]
    wanted = [*targets(world), *stores_more(world)]
    after = choices(world, wanted)
    world.segments, world.backups = before
    return after == choices(world, wanted)


@given(worlds)
def test_returning_old_cluster_changes_no_plan(world):
    old = world.chosen
    world.restore(0)
    world.running = old
    assert is_without_effect(world)


@given(worlds)
def test_rehearsal_never_becomes_latest_while_production_continues(world):
    production = world.chosen
    world.restore(0)
    rehearsal = world.running
    world.is_unaware = True
    for world.running in (production, rehearsal):
        world.archive(1)
    (latest,) = results(world, [Latest()])
    assert latest.kind == "timeline-unknown"
    assert all(f"{one.id} (stored" in latest.message for one in (production, rehearsal))


@given(worlds, st.integers(0, 30), st.integers(-3600, 3600))
def test_one_wrong_clock_changes_neither_latest_nor_status(world, number, seconds):
    """The archive covers all backups of the chosen timeline."""
    world.restore(0)
    for step in range(3):
        world.archive(number + step)
        world.back_up(0)
    world.archive(1)
    place = -1 - number % 4
    backup = world.backups[place]
    taken = backup.taken + timedelta(seconds=seconds)
    world.backups[place] = backup.model_copy(update={"taken": taken})
    world.damaged.clear()
    health = health_of(world)
    assert world.replay(health.latest) == world.chosen.keys_at(world.chosen.revision)
    assert not [*health.reasons(None)]
    for file in world.segments[-3:]:
        assert (
            plan(health.catalog, AtTime(file.end.time)).end.revision
            == file.end.revision
        )


def health_of(world: World) -> StoreHealth:
    running = {"etcd01": world.running.id}
    return StoreHealth(world.catalog(), world.damage, running, world.now)


@given(worlds, st.booleans())
def test_status_has_a_reason_whenever_latest_has_no_plan(world, loses_backups):
    if loses_backups:
        world.restore(0)
        world.records[-1] = world.records[-1].model_copy(update={"parent": ""})
        world.backups.pop()
    health = health_of(world)
    assert isinstance(health.latest, Plan) or [*health.reasons(None)]


@given(worlds)
def test_unchosen_timeline_changes_no_plan(world):
    wanted = targets(world)
    before = choices(world, wanted)
    world.deploy(0)
    assert choices(world, wanted) == before
    assert is_without_effect(world)


@given(worlds)
def test_every_time_in_the_window_has_a_plan_and_the_last_is_latest(world):
    window = stored_window(world.catalog(), world.damage)
    times = [AtTime(time) for a, z in window for time in (a, a + (z - a) / 2, z)]
    *shown, latest = results(world, [*times, Latest()])
    assert all(isinstance(one, Plan) and not one.no_wal for one in shown), shown
    if shown and isinstance(latest, Plan) and latest.end.time == window[-1][1]:
        assert world.replay(shown[-1]) == world.replay(latest)


@given(worlds)
def test_every_target_in_a_refusal_has_a_plan(world):
    for one in results(world, [*targets(world), AtTime(world.now + STEP)]):
        for target in getattr(one, "alternatives", ()):
            assert world.replay(plan(world.catalog(), target, world.damage)) is not None


@given(worlds, st.randoms(use_true_random=True))
def test_the_order_of_the_listing_does_not_matter(world, chance):
    wanted = targets(world)
    before = choices(world, wanted)
    for files in (world.backups, world.segments, world.records):
        chance.shuffle(files)
    assert choices(world, wanted) == before


def test_planning_work_grows_about_linearly_with_the_store():
    def calls(backups: int) -> int:
        world = World()
        for _ in range(backups):
            world.archive(1)
            world.back_up(0)
        wanted = [Latest(), AtTime(world.now - backups * STEP), AtRevision(backups)]
        counted = []
        sys.setprofile(lambda *_: counted.append(None))
        try:
            assert all(isinstance(one, Plan) for one in results(world, wanted))
            keep = KeepSection(last=1)
            plan_retention(world.catalog(), NO_DAMAGE, keep, STEP * backups, world.now)
        finally:
            sys.setprofile(None)
        return len(counted)

    assert calls(400) < 5 * calls(100)


@given(worlds, st.none() | st.integers(1, 20))
def test_retention_preserves_latest_and_the_retention_period(world, steps):
    """On a machine without a retention period, all times must stay restorable."""
    world.damaged.clear()
    keep = steps and steps * STEP
    since = world.now - (keep or timedelta(days=2))
    window = stored_window(world.catalog())
    times = [time for span in window for time in span if time >= since]
    wanted = [Latest(), *map(AtTime, times)]
    before = results(world, wanted)
    assume(isinstance(before[0], Plan))
    keys = [*map(world.replay, before)]
    rule = KeepSection(last=1)
    retention = plan_retention(world.catalog(), NO_DAMAGE, rule, keep, world.now)
    for backup in retention.expired_backups:
        world.backups.remove(backup)
    for file in retention.expired_segments:
        world.segments.remove(file)
    assert [*map(world.replay, results(world, wanted))] == keys
