"""Example plans, and the wording of each refusal."""

from dataclasses import replace

import pytest

from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.recovery.plan.coverage import NO_DAMAGE, Coverage
from etcdops.recovery.plan.planner import (
    MISSING_STORE_HINT,
    OTHER_BACKUPS_HINT,
    Plan,
    PlanRefused,
    backup_after,
    chosen_timeline,
    describe_timeline,
    plan,
    plan_or_none,
)
from etcdops.recovery.plan.recovery_target import (
    END,
    AtPoint,
    AtRevision,
    AtTime,
    ChangesSince,
    RecoveryPoint,
)
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.manifest import CLOCK_SKEW
from etcdops.remote.runs.time_args import show
from tests.support.builders.wal_archives import ID, base, catalog, file, record
from tests.unit.recovery.plan.situations import (
    ARCHIVE,
    BACKUPS,
    NEW,
    OLD,
    TO_20,
    TO_30,
    TO_40,
    ago,
    damaged,
    gap_after,
    on_hosts,
    running_at,
    wal_from,
)

IF_LOST = (
    "if that cluster is lost and these hosts replace it: `etcdops init --from=STORE`"
)
SAFE_AGAIN = "while the cluster runs, protect it with a new backup: `inv backup`"


def refusal(store, target, damage=NO_DAMAGE) -> PlanRefused:
    with pytest.raises(PlanRefused) as caught:
        plan(store, target, damage)
    for alternative in caught.value.alternatives:
        plan(store, alternative, damage)
    return caught.value


def words(why: PlanRefused) -> tuple[str, str, str]:
    return why.kind, why.message, why.hint


