"""Resolving a time or a revision to a recovery point, and the refusals."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.errors import OpsError, Refused, UsageError
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime, parse_point_target
from etcdops.recovery.store.revision_times import (
    from_backup,
    from_member_records,
    merge_member_records,
    time_of,
)
from etcdops.remote.runs.run import Run
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings.snapshots import manifest

NOW = datetime(2026, 12, 20, 13, 45, tzinfo=UTC)  # 14:45 in Berlin


pytestmark = pytest.mark.usefixtures("in_berlin")


@pytest.mark.parametrize(
    ("at", "revision", "message"),
    [
        ("14:31", "5", "are mutually exclusive"),
        ("", None, "must be a time, not ''"),  # from a script with an unset variable
        (None, "", "must be a revision number"),
        ("half past two", None, "must be a time, not 'half past two'"),
        ("14", None, "must be a time"),
        ("25:00", None, "must be a time"),
        ("14:31 Nowhere/Here", None, "must be a time"),
        ("14:31 ../../etc/passwd", None, "must be a time"),
        ("2026-12-20 15:00", None, "is in the future"),
        ("2026-10-25 02:30", None, "the clocks changed"),
        ("2026-03-29 02:30", None, "the clocks changed"),
        ("999999d", None, "must be a time"),
        (None, "0", "must be a revision number"),
        (None, "-5", "must be a revision number"),
        (None, "latest", "must be a revision number"),
    ],
)
def test_invalid_time_or_revision_is_a_usage_error(at, revision, message, monkeypatch):
    run = Run(Path("config.yaml"), _fleet=PresetFleet({}))
    monkeypatch.setattr(run, "now", lambda: NOW)
    with pytest.raises(UsageError, match=message):
        parse_point_target(run, None, at, revision)


def moments(times: str, **more):
    """Return the times recorded in a backup of 14:00 UTC, given as MINUTE/REVISION."""
    lines = [f"2026-12-20T13:{time.replace('/', ':00Z ')}" for time in times.split()]
    return from_backup(
        manifest(
            taken=datetime(2026, 12, 20, 14, tzinfo=UTC),
            revision=900,
            times=lines,
            **more,
        )
    )


# Each case has the records, the requested time, the oldest revision in the history, and
# either the expected revision or a pattern for the refusal.
CASES = {
    "between two records": ("30/100 31/110 32/120", "13:31:40", 1, 110),
    "at a record": ("30/100 31/110 32/120", "13:31:00", 1, 110),
    "before the first record": (
        "30/100 31/110",
        "13:29:59",
        1,
        "the nearest known is revision 100 at",
    ),
    "after the backup": (
        "58/100 59/110",
        "14:00:01",
        1,
        "the nearest known is revision 900 at",
    ),
    "at the start of the backup": ("58/100 59/110", "14:00:00", 1, 110),
    "at the start of a backup without records": ("", "14:00:00", 1, 900),
    "a member was down": (
        "30/100 50/110",
        "13:40:00",
        1,
        "revision 100 at .* and revision 110 at",
    ),
    "right after the last record before an outage": (
        "30/100 50/110",
        "13:33:00",
        1,
        100,
    ),
    "an outage without writes": ("30/100 50/100", "13:40:00", 1, 100),
    "compacted": (
        "30/100 31/110 32/120",
        "13:30:30",
        105,
        "revision 100 at .* .since compacted.",
    ),
    "a clock went back, and it is known when": (
        "30/100 31/110 20/120 21/130",
        "13:20:30",
        1,
        120,
    ),
    "a clock went back": (
        "20/100 21/110 20/120 21/130",
        "13:20:30",
        1,
        "cannot determine which revision the cluster had at",
    ),
    "an incomplete line": ("30/100 31/ 32/120", "13:30:30", 1, 100),
}


@pytest.mark.parametrize(
    ("times", "at", "oldest", "expected"), CASES.values(), ids=CASES
)
def test_time_resolves_to_a_revision_or_is_refused(times, at, oldest, expected):
    known = moments(times)
    wanted = datetime.fromisoformat(f"2026-12-20T{at}Z")
    if isinstance(expected, int):
        assert AtTime(wanted).choose(known, oldest, 900).revision == expected
        return
    with pytest.raises(Refused, match=expected) as refused:
        AtTime(wanted).choose(known, oldest, 900)
    assert "--revision" in refused.value.hint


def test_snapshot_without_times_is_refused():
    with pytest.raises(Refused, match="this snapshot has no recorded times"):
        AtTime(NOW).choose([], 1, 900)


def test_revision_must_be_within_the_history():
    known = moments("30/100 31/110")
    assert AtRevision(105).choose(known, 100, 900).revision == 105
    for outside in (99, 901):
        with pytest.raises(
            OpsError,
            match=r"covers revisions 100 to 900 \(2026-12-20 14:30:00 CET to ",
        ):
            AtRevision(outside).choose(known, 100, 900)


def test_description_states_how_precise_the_time_is():
    known = moments("30/100 31/110")
    wanted = datetime(2026, 12, 20, 13, 30, 53, tzinfo=UTC)
    said = (
        "revision 100 (as it was at 2026-12-20 14:30:00 CET, 53 s before the"
        " requested time)"
    )
    assert AtTime(wanted).choose(known, 1, 900).description == said
    assert time_of(105, known) == datetime(2026, 12, 20, 13, 31, tzinfo=UTC)
    assert time_of(901, known) is None


def test_older_backups_contribute_known_times():
    new = manifest(revision=900, times=[f"{NOW:%FT%TZ} 800"])
    others = [
        manifest(age=timedelta(hours=30), revision=300),
        # This date comes from a different clock.
        manifest(age=timedelta(hours=30), revision=850),
        manifest(age=timedelta(hours=30), revision=200, cluster_id="b"),
    ]
    assert [moment.revision for moment in from_backup(new, others)] == [300, 800, 900]


def test_records_of_other_backups_fill_a_gap() -> None:
    """The source member was down from 13:31 to 13:50, and writes stopped at 13:40."""
    complete = [
        f"2026-12-20T13:{minute}:20Z {min(minute, 40)}" for minute in range(10, 60)
    ]
    own = [
        line.replace(":20Z", ":00Z")
        for line in complete
        if not 31 <= int(line[14:16]) < 50
    ]
    taken = datetime(2026, 12, 20, 14, tzinfo=UTC)
    known = from_backup(
        manifest(taken=taken, revision=90, times=own),
        [manifest(revision=80, times=complete)],
    )
    assert known == sorted(known, key=lambda moment: moment.time)
    # The other member's clock is used only inside the gap.
    for minute in range(12, 60):
        wanted = datetime(2026, 12, 20, 13, minute, 10, tzinfo=UTC)
        assert AtTime(wanted).choose(known, 1, 90).revision == min(
            minute - (31 <= minute < 50), 40
        )


def test_earlier_backup_supplies_a_revision_missed_during_an_outage() -> None:
    taken = datetime(2026, 12, 20, 13, 40, 57, tzinfo=UTC)
    proof = manifest(taken=taken, revision=16, times=["2026-12-20T13:40:01Z 11"])
    times = ["2026-12-20T13:39:01Z 5", "2026-12-20T13:40:01Z 11"]
    new = manifest(taken=taken + timedelta(minutes=2), revision=17, times=times)
    assert (
        AtTime(taken + timedelta(seconds=90))
        .choose(from_backup(new, [proof]), 1, 17)
        .revision
        == 16
    )


def test_records_of_several_backups_complement_each_other() -> None:
    """The backup is from a new member.

    The two other members were each down for a while, and one of their backups was slow.
    """
    day = datetime(2026, 12, 20, tzinfo=UTC)
    lines = {
        minute: f"2026-12-20T12:{minute:02}:00Z {100 + minute}" for minute in range(60)
    }
    first = manifest(
        taken=day.replace(hour=12, minute=55),
        revision=157,
        times=[*lines.values()][40:],
    )
    second = manifest(
        taken=day.replace(hour=12, minute=30),
        revision=130,
        times=[*lines.values()][:32],
    )
    known = from_backup(
        manifest(taken=day.replace(hour=13), revision=170, times=[]), [first, second]
    )
    for minute in (*range(32), *range(40, 60)):
        assert (
            AtTime(day.replace(hour=12, minute=minute, second=9))
            .choose(known, 1, 170)
            .revision
            == 100 + minute
        )


def test_writes_just_after_a_backup_starts_are_not_dated_earlier() -> None:
    """A snapshot can include writes made just after the backup started.

    The backup's own time is therefore used only if it has no records.
    """
    begun = datetime(2026, 12, 20, 14, tzinfo=UTC)
    old = manifest(taken=begun, revision=108, times=["2026-12-20T13:59:30Z 100"])
    new = manifest(
        taken=begun + timedelta(hours=1),
        revision=200,
        times=["2026-12-20T14:30:00Z 150"],
    )
    assert (
        AtTime(begun + timedelta(seconds=2))
        .choose(from_backup(new, [old]), 1, 200)
        .revision
        == 100
    )


def test_backup_of_a_new_member_includes_earlier_records_of_others() -> None:
    own = ["2026-12-20T13:10:00Z 50", "2026-12-20T13:11:00Z 60"]
    new = manifest(
        revision=70, taken=datetime(2026, 12, 20, 13, 11, 30, tzinfo=UTC), times=own
    )
    others = [
        "2026-12-20T13:08:59Z 40\n2026-12-20T13:09:59Z 45\n2026-12-20T13:10:59Z 58\n",
        "",
        "damaged",
    ]
    assert merge_member_records(new, others) == (
        "2026-12-20T13:08:59Z 40",
        "2026-12-20T13:09:59Z 45",
        *own,
    )
    assert merge_member_records(new, []) == tuple(own)


def test_records_of_several_members_are_merged():
    """One member was down for a few minutes, and another joined later."""
    lines = [f"2026-12-20T13:{minute}:00Z {minute}" for minute in range(10, 20)]
    known = from_member_records(
        ["\n".join([*lines[:2], *lines[6:]]), "\n".join(lines[3:]), ""]
    )
    assert [moment.revision for moment in known] == [10, 11, *range(13, 20)]


def test_record_may_include_the_wal_entry():
    known = from_member_records(
        ["2026-12-20T13:10:00Z 5 70\n2026-12-20T13:11:00Z 5 72"]
    )
    wanted = AtTime(datetime(2026, 12, 20, 13, 10, 30, tzinfo=UTC))
    assert wanted.choose(known, 1, 9).entry == 70
