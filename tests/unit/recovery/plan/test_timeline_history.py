"""Which timeline is chosen, in stores with and without timeline records."""

from datetime import timedelta

import pytest

from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.recovery.plan.planner import PlanRefused, plan
from etcdops.recovery.snapshots.snapshot_ref import Latest
from tests.support.builders.wal_archives import (
    HERE,
    HOUR,
    THERE,
    at,
    base,
    catalog,
    file,
    record,
)
from tests.support.recordings.snapshots import NOW

SECOND = timedelta(seconds=1)
PLACES = {"": HERE, "there": THERE, "v6": "2001:db8::1", "new": "203.0.113.1"}
REVISIONS = {"data": 36, "empty": 1, "restored": MIN_BUMPED_REVISION, "rescue": 40}


def store(events: str, place: str = "", id_: str = ""):
    """Return a catalog built from ``events``, one per word and one hour apart.

    For example, 'a:data@there' is a backup of timeline a at other addresses, and
    'b:restore<a' records that b was restored from a.
    """
    backups = []
    records = []
    for age, word in enumerate(reversed(events.split()), 1):
        word, _, where = word.partition("@")
        word, _, parent = word.partition("<")
        timeline, what = word.split(":")
        address = PLACES[where]
        if what in REVISIONS:
            known = {"cluster_id": timeline, "members": at(address)}
            known["purpose"] = "rescue" if what == "rescue" else "backup"
            backups.append(base(5, age, revision=REVISIONS[what], **known))
        else:
            known = {"parent": parent, "addresses": (address,), "fork_revision": 40}
            records.append(record(timeline, what, NOW - age * HOUR, **known))
    return catalog([], backups, records, address=PLACES[place], ids=[id_])


# Each case has the events, the members' current location, and the chosen timelines.
# "old:" marks a store without timeline records.
CASES = {
    "nothing": ("", "", ""),
    "a first deploy": ("a:deploy a:data", "", "a"),
    "redeployed before any backup": ("a:deploy b:deploy b:data", "", "b"),
    "redeployed before any write": ("a:deploy a:empty b:deploy", "", "b"),
    "an empty cluster": ("a:data b:deploy b:data", "", "a"),
    "redeployed at other addresses": ("a:data b:deploy@new b:data@new", "new", "a"),
    "an empty cluster is chosen": ("a:data b:deploy b:empty b:backup", "", "b"),
    "a restore": ("a:data b:restore<a b:restored", "", "b"),
    "old hosts come back": ("a:data b:recover<a b:restored a:data", "", "b"),
    "old hosts are chosen": ("a:data b:recover<a b:restored a:data a:backup", "", "a"),
    "restored elsewhere": ("a:data b:restore<a@there b:restored@there", "", "b"),
    "a rehearsal": ("a:data b:restore<a@there b:restored@there a:data", "", "a b"),
    "a real restore after a rehearsal": (
        "a:data b:restore<a@there b:restored@there a:data c:restore<a",
        "",
        "c",
    ),
    "restored by an earlier release": ("a:data a:backup b:restored", "", "b"),
    "deployed by an earlier release": ("a:data a:backup b:data", "", "a"),
    "a record cannot be read": ("a:data b:unreadable b:data", "", "a b"),
    "a later record is readable": ("a:data b:unreadable b:data b:backup", "", "b"),
    "old: restored twice": ("a:data b:restored c:restored", "", "c"),
    "old: by etcd 3.4": ("a:data a:rescue b:data", "", "b"),
    "old: long after a rescue": ("a:rescue a:data b:data", "", "a b"),
    "old: a restore that was rolled back": ("a:data b:rescue", "", "a"),
    "old: an empty cluster": ("a:data b:empty", "", "a"),
    "old: an empty one elsewhere": ("a:data b:empty@new", "new", "a"),
    "old: a new one with some writes": ("a:data b:data", "", "a b"),
    "old: new cluster at new addresses": ("a:data b:data@new", "new", "a b"),
    "old: the first cluster continues": ("a:data b:data@new a:data", "new", "b"),
    "old: the first cluster was empty": ("a:empty b:data@new", "new", "b"),
    "old: the new cluster is chosen": ("a:data b:data@new b:backup@new", "new", "b"),
    "old: restored at new addresses": ("a:data b:data@new c:restored@new", "new", "c"),
    "old: undone, or old hosts came back": ("a:data b:restored a:data", "", "a b"),
    "old: restored again": ("a:data b:restored a:data c:restored", "", "c"),
    "old: it has moved": ("a:data a:data@there b:restored@there", "", "b"),
    "two without writes": ("a:empty b:empty@there", "", "a"),
    "another cluster of this name": ("a:data b:data@there", "", "a"),
    "same name, with an IPv6 address": ("a:data@v6 b:data@there", "v6", "a"),
    "new hosts, and one cluster": ("a:data b:restored", "new", "b"),
    "new hosts, and two": ("a:data b:data@there", "new", "a b"),
}