class TestLatest:
    def test_replays_the_archive_from_the_newest_backup(self):
        store = catalog(ARCHIVE, BACKUPS)
        end = RecoveryPoint(40, ago(6), 40, is_end=True)
        assert plan(store, Latest()) == Plan(store.timeline(ID), end, NEW, [TO_40])

    def test_older_backup_is_used_if_the_newest_is_damaged(self):
        made = plan(catalog(ARCHIVE, BACKUPS), Latest(), damaged(NEW))
        assert (made.base, made.segments, made.end.revision) == (OLD, [*ARCHIVE], 40)

    @pytest.mark.parametrize("newest", [base(50, 1), base(None, 1, revision=50)])
    def test_a_backup_after_the_archive_is_used_as_it_is(self, newest):
        store = catalog(ARCHIVE, [OLD, newest])
        made = plan(store, Latest())
        assert (made.base, made.replays, made.end.time) == (newest, False, ago(1))
        assert "omits 10 later" in refusal(store, Latest(), damaged(newest)).message

    def test_older_backup_with_the_same_keys_is_sufficient(self):
        newest = base(32, 1, revision=30)
        assert plan(catalog([], [NEW, newest]), Latest(), damaged(newest)).base == NEW

    def test_gap_in_the_archive_is_refused(self):
        why = refusal(catalog([TO_20, TO_40], [OLD]), Latest())
        assert words(why) == (
            "stored-log-broken",
            f"the store reaches only revision 20 ({show(ago(8))}), which omits 20"
            " later writes to keys: a segment of the WAL archive is missing",
            f"{SAFE_AGAIN}; to restore what is available: `inv restore --revision=20`",
        )
        assert why.alternatives == [AtRevision(20)]

    def test_damaged_entries_that_change_no_key_are_refused(self):
        users = replace(TO_40, end=replace(TO_40.end, revision=30))
        why = refusal(catalog([users], [NEW]), Latest(), damaged(users))
        assert why.alternatives == [AtRevision(30)]

    def test_damaged_empty_segment_is_skipped(self):
        quiet = file(41, 40, 1)
        made = plan(catalog([TO_40, quiet], [NEW]), Latest(), damaged(quiet))
        assert made.end.time == ago(6)

    def test_refused_if_all_backups_are_damaged(self):
        why = refusal(catalog(ARCHIVE, BACKUPS), Latest(), damaged(OLD, NEW))
        hint = f"{SAFE_AGAIN}; {OTHER_BACKUPS_HINT}"
        assert words(why) == ("stored-log-broken", "damage 1; damage 2", hint)

    def test_name_of_an_unreadable_manifest_reveals_missing_writes(self):
        def store(backup):
            unreadable = ["a record: is bad", f"{backup.document}: is bad"]
            return catalog(ARCHIVE, BACKUPS, unreadable=unreadable)

        assert "omits 1 later write " in refusal(store(base(41, 7)), Latest()).message
        assert plan(store(base(40, 6)), Latest()).end.revision == 40
        # These backups may belong to another timeline.
        assert plan(store(base(41, 8)), Latest()).end.revision == 40
        assert plan(store(base(41, 7)), Latest(ID)).end.revision == 40

    def test_dates_may_contradict_revisions_only_within_the_clock_skew(self):
        close = base(20, 0, taken=NEW.taken + CLOCK_SKEW)
        assert plan(catalog([], [NEW, close]), Latest()).base == NEW
        late = base(20, 6)
        assert words(refusal(catalog([], [NEW, late]), Latest())) == (
            "latest-unknown",
            f"cannot determine the latest backup: {late.name} is dated later than"
            f" {NEW.name} but has a lower revision, so either a clock was wrong or"
            " the cluster reverted to older data",
            "the furthest restorable point is: `inv restore --revision=30`; or"
            " specify a backup by name instead of latest: `inv snapshot.list`",
        )
        why = refusal(catalog([TO_40], [NEW, base(20, 6.5)]), Latest())
        assert why.alternatives == [AtRevision(40)]
        assert NEW.name in refusal(catalog([], [OLD, NEW, late]), Latest()).message

    @pytest.mark.parametrize("hours", [-1, 1, 6.5])
    @pytest.mark.parametrize(("files", "stored"), [(ARCHIVE, None), ([TO_40], 19)])
    def test_wal_or_stored_revision_determines_the_backup_order(
        self, hours, files, stored
    ):
        ahead = base(20, hours, stored_revision=stored)
        made = plan(catalog(files, [NEW, ahead]), Latest())
        assert (made.base, made.end.revision) == (NEW, 40)

    def test_a_backup_dated_after_the_end_is_the_last_choice(self):
        ahead = base(35, 1)
        assert plan(catalog([TO_40], [NEW, ahead]), Latest()).base == NEW
        assert plan(catalog([TO_40], [ahead]), Latest()).base == ahead
        assert plan(catalog([TO_40], [NEW, base(35, 6)]), Latest()).base.entry == 35

    def test_backup_dated_in_the_future_hides_no_user_changes(self):
        users = replace(TO_40, end=replace(TO_40.end, revision=30))
        made = plan(catalog([users], [base(30, 1)]), Latest())
        assert (made.replays, made.end.entry) == (True, 40)

    @pytest.mark.parametrize(
        ("backups", "more", "hint"),
        [
            (
                [],
                "",
                "to take one: `inv backup`; if the store should have backups,"
                " mount its disk",
            ),
            ([base(5, 1, purpose="rescue")], " on timeline c1", OTHER_BACKUPS_HINT),
            (
                [base(5, 1, cluster="test"), base(5, 1, cluster="dev")],
                ", only of dev, test",
                (
                    "to replace any data on these hosts with a copy of that cluster:"
                    " `inv restore latest --of-cluster=NAME`;"
                    f" {IF_LOST}"
                ),
            ),
            (
                [base(5, 1, cluster="dev")],
                ", only of dev",
                (
                    "to replace any data on these hosts with a copy of that cluster:"
                    " `inv restore latest --of-cluster=dev`;"
                    f" {IF_LOST}"
                ),
            ),
        ],
    )
    def test_refusal_without_a_backup_has_a_specific_hint(self, backups, more, hint):
        why = refusal(catalog([], backups), Latest())
        assert words(why) == (
            "no-backup",
            f"store has no backup of 'prod'{more}",
            hint,
        )


def forked(revision: int, *backups, entry: int = 0, **listed):
    """Return a store in which c2 forked from c1 at ``revision`` five hours ago."""
    fork = record(
        "c2", "restore", ago(5), parent=ID, fork_revision=revision, fork_entry=entry
    )
    return catalog(ARCHIVE, [*BACKUPS, *backups], [fork], **listed)


