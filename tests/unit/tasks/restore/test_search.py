"""What a restore or recovery reads from the store and the hosts, and ends up with."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import (
    DamagedData,
    DiskFull,
    HostError,
    LockLost,
    OpsError,
    Refused,
    UsageError,
)
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.store.store import AccessDenied
from etcdops.tasks.restore import verdict
from etcdops.tasks.restore.candidates import ARCHIVE, WAL_ORIGIN, Trace
from etcdops.tasks.restore.choice import DataChoice
from etcdops.tasks.restore.member_copy import MemberCopy
from etcdops.tasks.restore.verdict import Overrides
from tests.support.builders.cluster_state import NAMES, status
from tests.unit.tasks.restore.fake_sources import Data, Sources, contents

RECENT = range(6, 13)
ALL = range(1, 13)
RIGHT = 12, set()


@pytest.fixture
def sources(tmp_path, monkeypatch) -> Sources:
    return Sources(tmp_path).install(monkeypatch)


def result(choice: DataChoice) -> tuple[int, set[int]]:
    assert not (choice.rivals or choice.omitted)
    return contents(choice.chosen.snapshot)


def refusal(search, keep_hint=None) -> Refused:
    with pytest.raises(Refused) as caught:
        verdict.settle(search, search.choose(), Overrides(), keep_hint)
    return caught.value


def test_survivor_is_continued_with_the_wal_of_a_damaged_member(sources) -> None:
    sources.hosts = {"etcd02": Data(0, RECENT), "etcd03": Data(7, range(6, 9))}
    search = sources.search("etcd02")
    search.add_saved(sources.saved("etcd03"))
    choice = search.choose()
    assert result(choice) == RIGHT
    assert choice.chosen.source == "the database of etcd03 with the WAL"
    assert (choice.chosen.origin, choice.is_verified) == ("etcd03", False)
    assert sources.replays == 1


@pytest.mark.parametrize(("entry", "is_enough"), [(4, False), (5, True), (11, True)])
def test_backup_is_continued_only_by_a_wal_without_a_gap(sources, entry, is_enough):
    sources.hosts = {"etcd02": Data(0, RECENT)}
    name = sources.backup("etcd01", entry)
    choice = sources.search("etcd02").choose()
    assert contents(choice.chosen.snapshot) == (12 if is_enough else entry, set())
    assert [loss.origin for loss in choice.losses] == ["etcd02"] * (not is_enough)
    assert choice.chosen.source.startswith(name) and sources.replays == is_enough


def test_archive_closes_the_gap_before_the_wal(sources) -> None:
    sources.hosts = {"etcd02": Data(0, RECENT)}
    sources.backup("etcd01", 4)
    sources.archive = range(5, 6)
    assert result(sources.search("etcd02").choose()) == RIGHT


@pytest.mark.parametrize(
    ("first", "error", "blocks"),
    [(10, None, False), (9, DamagedData("x"), False), (9, DiskFull("x"), True)],
    ids=["gap", "damaged", "no space for a replay"],
)
def test_unused_archive_blocks_only_if_it_may_be_usable(sources, first, error, blocks):
    sources.hosts = {"etcd02": Data(8, range(6, 9))}
    sources.archive = range(first, 13)
    sources.replay_error = error
    choice = sources.search("etcd02").choose()
    (trace,) = choice.omitted
    assert trace.source == trace.origin == ARCHIVE
    assert bool(choice.losses) == blocks
    assert bool(sources.warnings) == bool(error)


@pytest.mark.parametrize("is_running", [True, False])
def test_archive_blocks_an_older_member_that_is_wanted(sources, is_running) -> None:
    sources.hosts = {"etcd02": Data(8, range(6, 9))}
    sources.archive = range(9, 13)
    search = sources.search()
    if is_running:
        search.wanted = search.read_running("etcd02")
    else:
        search.wanted = sources.saved("etcd02")
        search.add_saved(search.wanted)
    error = refusal(search, lambda trace: f"keep {trace.origin}")
    assert error.kind == "newer-writes" and error.hint.startswith(f"keep {ARCHIVE};")


def test_archive_is_compared_by_its_last_entry_as_well_as_its_revision(sources) -> None:
    sources.hosts = {"etcd02": Data(12, RECENT)}
    sources.archive = range(12, 13)
    assert result(sources.search("etcd02").choose()) == RIGHT
    search = sources.search("etcd02")
    search.executor.archive_of = lambda _: Mock(
        entries_from=lambda first: [SimpleNamespace(term=2, index=first + 1)]
    )
    assert [trace.origin for trace in search.choose().omitted] == [ARCHIVE]


def test_replay_keeps_the_doubts_of_its_database_and_adds_its_own(sources) -> None:
    sources.hosts = {
        "etcd02": Data(0, RECENT),
        "etcd03": Data(7, range(6, 9), doubts=("a lost page",)),
    }
    sources.trouble = "a WAL is torn"
    choice = sources.search("etcd02", "etcd03").choose()
    assert result(choice) == RIGHT
    first, second = verdict.doubts(choice)
    assert "a lost page" in first and "a WAL is torn" in second
    assert choice.chosen.seems_damaged


@pytest.mark.parametrize(("end", "is_verified"), [(7, True), (6, False)])
def test_backup_confirms_a_replay_if_it_covers_the_database(sources, end, is_verified):
    sources.hosts = {"etcd02": Data(0, range(8, 13)), "etcd03": Data(7, range(0))}
    search = sources.search("etcd02", "etcd03")
    sources.backup("etcd01", end, purpose="rescue", entry=None)
    choice = search.choose()
    assert (choice.chosen.revision, choice.is_verified) == (12, is_verified)
    assert not [*verdict.doubts(choice)]


@pytest.mark.parametrize("wrong", NAMES)
def test_wrong_database_is_outvoted(sources, wrong: str) -> None:
    sources.hosts = {name: Data(12, RECENT, [3] * (name == wrong)) for name in NAMES}
    assert result(sources.search(*NAMES).choose()) == RIGHT


def test_sign_of_damage_decides_between_two_replays(sources) -> None:
    sources.hosts = {
        "etcd01": Data(0, RECENT),
        "etcd02": Data(8, range(6, 9), [3], ("a lost page",)),
        "etcd03": Data(7, range(6, 9)),
    }
    assert result(sources.search(*NAMES).choose()) == RIGHT


def test_complete_wal_needs_no_database_or_witness(sources) -> None:
    sources.hosts = {"etcd02": Data(12, ALL, [3])}
    search = sources.search("etcd02")
    choice = search.choose()
    assert result(choice) == RIGHT
    assert (choice.chosen.origin, choice.is_verified) == (WAL_ORIGIN, True)


def test_second_choice_repeats_no_replay(sources) -> None:
    sources.hosts = {"etcd02": Data(0, ALL)}
    sources.replay_error = DiskFull("no space")
    search = sources.search("etcd02")
    assert not (search.choose().chosen or search.choose().chosen)
    assert sources.replays == 1


def restored(sources: Sources, first_revision: int = 5) -> None:
    """Let the timeline start at entry 5, from a restore of a backup at revision 3."""
    sources.hosts = {"etcd02": Data(0, ALL)}
    sources.fork = SimpleNamespace(parent="c0", first_revision=first_revision)
    sources.parent = sources.snapshot(3, cluster_id="c0", entry=900)
    sources.restored_entry = 5


@pytest.mark.parametrize("first_revision", [3, 5])
@pytest.mark.parametrize("aside", ["", "ID"])
def test_wal_is_replayed_onto_the_data_of_the_last_restore(
    sources, first_revision, aside
) -> None:
    restored(sources, first_revision)
    sources.aside = aside
    chosen = sources.search("etcd02").choose().chosen
    assert (chosen.revision, chosen.copied_revision) == (12, first_revision)
    assert (chosen.origin, chosen.member) == (WAL_ORIGIN, "c0")
    assert count_keys(chosen.snapshot.path) == len([2, 3, *range(6, 13)])


@pytest.mark.parametrize(
    "obstacle", ["edited data", "later WAL", "no entry", "a backup", "other set-aside"]
)
def test_data_of_the_last_restore_is_otherwise_not_used(sources, obstacle) -> None:
    restored(sources, 0 if obstacle == "edited data" else 5)
    if obstacle == "later WAL":
        sources.hosts["etcd02"].wal = RECENT
    if obstacle == "no entry":
        sources.restored_entry = 0
    if obstacle == "a backup":
        sources.backup("etcd01", 7, error=DamagedData("bad checksum"))
    sources.aside = "ID" if obstacle == "other set-aside" else ""
    search = sources.search(*[] if sources.aside else ["etcd02"])
    assert not search.choose().chosen and not search.obstacle
    is_tried = obstacle in ("no entry", "other set-aside")
    assert ("the last restore" in sources.warnings) == is_tried


def test_damaged_backup_gives_way_to_an_older_one_and_does_not_block(sources) -> None:
    sources.hosts = {"etcd02": Data(0, range(6, 9))}
    sources.backup("etcd01", 6)
    damaged = sources.backup("etcd01", 12, error=DamagedData("bad checksum"))
    search = sources.search("etcd02")
    choice = search.choose()
    assert choice.chosen.revision == 8 and not choice.losses
    (reason,) = verdict.unused_data(search, choice)
    assert reason.message.startswith(damaged) and not reason.hint
    assert "it is damaged" in reason.message


@pytest.mark.parametrize("error", [AccessDenied, HostError, DiskFull])
def test_newer_backup_that_cannot_be_fetched_blocks(sources, error) -> None:
    sources.hosts = {"etcd02": Data(8, range(6, 9))}
    name = sources.backup("etcd01", 12, error=error("no", hint="some advice"))
    refused = refusal(sources.search("etcd02"))
    assert name in refused.message and "some advice" in refused.hint


def test_damage_in_one_backup_does_not_excuse_another(sources) -> None:
    sources.hosts = {"etcd02": Data(8, range(6, 9))}
    down = sources.backup("etcd01", 12, error=HostError("down"))
    sources.backup("etcd03", 11, error=DamagedData("bad checksum"))
    search = sources.search("etcd02")
    assert [loss.origin for loss in search.choose().losses] == [down]
    assert search.obstacle.message == "down"


def test_lost_lock_ends_the_search(sources) -> None:
    sources.hosts = {"etcd02": Data(12, ALL)}
    sources.replay_error = LockLost("another run")
    with pytest.raises(LockLost):
        sources.search("etcd02").choose()


def test_only_the_newest_backups_of_this_timeline_are_compared(sources) -> None:
    sources.hosts = {"etcd01": Data(12, range(12, 13), [2])}
    sources.backup("etcd01", 10, [4], cluster_id="c0")
    names = [
        sources.backup("etcd01", 9, [3]),
        sources.backup("etcd02", 7, [4]),
        sources.backup("etcd01", 6, [5], purpose="rescue"),
    ]
    sources.backup("etcd01", 8)
    sources.backup("etcd03", 5)
    sources.search("etcd01").choose()
    assert sorted(sources.read) == sorted(["etcd01", *names])


@pytest.mark.parametrize("member", ["etcd02", "etcd03"])
def test_rescue_of_a_stopped_member_counts_only_without_the_original(sources, member):
    sources.hosts = {"etcd02": Data(8, range(6, 9)), "etcd01": Data(0, range(11, 13))}
    name = sources.backup(member, 10, purpose="rescue", entry=None)
    search = sources.search("etcd01")
    search.add_saved(sources.saved("etcd02"))
    choice = search.choose()
    assert choice.chosen.origin == ("etcd02" if member == "etcd02" else name)
    # Its last entries may be uncommitted, so no replay starts from it.
    assert choice.chosen.revision < 12 and choice.losses


@pytest.mark.parametrize("known", [{"purpose": "rescue"}, {"entry": None}])
def test_other_backups_of_a_survivor_count(sources, known) -> None:
    sources.hosts = {"etcd02": Data(8, range(6, 9))}
    sources.backup("etcd02", 12, **known)
    search = sources.search()
    search.add_saved(sources.saved("etcd02"))
    assert result(search.choose()) == RIGHT


def test_rescue_on_this_machine_counts_next_to_the_store(sources) -> None:
    sources.backup("etcd03", 12)
    path = str(sources.work / "rescue.db")
    sources.files[path] = sources.snapshot(12, purpose="rescue")
    sources.local[path] = sources.files[path].manifest
    choice = sources.search().choose()
    assert result(choice) == RIGHT and choice.is_verified
    sources.backups.repository.local_rescues = Mock(side_effect=OpsError("unreadable"))
    choice = sources.search().choose()
    assert result(choice) == RIGHT and not choice.is_verified


def test_isolated_search_ignores_the_store(sources) -> None:
    sources.hosts = {"etcd02": Data(8, range(1, 9), [3])}
    sources.backup("etcd01", 12)
    sources.archive = range(9, 13)
    sources.backups.repository.local_rescues = Mock(side_effect=AssertionError)
    assert result(sources.search("etcd02", is_isolated=True).choose()) == (8, {3})


def test_data_of_another_cluster_is_named_but_not_used(sources) -> None:
    sources.hosts = {
        "etcd01": Data(20, range(6, 21), cluster_id="c0"),
        "etcd02": Data(12, RECENT, cluster_id=""),
    }
    search = sources.search("etcd01", "etcd02")
    choice = search.choose()
    assert result(choice) == RIGHT
    (reason,) = verdict.unused_data(search, choice)
    assert "etcd01" in reason.message


@pytest.mark.parametrize("trusted", ["etcd01", "etcd02", "old backup"])
def test_trusted_copy_settles_a_dispute(sources, trusted: str) -> None:
    sources.hosts = {"etcd01": Data(12, RECENT, [3]), "etcd02": Data(12, RECENT, [4])}
    old = sources.backup("etcd03", 5)
    sources.backup("etcd03", 6, [2])
    error = refusal(sources.search("etcd01", "etcd02"))
    assert error.kind == "copies-differ" and len(error.details) == 3
    trusted = old if trusted == "old backup" else trusted
    choice = sources.search("etcd01", "etcd02", trusted=trusted).choose()
    assert result(choice) == (12, {*getattr(sources.hosts.get(trusted), "wrong", ())})


@pytest.mark.parametrize("trusted", ["etcd03", WAL_ORIGIN, "etcd04"])
def test_trusted_copy_must_exist(sources, trusted: str) -> None:
    search = sources.search(trusted=trusted)
    if trusted == "etcd04":
        with pytest.raises(UsageError):
            search.choose()
    else:
        assert not search.choose().chosen


def test_trusted_backup_is_still_known_after_it_has_been_read(sources) -> None:
    name = sources.backup("etcd01", 12)
    sources.hosts = {"etcd02": Data(12, RECENT)}
    search = sources.search("etcd02", trusted=name)
    assert search.choose() == search.choose()
    assert sorted(sources.read) == ["etcd02", name]


@pytest.mark.parametrize("error", [None, HostError("down")])
def test_running_member_with_later_writes_blocks_the_wanted_one(sources, error) -> None:
    sources.hosts = {"etcd02": Data(8, range(0)), "etcd03": Data(12, range(0))}
    sources.hosts["etcd03"].error = error
    search = sources.search()
    search.wanted = search.read_running("etcd02")
    search.add_running("etcd03", status("etcd03", revision=12, applied=12))
    choice = search.choose()
    assert choice.chosen is search.wanted
    assert [loss.origin for loss in choice.losses] == ["etcd03"]
    assert choice.is_verified == (not error)


def test_snapshot_of_a_running_member_is_ahead_of_its_recorded_entry(sources) -> None:
    sources.hosts = {"etcd02": Data(10, range(9, 11))}
    name = sources.backup("etcd01", 12, entry=7)
    choice = sources.search("etcd02").choose()
    assert result(choice) == RIGHT and choice.chosen.origin == name


@pytest.mark.parametrize("is_running", [True, False])
def test_wanted_data_without_a_witness_gets_the_doubts_of_its_audit(
    sources, is_running
) -> None:
    sources.hosts = {"etcd02": Data(12, RECENT, doubts=("a lost page",))}
    search = sources.search()
    if is_running:
        search.wanted = search.read_running("etcd02")
    else:
        search.wanted = sources.saved("etcd02")
        search.add_saved(search.wanted)
    choice = search.choose()
    assert choice.chosen is search.wanted and choice.is_doubtful


@pytest.mark.parametrize("is_wanted", [True, False])
def test_snapshot_that_fails_its_audit_is_dropped_with_its_replay(sources, is_wanted):
    sources.hosts = {"etcd02": Data(12, range(12, 13), [9], ("certain",))}
    name = sources.backup("etcd01", 8)
    search = sources.search()
    own = search.read_running("etcd02")
    search.wanted = own if is_wanted else None
    choice = search.choose()
    assert (choice.chosen.origin, search.wanted) == (name, None)
    assert choice.losses and "a key is missing" in sources.warnings


def test_other_data_that_fails_its_audit_leaves_the_remaining_leads(sources) -> None:
    sources.hosts = {
        "etcd02": Data(12, range(12, 13), doubts=("certain",)),
        "etcd03": Data(8, range(0)),
    }
    search = sources.search()
    search.read_running("etcd02")
    search.read_running("etcd03")
    search.trusted = "etcd02"
    choice = search.choose()
    assert choice.chosen.origin == "etcd03" and not search.wanted
    assert sources.replays == 0


def test_stopped_members_data_wins_against_its_earlier_snapshot(sources) -> None:
    sources.hosts = {"etcd02": Data(12, RECENT)}
    search = sources.search()
    search.read_running("etcd02")
    search.add_saved(saved := sources.saved("etcd02"))
    assert search.choose().chosen.snapshot is saved.snapshot


@pytest.mark.parametrize("kind", ["database", "running member", "backup"])
def test_trusted_copy_is_read_although_two_others_agree(sources, kind: str) -> None:
    sources.hosts = {name: Data(12, range(0), [3]) for name in NAMES[:2]}
    sources.hosts["etcd03"] = Data(12, RECENT)
    trusted = sources.backup("etcd03", 12) if kind == "backup" else "etcd03"
    search = sources.search(trusted=trusted)
    for name in NAMES[:2]:
        search.read_running(name)
    if kind == "running member":
        search.add_running("etcd03", status("etcd03", revision=12, applied=12))
    if kind == "database":
        search.add_copy(MemberCopy.with_wal(sources.run, "etcd03", sources.work))
    assert result(search.choose()) == RIGHT


def test_backup_from_another_member_is_the_cheapest_witness(sources) -> None:
    sources.hosts = dict.fromkeys(NAMES, Data(12, RECENT))
    sources.backup("etcd01", 12, purpose="rescue")
    other = sources.backup("etcd02", 12)
    search = sources.search()
    search.wanted = search.read_running("etcd01")
    search.add_running("etcd03", status("etcd03", revision=12, applied=12))
    assert search.choose().is_verified and sources.read == ["etcd01", other]


def test_backup_of_a_later_term_supersedes_a_longer_wal(sources) -> None:
    sources.backup("etcd01", 12)
    search = sources.search()
    search.traces.append(Trace("etcd02", "etcd02", Position(1, 20)))
    search.traces.append(Trace("etcd03", "etcd03", Position(2, 12)))
    assert result(search.choose()) == RIGHT


def test_replay_beyond_the_wanted_data_is_reported_under_the_wal(sources) -> None:
    sources.hosts = {"etcd01": Data(0, RECENT), "etcd02": Data(8, range(0))}
    sources.backup("etcd03", 7)
    search = sources.search("etcd01")
    search.wanted = search.read_running("etcd02")
    assert [loss.origin for loss in search.choose().losses] == ["etcd01"]


def test_hint_for_the_wanted_data_is_not_used_for_its_substitute(sources) -> None:
    sources.hosts = {"etcd01": Data(0, range(11, 13)), "etcd02": Data(8, range(6, 9))}
    error = refusal(sources.search("etcd01", "etcd02"), lambda trace: "use it")
    assert "snapshot.rebuild" in error.hint


def test_wanted_data_returns_if_the_trusted_copy_fails_its_audit(sources) -> None:
    sources.hosts = {
        "etcd01": Data(12, range(0)),
        "etcd02": Data(12, range(0), [3], ("certain",)),
    }
    search = sources.search(trusted="etcd02")
    search.wanted = search.read_running("etcd01")
    search.read_running("etcd02")
    choice = search.choose()
    assert choice.chosen is search.wanted and choice.chosen.origin == "etcd01"


def test_database_is_checked_itself_if_its_snapshot_fails_the_audit(sources) -> None:
    sources.hosts = {"etcd02": Data(12, RECENT, doubts=("certain",))}
    search = sources.search()
    search.add_saved(sources.saved("etcd02"))
    choice = search.choose()
    assert choice.chosen.source == "the database of etcd02" and choice.is_doubtful
