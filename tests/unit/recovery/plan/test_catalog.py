"""Which source covers a recovery target, and how far back all sources reach."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from etcdops.errors import Refused
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.plan.catalog import with_hosts
from etcdops.recovery.plan.coverage import NO_DAMAGE, Coverage
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.member_wal import FOREVER, TIMES, WALS, MemberWal, WalFile
from etcdops.recovery.plan.planner import backup_after, plan
from etcdops.recovery.plan.recovery_target import (
    AtPoint,
    AtRevision,
    AtTime,
    RecoveryPoint,
)
from etcdops.recovery.plan.recovery_window import earliest_restore_time, stored_window
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.store.manifest import Manifest
from tests.support.builders.probes import answer_lines, asked
from tests.support.builders.wal_archives import ID, THERE, base, catalog, file, record
from tests.support.recordings.snapshots import manifest
from tests.unit.recovery.plan.situations import (
    ARCHIVE,
    BACKUPS,
    ago,
    on_hosts,
    wal_from,
)

RAISED = 1_800_000_000_000_000


def hour(number: float) -> datetime:
    return datetime(2026, 12, 20, tzinfo=UTC) + timedelta(hours=number)


def line(number: float, revision: int) -> str:
    return f"{hour(number):%Y-%m-%dT%H:%M:%SZ} {revision}"


def log(since: int, history: int | None = None, until: int = 0, id_: int = 0xA):
    """Return a WAL that is complete from hour ``since`` and set aside at ``until``."""
    return MemberWal(
        aside="aside-1" if until else "",
        directory="",
        files=(WalFile(3, 70, hour(until or 23)),),
        beginning=WalBeginning(id_),
        since=hour(since),
        until=hour(until) if until else FOREVER,
        history_since=history and hour(history),
        recorded_since=hour(1),
    )


def view(*logs: MemberWal, runs=0xA, revision=900, scheduled=(), times=()) -> View:
    """Return the view of a member of cluster ``runs``, or of a stopped one if 0."""
    taken = " ".join(f"{hour(number):%Y%m%d%H%M%S}" for number in scheduled)
    report = answer_lines(schedule=f"now=0\nsince=0\ntaken={taken}\n") if taken else ""
    status = SimpleNamespace(cluster_id=runs, revision=revision) if runs else None
    member = View(healthy=bool(runs), status=status, probed={WALS: logs, TIMES: times})
    return asked(member, SCHEDULE, report=report)


def backup(taken: float, since: float = 0, id_="a", revision=7, **more) -> Manifest:
    times = (line(since or taken, revision),)
    return manifest(
        taken=hour(taken), times=times, cluster_id=id_, revision=revision, **more
    )


def look(views, backups, loss=None, records=()):
    """Return a catalog in which cluster a replaced cluster b, if any, at 10:00."""
    if not records and any(one.cluster_id == "b" for one in backups):
        records = [record("a", "restore", hour(10), parent="b")]
    return with_hosts(catalog([], backups, records), views, [], loss, hour(12))


EMPTY = replace(
    log(2),
    files=(WalFile(0, 0, hour(23)),),
    beginning=WalBeginning(0xA, has_first_entry=True, is_empty=True),
    recorded_since=hour(2),
)
CASES = {
    "only the history": ([view(log(2, 10))], [], 10),
    "history of any member": ([view(log(2, 12)), view(log(2, 10)), view()], [], 10),
    "history of a stopped member": ([view(log(2, 10), runs=0)], [], None),
    "WAL continues from a backup": ([view(log(2, 10))], [backup(3)], 3),
    "WAL of a stopped member": ([view(log(2, 10), runs=0)], [backup(3)], 3),
    "scheduled backup": ([view(log(2, 10), scheduled=(1, 4, 6))], [], 4),
    "backup predates the WAL": ([view(log(4, 10))], [backup(3)], 10),
    "rescue backup": ([view(log(2, 10))], [backup(3, purpose="rescue")], 10),
    "the log of a new cluster": ([view(EMPTY)], [], 2),
    "a backup has a longer history": ([view(log(2, 10))], [backup(3, 1)], 1),
    "overlapping histories": ([view(log(10, 10))], [backup(6, 2), backup(10, 5)], 2),
    "there is a gap": ([view(log(10, 10))], [backup(6, 2), backup(10, 7)], 7),
    "from before a restore": (
        [view(log(10, 10), log(2, until=10, id_=0xB))],
        [backup(3, id_="b")],
        3,
    ),
    "old data deleted after a restore": ([view(log(10, 10))], [backup(3, id_="b")], 10),
    "no host responds": ([], [backup(6, 2)], None),
    "no recorded times": (
        [view(replace(log(2), recorded_since=None))],
        [backup(6)],
        None,
    ),
    "gap after a member stopped": (
        [
            view(log(20, 21)),
            view(replace(log(2), files=(WalFile(3, 70, hour(5)),)), runs=0),
        ],
        [backup(3)],
        21,
    ),
}


@pytest.mark.parametrize(("views", "backups", "expected"), CASES.values(), ids=CASES)
def test_earliest_restore_time_combines_all_sources(views, backups, expected):
    views = dict(enumerate(views))
    begin = earliest_restore_time(look(views, backups), views)
    assert begin == (expected and hour(expected))


def test_sources_with_lost_writes_are_excluded():
    loss = HighWaterMark(0xA, 60, "", behind_since=hour(8), fell_to=20)
    before, lost, later = [
        backup(taken, revision=revision)
        for taken, revision in ((3, 10), (5, 60), (9, 70))
    ]
    views = {"a": view(log(2, 10), log(2, until=7))}
    (timeline,) = look(views, [before, lost, later], loss).followed
    assert timeline.backups == [before, later]
    assert [one.aside for _, one in timeline.wals] == [""]
    # The excluded backup may contain writes that diverge from the cluster's.
    assert backup_after(Coverage(timeline, NO_DAMAGE), 5) == later
    assert earliest_restore_time(look(views, [lost], loss), views) == hour(10)


def after_a_restore():
    """Return a catalog after a restore at 10:00 that one offline host missed."""
    records = [("b", "\n".join(line(9 + n / 60, 500 + n) for n in range(59)))]
    views = {
        "a": view(
            log(10), log(2, until=10, id_=0xB), revision=RAISED + 9, times=records
        ),
        "b": view(log(2, id_=0xB), runs=0),
    }
    backups = [backup(3, id_="b", revision=40), backup(10.01, revision=RAISED)]
    return look(views, backups)


@pytest.mark.parametrize(
    ("wanted", "id_", "revision"),
    [
        (AtRevision(41), "b", 41),
        (AtRevision(560), "b", 560),  # only in the WAL
        (AtRevision(RAISED + 3), "a", RAISED + 3),
        (AtTime(hour(9.5)), "b", 530),
        (AtTime(hour(9.99)), "b", 558),
        (AtTime(hour(10.02)), "a", RAISED),
    ],
)
def test_target_resolves_to_the_timeline_that_contains_it(wanted, id_, revision):
    made = plan(after_a_restore(), wanted)
    assert (made.timeline.id, made.end.revision) == (id_, revision)


def test_future_revision_is_refused():
    with pytest.raises(Refused, match=r"to 2026-12-2\d .*\)$"):
        plan(after_a_restore(), AtRevision(2 * RAISED))


def test_redeployed_cluster_has_its_own_low_revisions():
    def timeline_of(revision, *causes):
        records = [record("a", cause, hour(10), parent="b") for cause in causes]
        backups = [backup(3, id_="b", revision=40)]
        seen = look({"a": view(revision=9)}, backups, records=records)
        return plan(seen, AtRevision(revision)).timeline.id

    assert timeline_of(5, "deploy", "backup") == "a"
    assert timeline_of(30, "deploy", "backup") == timeline_of(30, "deploy") == "b"
    with pytest.raises(Refused, match="which timeline you mean") as why:
        timeline_of(5, "deploy")
    assert [target.timeline for target in why.value.alternatives] == ["b", "a"]


def test_backup_after_returns_the_first_that_includes_the_revision():
    """A later backup also qualifies if its history still includes the revision."""
    first, second, rescue = backups = [
        backup(1, revision=100),
        backup(2, revision=200),
        backup(3, revision=300, compact_revision=150, purpose="rescue"),
    ]
    timeline = Timeline("a", backups, wals=[("a", log(0))])
    after = [
        backup_after(Coverage(timeline, NO_DAMAGE), number)
        for number in (100, 101, 150, 200, 301)
    ]
    assert after == [first, second, rescue, second, None]


def test_replay_never_starts_from_a_backup_after_the_target():
    """A user may have been added between two backups with the same revision."""
    old, early, late, _, _ = backups = [
        backup(1, revision=5),
        backup(2, revision=7),
        backup(4, revision=7),
        backup(5, revision=7, purpose="rescue"),
        backup(6, revision=8),
    ]
    timeline = Timeline("a", backups, wals=[("a", log(0))])
    points = [RecoveryPoint(7, time) for time in (None, hour(1.5), hour(4))]
    bases = [plan(catalog(), AtPoint(timeline, point)).base for point in points]
    assert bases == [early, old, late]


@pytest.mark.parametrize(("hours", "revision"), [(5.1, 50), (5, 40)])
def test_replaced_timeline_keeps_only_the_bundle_of_its_last_hour(hours, revision):
    files = [*ARCHIVE, file(41, 50, hours, kind="tar"), file(51, 60, 2, kind="tar")]
    assert Timeline(ID, BACKUPS, files).until(ago(5.5)).stored_revision == revision


def test_newly_chosen_timeline_does_not_claim_earlier_times():
    times = [f"{ago(hours).isoformat()} 3" for hours in (8.5, 6, 2, 1)]
    beside = base(3, 1, cluster_id="c2", times=times)
    records = [record("c2", "deploy", ago(8.5)), record("c2", "backup", ago(1))]
    store = catalog(ARCHIVE, [*BACKUPS, beside], records)
    ids = [plan(store, AtTime(ago(hours))).timeline.id for hours in (8, 6, 2)]
    assert ids == [ID, ID, "c2"]


@pytest.mark.parametrize(
    ("marks", "later"),
    [
        ([], base(35, 1, stored_revision=40)),
        ([], base(38, 1, revision=35)),  # two entries cannot add five revisions
        ([], base(9, 1)),  # no WAL connects it, so its date counts
        ([file(41, 40, 6, kind="stop", size=0)], base(45, 1)),
    ],
)
def test_archive_is_never_mixed_with_backups_after_a_rollback(marks, later):
    store = catalog([*ARCHIVE, *marks], [*BACKUPS, later])
    assert store.timeline(ID).backups == [*BACKUPS]
    seen = with_hosts(store, {"a": view(runs=0xC1)}, [], None, ago(0)).timeline(ID)
    assert (seen.backups, seen.archive) == ([*BACKUPS, later], [])


def chosen_again(*files, cause="backup", id_=ID):
    """Return a catalog in which c1 is chosen again after a restore elsewhere.

    c2 was restored 7.5 hours ago. Five hours ago, c1 was either chosen again or used as
    the source of another restore.
    """
    other = base(RAISED, 7.4, cluster_id="c2")
    records = [
        record("c2", "restore", ago(7.5), parent=ID, addresses=(THERE,)),
        record(id_, cause, ago(5), parent="" if id_ == ID else ID),
    ]
    return catalog(files, [*BACKUPS, other], records)


def owners(store) -> list[str]:
    return [period.timeline.id for period in store.periods]


def test_a_timeline_that_is_chosen_again_owns_the_time_in_between():
    store = chosen_again(*ARCHIVE, file(41, 45, 4))
    assert stored_window(store) == [(ago(9), ago(4))]
    assert plan(store, AtTime(ago(7))).end.revision == 30
    assert plan(store, AtRevision(RAISED)).timeline.id == "c2"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ([file(11, 20, 8), file(22, 40, 6)], [ID, "c2", ID]),
        ([file(11, 20, 8)], [ID, "c2", ID]),
        ([file(31, 45, 4)], [ID, "c2", ID]),
        ([file(31, 40, 6), file(41, 45, 4)], [ID]),
    ],
    ids=["a gap", "not caught up", "begun later", "the beginning has expired"],
)
def test_rechosen_timeline_owns_the_interval_only_without_a_wal_gap(files, expected):
    assert owners(chosen_again(*files)) == expected


@pytest.mark.parametrize(("hours", "expected"), [(8, [ID]), (7, [ID, "c2", ID])])
def test_wal_of_a_rechosen_timeline_may_be_on_a_host(hours, expected):
    assert owners(on_hosts(chosen_again(), wals=wal_from(5, hours))) == expected


def test_restoring_a_timeline_that_outlived_a_rehearsal_rechooses_it():
    store = chosen_again(*ARCHIVE, cause="restore", id_="c3")
    assert owners(store) == [ID, "c3"]
    assert plan(store, AtTime(ago(6))).end.revision == 40


def test_restoring_an_older_timeline_does_not_claim_the_interval():
    records = [
        record(id_, "restore", ago(hours), parent=ID)
        for id_, hours in (("c2", 5), ("c3", 2))
    ]
    assert owners(catalog(ARCHIVE, BACKUPS, records)) == [ID, "c2", "c3"]