class TestAfterARestore:
    def test_latest_is_the_fork_until_the_first_backup(self):
        made = plan(forked(25), Latest())
        assert (made.base, made.end) == (OLD, RecoveryPoint(25, ago(5)))

    def test_unreachable_fork_is_refused_with_an_alternative(self):
        why = refusal(forked(45, base(None, 5.5, revision=42)), Latest())
        assert "omits 3 later writes" in why.message
        assert why.alternatives == [AtRevision(42, timeline=ID)]
        assert refusal(forked(5), Latest()).alternatives == ()

    def test_rescue_backup_is_not_used_as_the_base_of_the_fork(self):
        assert (
            plan(
                forked(30, base(35, 5.5, revision=30, purpose="rescue")), Latest()
            ).base
            == NEW
        )

    @pytest.mark.parametrize("is_replaced_data", [True, False])
    def test_rebuilt_rescue_backup_is_the_fork_unless_it_was_replaced(
        self, is_replaced_data
    ):
        rescue = base(
            None, 5.5, revision=30, purpose="rescue", complete=is_replaced_data
        )
        made = plan(forked(30, rescue), Latest())
        assert made.base == (NEW if is_replaced_data else rescue)

    def test_a_backup_at_the_fork_needs_no_replay(self):
        store = forked(30)
        end = RecoveryPoint(30, ago(5))
        assert plan(store, Latest()) == Plan(
            store.timeline(ID), end, NEW, replays=False
        )
        assert plan(store, Latest(), damaged(NEW)).base == OLD

    def test_backup_at_the_fork_is_replayed_if_users_changed_later(self):
        assert not plan(forked(30, entry=NEW.entry), Latest()).replays
        made = plan(forked(30, entry=NEW.entry + 1), Latest())
        assert (made.base, made.replays, made.end.entry) == (NEW, True, NEW.entry + 1)

    def test_later_backup_of_returning_old_hosts_is_not_used(self):
        assert plan(forked(40, base(40, 1)), Latest()).base == NEW

    def test_the_fork_does_not_stand_in_for_a_damaged_backup(self):
        own = base(MIN_BUMPED_REVISION, 4, cluster_id="c2")
        assert plan(forked(25, own), Latest()).base == own
        why = refusal(forked(25, own), Latest(), damaged(own, TO_40))
        furthest = (
            "the furthest restorable point is:"
            " `inv restore --revision={} --timeline=c1`"
        )
        assert why.message == "damage 1; damage 2"
        assert why.hint == f"{SAFE_AGAIN}; {furthest.format(30)}; {OTHER_BACKUPS_HINT}"
        assert words(refusal(forked(25, unreadable=["bad"]), Latest())) == (
            "no-backup",
            "store has no backup of 'prod' that can be used: bad",
            f"replace that file with an intact copy; {furthest.format(40)};"
            f" {OTHER_BACKUPS_HINT}",
        )

    def test_a_time_is_on_the_timeline_that_was_chosen_then(self):
        store = forked(25, base(MIN_BUMPED_REVISION, 5, cluster_id="c2"))
        assert plan(store, AtTime(ago(6))).end.revision == 40
        assert plan(store, AtTime(ago(5))).end.revision == MIN_BUMPED_REVISION
        why = refusal(store, AtTime(ago(20)))
        assert why.alternatives == [AtRevision(10, timeline=ID)]

    def test_later_files_of_the_old_timeline_count_only_if_it_is_named(self):
        store = forked(25, base(50, 1), base(MIN_BUMPED_REVISION, 4, cluster_id="c2"))
        assert refusal(store, AtRevision(50)).kind == "log-does-not-reach"
        for target in (Latest(ID), AtRevision(50, timeline=ID)):
            assert plan(store, target).base == base(50, 1)

    def test_unknown_timeline_is_refused(self):
        assert words(refusal(forked(25), Latest("c3"))) == (
            "no-such-timeline",
            "prod has no timeline 'c3'",
            "its timelines: c1, c2",
        )
        assert refusal(catalog(), Latest("c3")).hint == "its timelines: none"


