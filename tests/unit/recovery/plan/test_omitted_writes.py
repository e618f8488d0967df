"""What a restore reports about stored writes and backups that it does not use."""

import re

import pytest

from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.omitted_writes import (
    omitted_write_reasons,
    skipped_backup_warnings,
    undo_hint,
)
from etcdops.recovery.plan.planner import OTHER_BACKUPS_HINT
from etcdops.recovery.plan.recovery_target import END
from tests.support.builders.wal_archives import (
    HOUR,
    ID,
    THERE,
    at,
    base,
    catalog,
    file,
    record,
)
from tests.support.recordings.snapshots import NOW
from tests.unit.recovery.plan.situations import (
    ARCHIVE,
    BACKUPS,
    NEW,
    TO_40,
    ago,
    damaged,
)

LATEST = "to restore them instead of this data: `inv restore latest --timeline=c1`"
OF_C2 = "to restore them instead of this data: `inv restore latest --timeline=c2`"
RESTORE = record("c2", "restore", ago(5), parent=ID)
FIRST, LAST = (
    base(MIN_BUMPED_REVISION, 5, cluster_id="c2"),
    base(MIN_BUMPED_REVISION + 7, 1, cluster_id="c2"),
)


def left_out(store, id_, revision, damage=NO_DAMAGE) -> list[str]:
    reasons = omitted_write_reasons(store, id_, revision, damage)
    return [one.text.removeprefix("this omits ") for one in reasons]


def test_later_writes_are_counted():
    store = catalog(ARCHIVE, BACKUPS)
    assert left_out(store, ID, 39) == [f"1 stored write after revision 39; {LATEST}"]
    assert left_out(store, ID, 40) == []


@pytest.mark.parametrize(
    ("files", "way"),
    [
        (
            [TO_40],
            "the closest you can get is: `inv restore --revision=30 --timeline=c1`",
        ),
        (BACKUPS, OTHER_BACKUPS_HINT),
    ],
)
def test_only_a_working_command_is_suggested(files, way):
    (text,) = left_out(catalog(ARCHIVE, BACKUPS), ID, 10, damaged(*files))
    assert text.endswith(f"; not all of them can be restored; {way}")


def test_dates_in_the_wrong_order_put_no_write_out_of_reach():
    (text,) = left_out(catalog([], [NEW, base(20, 1)]), ID, 20)
    assert text.endswith(
        "; to restore them instead of this data:"
        " `inv restore --revision=30 --timeline=c1`"
    )


def test_restore_to_an_old_timeline_omits_writes_of_the_new_one():
    store = catalog(ARCHIVE, [*BACKUPS, FIRST, LAST], [RESTORE])
    assert left_out(store, ID, 40) == [f"7 stored writes from timeline c2; {OF_C2}"]
    assert left_out(store, "c2", END) == []


def test_all_writes_are_omitted_if_a_timeline_has_only_one_backup():
    store = catalog(ARCHIVE, [*BACKUPS, LAST], [RESTORE])
    assert left_out(store, ID, 40) == [f"all stored writes from timeline c2; {OF_C2}"]


@pytest.mark.parametrize("kind", ["gz", "tar"])
def test_writes_from_returning_old_hosts_are_reported_as_omitted(kind):
    store = catalog([*ARCHIVE, file(41, 43, 2, kind=kind)], [NEW, FIRST], [RESTORE])
    assert left_out(store, "c2", END) == [f"3 stored writes from timeline c1; {LATEST}"]


@pytest.mark.parametrize("backups", [[], [base(1, 1, cluster_id="c2")]])
def test_unchosen_cluster_omits_all_stored_writes(backups):
    store = catalog(ARCHIVE, [NEW, *backups], [record("c2", "deploy", ago(2))])
    assert left_out(store, "c2", 1) == [f"39 stored writes from timeline c1; {LATEST}"]
    assert left_out(store, ID, 40) == []


def test_snapshot_of_unknown_origin_may_be_missing_any_write():
    (text,) = left_out(catalog(ARCHIVE, BACKUPS), "unknown", 50)
    assert text.startswith(
        "this may be missing writes from timeline c1 (stored up to revision 40"
    )
    assert text.endswith(LATEST)
    assert left_out(catalog([], [base(1, 1)]), "unknown", 50) == []