@pytest.mark.parametrize(("events", "place", "chosen"), CASES.values(), ids=CASES)
def test_chosen_timeline_follows_from_the_stored_events(events, place, chosen):
    assert sorted(store(events, place).history.chosen) == chosen.split()


def test_only_an_address_or_an_id_proves_that_backups_are_ours():
    assert store("a:empty").history.is_ours
    assert store("a:data").history.is_ours
    assert store("a:data", "new", "a").history.is_ours
    assert not store("a:data", "new", "b").history.is_ours
    assert not store("a:data b:deploy@new", "new", "b").history.is_ours


def test_ambiguous_timelines_are_both_named_and_both_accepted():
    doubtful = store("a:data b:restored a:data")
    with pytest.raises(
        PlanRefused, match=r"you mean: a \(stored up to revision 36"
    ) as why:
        plan(doubtful, Latest())
    assert why.value.hint == (
        "choose one: `inv restore latest --timeline=a`; or"
        " `inv restore latest --timeline=b`"
    )
    plans = [plan(doubtful, target) for target in why.value.alternatives]
    assert [one.end.revision for one in plans] == [36, MIN_BUMPED_REVISION]
    assert [doubtful.history.accepts(id_) for id_ in "abc"] == [True, True, False]


def test_a_timeline_without_a_backup_has_the_data_of_its_fork():
    latest = plan(store("a:data a:rescue b:recover<a"), Latest())
    assert (latest.base.purpose, latest.replays) == ("rescue", False)


def test_a_timeline_may_be_chosen_although_its_only_backup_is_lost():
    chosen = record("c1", "backup", NOW - 2 * HOUR)
    assert catalog([file(1, 5, 1)], [], [chosen]).history.chosen == ["c1"]


def test_etcd_3_4_restore_is_recognized_without_its_first_backups():
    old = [base(5, 99), base(9, 98, purpose="rescue")]
    token = f"prod-{NOW - 98.01 * HOUR:%Y%m%dT%H%M%SZ}-0a1b"
    restored = base(20, 1, cluster_id="c2", token=token)
    assert catalog([], [*old, restored]).history.chosen == ["c2"]


@pytest.mark.parametrize(("seconds", "chosen"), [(2, ["c2"]), (3, ["c1", "c2"])])
def test_the_last_segment_before_a_restore_may_be_dated_a_little_late(seconds, chosen):
    backups = [base(5, 9), base(MIN_BUMPED_REVISION, seconds / 3600, cluster_id="c2")]
    assert catalog([file(6, 7, 0)], backups).history.chosen == chosen


def test_record_name_contains_cluster_time_and_id():
    assert record("a", "deploy", NOW).name == "prod-20261122T200000Z-a.json"