class TestRevisionsAndTimes:
    @pytest.mark.parametrize(
        ("revision", "first", "segments", "later"),
        [(10, OLD, ARCHIVE, OLD), (29, OLD, ARCHIVE, NEW), (40, NEW, [TO_40], None)],
    )
    def test_plan_uses_the_backups_before_and_after_the_revision(
        self, revision, first, segments, later
    ):
        store = catalog(ARCHIVE, BACKUPS)
        end = RecoveryPoint(revision)
        expected = Plan(store.timeline(ID), end, first, [*segments], later=later)
        assert plan(store, AtRevision(revision)) == expected

    def test_damaged_later_backup_is_not_required_for_comparison(self):
        made = plan(catalog(ARCHIVE, BACKUPS), AtRevision(25), damaged(NEW))
        assert (made.base, made.later) == (OLD, None)

    @pytest.mark.parametrize(("hours", "revision"), [(9, 10), (7.99, 20), (7.98, 30)])
    def test_window_includes_both_ends(self, hours, revision):
        store = catalog([TO_20, file(21, 30, 7.98)], [OLD])
        assert plan(store, AtTime(ago(hours))).end.revision == revision

    @pytest.mark.parametrize("files", [[], [TO_20]])
    def test_a_backup_may_have_writes_from_after_its_time(self, files):
        last = base(30, 7, times=[f"{ago(7.01).isoformat()} 28"], compact_revision=1)
        assert plan(catalog(files, [OLD, last]), AtTime(ago(7))).end.revision == 28

    @pytest.mark.parametrize("target", [AtRevision(1), AtTime(ago(7.01))])
    @pytest.mark.parametrize("compacted", [None, 1])
    def test_backup_history_provides_the_keys_without_a_wal(self, target, compacted):
        times = [f"{ago(7.02).isoformat()} 1"]
        backup = base(30, 7, compact_revision=compacted, times=times)
        made = plan(catalog([], [backup]), target)
        assert (made.timeline.id, made.end.revision, made.later) == (ID, 1, backup)
        assert made.no_wal.kind == "no-earlier-backup"

    def test_running_member_provides_the_keys_without_a_wal(self):
        store = on_hosts(catalog([], BACKUPS), running=running_at(50))
        made = plan(store, AtRevision(45))
        assert (made.later, made.no_wal.kind) == (None, "log-does-not-reach")

    def test_backup_from_before_a_rollback_is_not_used_for_comparison(self):
        timeline = Timeline(ID, BACKUPS, rolled_back=NEW.taken)
        assert backup_after(Coverage(timeline, NO_DAMAGE), 5) == NEW

    def test_the_wal_of_a_new_cluster_needs_no_backup(self):
        store = on_hosts(catalog([], BACKUPS), wals=wal_from(0))
        made = plan(store, AtRevision(5))
        assert (made.base, made.no_wal, made.later) == (None, None, OLD)
        why = refusal(store, AtRevision(5), gap_after(3, 10))
        assert (
            why.message
            == "no WAL covers the range from the beginning of the cluster to"
            " revision 5: a gap"
        )

    def test_revision_in_a_gap_is_refused(self):
        why = refusal(catalog(ARCHIVE, BACKUPS), AtRevision(25), damaged(TO_30, TO_40))
        assert words(why) == (
            "log-does-not-reach",
            f"no WAL covers the range from {OLD.name} to revision 25:"
            " damage 1; damage 2",
            f"{OTHER_BACKUPS_HINT}; the nearest restorable points in the store:"
            " --revision=20 and --revision=30",
        )

    def test_revision_before_all_backups_is_refused(self):
        assert words(refusal(catalog(ARCHIVE, BACKUPS), AtRevision(5))) == (
            "no-earlier-backup",
            "no usable backup predates revision 5, and no WAL goes back to the"
            " creation of the cluster: no host has that WAL",
            f"{OTHER_BACKUPS_HINT}; the nearest restorable points in the store:"
            " --revision=10",
        )

    def test_revision_after_all_backups_is_refused(self):
        why = refusal(catalog([], BACKUPS), AtRevision(31))
        assert (why.kind, why.alternatives) == (
            "revision-not-in-history",
            [AtRevision(30)],
        )

    def test_refusal_mentions_unresponsive_hosts(self):
        store = replace(catalog(), unresponsive=["a", "b"])
        maybe = "the WAL may be on a, b, which did not respond"
        assert words(refusal(store, AtRevision(5))) == (
            "no-later-backup",
            f"store has no backup of 'prod', and {maybe}",
            "`inv status`",
        )
        timeline = Timeline(ID)
        for target in (
            AtPoint(timeline, RecoveryPoint(5)),
            ChangesSince(timeline, 1, 5, 5),
        ):
            assert refusal(store, target).message.endswith(maybe)