@pytest.mark.parametrize(
    ("backup", "words"),
    [
        (
            base(50, 1, cluster_id="c2", members=at(THERE)),
            "is newer, but is from a different cluster",
        ),
        (base(50, 1, purpose="rescue"), f"has later writes than {NEW.name}"),
        (
            base(35, 1, stored_revision=40),
            "is newer, but was taken after the cluster lost writes",
        ),
        (base(50, -1), "is dated in the future; check the clocks"),
    ],
)
def test_warning_explains_why_a_newer_backup_is_skipped(backup, words):
    others = [
        base(50, 1, cluster="test"),
        base(30, 2, purpose="rescue", cluster_id="c3"),
    ]
    (text,) = skipped_backup_warnings(
        catalog(ARCHIVE, [backup, *others, *BACKUPS]), NEW
    )
    assert text.startswith(f"{backup.name} {words}")


@pytest.mark.parametrize(
    ("hours", "command"),
    [(5.1, "prod-20261122T145400Z-r45-rescue"), (6.1, "latest --timeline=c1")],
)
def test_undo_uses_the_rescue_backup_or_else_the_old_timeline(hours, command):
    rescue = base(45, hours, purpose="rescue")
    store = catalog(ARCHIVE, [*BACKUPS, rescue, FIRST], [RESTORE])
    # The set-aside data of an earlier restore is of no use.
    hint = undo_hint(store, "c2", set_aside=[("older", "c0")])
    assert hint.endswith(f": `inv restore {command}`")
    assert re.search(r"its writes after revision \d+ .* may be missing", hint)
    assert undo_hint(store, ID) == ""


@pytest.mark.parametrize("rescues", [[], [base(45, 5.1, purpose="rescue")]])
def test_undo_prefers_the_data_that_was_set_aside(rescues):
    store = catalog(ARCHIVE, [*BACKUPS, *rescues, FIRST], [RESTORE])
    hint = undo_hint(store, "c2", set_aside=[("older", "c0"), ("last", ID)])
    assert hint.endswith(": `inv restore --from-set-aside=last`")
    assert "missing" not in hint


@pytest.mark.parametrize(
    ("recipients", "keys", "set_aside", "command"),
    [
        ((), (), [("last", ID)], "-r45-rescue`"),
        (("age1a", "age1b"), ("age1b",), [("last", ID)], "-r45-rescue`"),
        (("age1a",), (), [("last", ID)], "--from-set-aside=last`"),
        (("age1a",), (), [], "-r45-rescue`"),
    ],
)
def test_undo_prefers_a_complete_rescue_backup_that_can_be_decrypted(
    recipients, keys, set_aside, command
):
    rescue = base(45, 5.1, purpose="rescue", complete=True, recipients=recipients)
    store = catalog(ARCHIVE, [*BACKUPS, rescue, FIRST], [RESTORE])
    hint = undo_hint(store, "c2", set_aside=set_aside, age_keys=keys)
    assert hint.endswith(command)
    assert "missing" not in hint


@pytest.mark.parametrize(
    ("set_aside", "has_rescue", "command"),
    [
        ([("1", ID), ("2", "c2")], True, "`inv restore --from-set-aside=2`"),
        ([("1", ID), ("2", "c2")], False, "`inv restore --from-set-aside=2`"),
        (
            [("1", ID), ("2", "c2"), ("2", "c0")],
            True,
            "`inv restore --from-set-aside=2`",
        ),
        ([("1", ID)], True, "-r90-rescue`"),
    ],
)
def test_undo_is_not_misled_by_a_quick_previous_restore(set_aside, has_rescue, command):
    """That restore ended within a second of its own rescue backup."""
    first = base(45, 1.1, purpose="rescue")
    second = base(90, 1.01, purpose="rescue", cluster_id="c2")
    records = [
        record("c2", "restore", first.taken + HOUR / 3600, parent=ID),
        record("c3", "restore", ago(1), parent=ID),
    ]
    store = catalog([], [base(10, 9), first, *[second] * has_rescue], records)
    assert undo_hint(store, "c3", set_aside=set_aside).endswith(command)


def test_restore_under_a_slow_clock_reports_no_omitted_writes():
    fork = record("c2", "restore", ago(8), parent=ID, fork_revision=40)
    store = catalog(
        ARCHIVE, [*BACKUPS, base(MIN_BUMPED_REVISION, 8, cluster_id="c2")], [fork]
    )
    assert left_out(store, "c2", END) == []


def test_undo_can_use_a_rescue_backup_outside_the_store() -> None:
    restore = record("c2", "restore", NOW - HOUR, parent=ID)
    store = catalog([], [base(10, 5)], [restore])
    here = {"/my folder/a.db": base(20, 1.1, purpose="rescue")}
    assert undo_hint(store, "c2", here).endswith("`inv restore '/my folder/a.db'`")