@pytest.mark.parametrize("records", [[], [record("c1", "restore", NOW - 9 * HOUR)]])
@pytest.mark.parametrize(
    ("backup", "is_accepted"),
    [(base(2, 5), False), (base(1, 5), True), (base(2, 0), True)],
)
def test_deploy_does_not_replace_writes_with_a_damaged_manifest(
    records, backup, is_accepted
):
    records = [*records, record("c2", "deploy", NOW)]
    history = catalog([], [], records, unreadable=[f"{backup.document}: bad"]).history
    assert history.accepts("c2") == is_accepted
    assert history.has_data == (backup.revision > 1)


def test_damaged_manifest_does_not_block_backups_without_records():
    unreadable = [f"{base(2, 5).document}: bad"]
    for backups in ([], [base(1, 1)]):
        assert catalog([], backups, unreadable=unreadable).history.accepts("c1")


def test_going_back_to_a_timeline_keeps_its_first_period():
    periods = store("a:data b:restore<a b:restored a:backup").periods
    assert [period.timeline.id for period in periods] == ["a", "b", "a"]


def test_records_from_the_same_second_ignore_the_listing_order():
    records = [record(id_, "restore", NOW) for id_ in "ab"]
    for listed in (records, records[::-1]):
        assert catalog(records=listed).history.chosen == ["b"]


def test_new_hosts_see_the_history_of_each_cluster_that_may_be_theirs():
    history = store("a:data b:backup@there", "new").history
    assert [one.cluster_id for one in history.switches] == ["a", "b"]
    assert not history.accepts("c")


def test_a_single_write_is_data():
    assert not catalog([], [base(2, 1)]).history.accepts("c2")


def test_simultaneous_backups_at_other_addresses_are_another_cluster():
    backups = [base(5, 1), base(5, 1, cluster_id="c2", members=at(THERE))]
    assert catalog([], backups).history.chosen == ["c1"]


@pytest.mark.parametrize(
    ("cause", "takes_over", "margin"),
    [("restore", False, 2), ("restore", True, 120), ("recover", False, 120)],
)
def test_timeline_does_not_replace_one_that_is_still_archiving(
    cause, takes_over, margin
):
    """It does not matter which of the two timelines stored the last file."""
    backups = [base(5, 9), base(MIN_BUMPED_REVISION, -1, cluster_id="c2")]
    for seconds, chosen in ((margin, ["c2"]), (margin + 1, ["c1", "c2"])):
        new = record("c2", cause, NOW - seconds * SECOND, takes_over=takes_over)
        files = [file(6, 6, 8), file(7, 7, 0)]
        assert catalog(files, backups, [new]).history.chosen == chosen


@pytest.mark.parametrize(
    ("accepted", "address", "chosen"),
    [(True, HERE, ["c1", "c2"]), (False, THERE, ["c2"])],
)
def test_backup_accepted_after_a_replacement_causes_ambiguity(
    accepted, address, chosen
):
    new = record("c2", "restore", NOW - 2 * HOUR, parent="c1", addresses=(address,))
    backups = [base(5, 9), base(7, 1, accepted=accepted)]
    assert catalog([], backups, [new]).history.chosen == chosen


def test_a_deploy_that_has_replaced_nothing_stays_chosen():
    records = [record("c2", "deploy", NOW - 2 * HOUR, chosen=True)]
    assert catalog([file(6, 7, 0)], [base(5, 9)], records).history.chosen == ["c2"]


@pytest.mark.parametrize(
    ("later", "chosen"),
    [
        (file(7, 6, 0), ["c2"]),
        (file(7, 7, 1 - 2 / 3600), ["c2"]),
        (file(7, 7, 0.5), ["c1", "c2"]),
        (file(7, 6, -2 / 3600), ["c2"]),
        (file(7, 6, -1), ["c1", "c2"]),
    ],
)
def test_a_file_that_the_restore_has_seen_may_be_dated_after_it(later, chosen):
    """The old hosts' clocks were an hour ahead, and the store was at revision 6."""
    new = record("c2", "restore", NOW - HOUR, replaced_revision=6)
    new = new.model_copy(update={"order": NOW})
    assert catalog([later], [base(5, 9)], [new]).history.chosen == chosen