def in_doubt(*files):
    """Return a store without records in which c2 ran alongside c1 for an hour."""
    other = [base(15, 8, cluster_id="c2"), base(25, 7, cluster_id="c2")]
    return catalog([*ARCHIVE, *files], [*BACKUPS, *other])


class TestInDoubt:
    def test_refusal_names_both_timelines(self):
        assert words(refusal(in_doubt(), AtRevision(25))) == (
            "timeline-unknown",
            "cannot determine which timeline you mean: c2 (stored up to revision 25"
            f" at {show(ago(7))}) or c1 (stored up to revision 40 at {show(ago(6))})",
            "choose one: `inv restore --revision=25 --timeline=c2`; or"
            " `inv restore --revision=25 --timeline=c1`",
        )

    @pytest.mark.parametrize("target", [AtRevision(40), AtTime(ago(9)), AtTime(ago(6))])
    def test_target_on_only_one_timeline_is_unambiguous(self, target):
        assert plan(in_doubt(), target).timeline.id == ID

    @pytest.mark.parametrize("target", [AtRevision(20), AtTime(ago(8))])
    def test_a_missing_file_does_not_choose_the_other_timeline(self, target):
        why = refusal(in_doubt(), target)
        assert why.alternatives == [replace(target, timeline=ID)]

    def test_only_working_commands_are_suggested(self):
        store = in_doubt()
        ways = refusal(store, Latest(), damaged(TO_40)).alternatives
        assert ways == [AtRevision(30, timeline=ID), Latest("c2")]
        assert (
            refusal(store, Latest(), damaged(*store.own_backups)).hint
            == OTHER_BACKUPS_HINT
        )

    def test_timeline_without_an_id_is_not_offered_as_an_alternative(self):
        store = catalog([], [base(5, 9, cluster_id=""), NEW])
        assert refusal(store, Latest()).alternatives == [Latest(ID)]

    def test_unchosen_cluster_is_used_only_if_specified(self):
        store = on_hosts(catalog([], BACKUPS), "c2", running=running_at(90))
        why = refusal(store, AtRevision(80))
        assert why.message.endswith(" or c2 (without a backup)")
        assert why.alternatives == [AtRevision(80, timeline="c2")]

    def test_a_timeline_is_described_by_its_last_write(self):
        timeline = Timeline(ID, [base(None, 1, revision=50)], ARCHIVE)
        assert (
            describe_timeline(timeline)
            == f"c1 (stored up to revision 50 at {show(ago(1))})"
        )


class TestOtherTargets:
    @pytest.mark.parametrize(
        ("after", "files", "first"),
        [(29, ARCHIVE, OLD), (30, ARCHIVE, NEW), (5, ARCHIVE, OLD), (15, [TO_40], NEW)],
    )
    def test_changes_are_read_from_as_early_as_needed_and_possible(
        self, after, files, first
    ):
        made = plan(
            catalog(), ChangesSince(Timeline(ID, BACKUPS, files), after, 35, 40)
        )
        assert (made.base, made.end) == (first, RecoveryPoint(40))

    @pytest.mark.parametrize(("files", "before"), [([TO_40], 30), ([], END)])
    def test_changes_are_not_read_from_a_backup_that_adds_none(self, files, before):
        target = ChangesSince(Timeline(ID, BACKUPS, files), 5, before, END)
        assert (
            "predates the end of the timeline, " in refusal(catalog(), target).message
        )

    @pytest.mark.parametrize(
        ("aside", "after", "rescue", "uses_rescue"),
        [
            ("aside-1", 32, {"compact_revision": 32}, True),
            ("aside-1", 32, {"compact_revision": 0}, True),
            ("aside-1", 45, {}, True),
            # No backup or WAL goes back further than the rescue's history.
            ("aside-1", 5, {"compact_revision": OLD.revision}, True),
            ("aside-1", 32, {"compact_revision": 33}, False),
            ("aside-1", 32, {"compact_revision": 0, "entry": None}, False),
            # The WAL of a cluster that is merely down also names the clients.
            ("", 32, {"compact_revision": 0}, False),
        ],
    )
    def test_changes_before_a_restore_are_read_from_its_rescue_backup(
        self, aside, after, rescue, uses_rescue
    ):
        rescue = base(40, 1, purpose="rescue").model_copy(update=rescue)
        wals = [(host, replace(wal, aside=aside)) for host, wal in wal_from(5)]
        timeline = Timeline(ID, [*BACKUPS, rescue], wals=wals)
        target = ChangesSince(timeline, after, END, END)
        made = plan(catalog(), target)
        assert made.base == (rescue if uses_rescue else NEW)
        assert made.end == RecoveryPoint(END)
        assert plan(catalog(), target, damaged(rescue)).base in BACKUPS

    @pytest.mark.parametrize(
        ("positions", "last"),
        [([(40, 41), (40, 42)], 1), ([(40, 41), (39, 42)], 0), ([(40, None)], None)],
        ids=["later entry", "higher revision", "no entry"],
    )
    def test_changes_of_a_replaced_timeline_are_read_from_its_furthest_backup(
        self, positions, last
    ):
        backups = [
            base(entry, 2 - index, revision=revision, compact_revision=0)
            for index, (revision, entry) in enumerate(positions)
        ]
        wals = [(host, replace(wal, aside="aside-1")) for host, wal in wal_from(0)]
        target = ChangesSince(Timeline(ID, backups, wals=wals), 5, END, END)
        assert plan(catalog(), target).base == (None if last is None else backups[last])

    @pytest.mark.parametrize(("compacted", "uses_rescue"), [(0, True), (1, False)])
    def test_all_changes_are_read_from_a_rescue_backup_only_if_it_is_uncompacted(
        self, compacted, uses_rescue
    ):
        rescue = base(40, 1, purpose="rescue", compact_revision=compacted)
        wals = [(host, replace(wal, aside="aside-1")) for host, wal in wal_from(0)]
        target = ChangesSince(Timeline(ID, [rescue], wals=wals), 0, END, END)
        assert plan(catalog(), target).base == (rescue if uses_rescue else None)


@pytest.mark.parametrize("target", [Latest(), AtRevision(35)])
def test_a_refusal_names_at_most_three_damaged_files(target):
    why = refusal(catalog(ARCHIVE, BACKUPS), target, damaged(NEW, *ARCHIVE))
    assert why.message.endswith(": damage 1; damage 2; damage 3")


def test_an_empty_store_has_a_timeline_without_an_id():
    assert chosen_timeline(catalog()) == Timeline("")


@pytest.mark.parametrize("target", [Latest(), AtRevision(5)])
def test_missing_directory_is_not_an_empty_store(target):
    store = replace(catalog(), listing=replace(catalog().listing, is_missing=True))
    message = "store: the directory does not exist"
    assert words(refusal(store, target)) == ("no-backup", message, MISSING_STORE_HINT)


def test_hint_suggests_no_flag_for_a_timeline_without_an_id():
    records = [record("c2", "restore", ago(5))]
    assert (
        refusal(catalog([], [base(5, 9, cluster_id="")], records), Latest()).hint
        == OTHER_BACKUPS_HINT
    )


def test_plan_or_none_returns_none_instead_of_refusing():
    store = catalog(ARCHIVE, BACKUPS)
    assert plan_or_none(store, Latest(), NO_DAMAGE) == plan(store, Latest())
    assert plan_or_none(store, Latest(), damaged(TO_40)) is None
