"""The choice of data keeps every readable write with its right value, or refuses."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from etcdops.formats.etcd_files.canary_writes import CanaryTail
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.tasks.restore.candidates import (
    ARCHIVE,
    Candidate,
    Kind,
    Lead,
    Trace,
    newest,
)
from etcdops.tasks.restore.choice import DataChoice, DataEvidence, choose, next_lead
from tests.unit.tasks.restore.source_model import Copy, World, is_refusal

NAMES = ("etcd01", "etcd02", "etcd03")
END = 12


def members(wrong=(), until=END, **known) -> list[Copy]:
    return [
        Copy(name, name, until, frozenset([2] * (name in wrong)), **known)
        for name in NAMES
    ]


RECENT = {name: {*range(8, END + 1)} for name in NAMES}


@pytest.mark.parametrize(
    ("copies", "read"),
    [
        ([Copy("rescue", "etcd02", END)], ["rescue"]),
        ([Copy("rescue", "etcd02", 10)], ["rescue", "rescue+WAL"]),
        ([Copy("rescue", "etcd01", END)], ["etcd02"]),
        ([], ["etcd02"]),
    ],
    ids=["complete", "behind", "from the same member", "no store"],
)
def test_undo_reads_only_until_an_independent_copy_agrees(copies, read):
    world = World([*members(), *copies], RECENT)
    choice = world.choose(["etcd01"])
    assert (choice.chosen.origin, choice.is_verified) == ("etcd01", True)
    assert world.read == ["etcd01", *read]


def test_third_member_decides_although_a_backup_shares_the_damage():
    rescue = Copy("rescue", "etcd01", END, frozenset([2]))
    choice = World([*members(["etcd01"]), rescue], RECENT).choose(["etcd01"])
    assert not (is_refusal(choice) or choice.chosen.snapshot.errors)


@pytest.mark.parametrize("has_doubts", [False, True])
def test_confirmed_copy_wins_a_tie_that_is_otherwise_refused(has_doubts):
    wrong, right, _ = members(["etcd01"])
    world = World([replace(wrong, has_doubts=has_doubts), right], RECENT)
    choice = world.choose(["etcd01"])
    assert is_refusal(choice) != has_doubts
    assert not has_doubts or choice.chosen.origin == "etcd02"


def test_backup_that_predates_the_disputed_record_takes_no_side():
    wrong, right, _ = members(["etcd01"])
    assert World([wrong, right, Copy("old", "etcd02", 1)], RECENT).choose(NAMES).rivals


def test_older_backup_does_not_excuse_damage_after_its_end():
    copies = [
        Copy("etcd01", "etcd01", END, frozenset([7]), has_doubts=True),
        Copy("etcd02", "etcd02", END, frozenset([2])),
        Copy("old", "etcd01", 5),
    ]
    choice = World(copies, RECENT).choose(NAMES)
    assert "etcd01" in [loser.origin for loser in choice.refuted]


def test_wal_from_the_first_entry_wins_against_the_only_database():
    world = World(members(["etcd01"])[:1], {"etcd01": {*range(1, END + 1)}})
    choice = world.choose(["etcd01"])
    assert not (is_refusal(choice) or choice.chosen.snapshot.errors)


def test_only_copy_is_offered_with_its_doubts():
    choice = World(members(has_doubts=True)[:1], RECENT).choose(["etcd01"])
    assert choice.is_doubtful and not is_refusal(choice)


def test_trusting_a_copy_abandons_the_later_writes_of_those_that_differ():
    copies = [
        Copy("etcd01", "etcd01", END, frozenset([2])),
        Copy("etcd02", "etcd02", 9),
    ]
    world = World([*copies, Copy("backup", "etcd03", 5)], {})
    assert [loss.origin for loss in world.choose(NAMES).losses] == ["etcd01"]
    choice = world.choose(NAMES, trusted="etcd02")
    assert choice.omitted and not is_refusal(choice)


def candidate(name, term, index, revision, committed=0, **known) -> Candidate:
    snapshot = SimpleNamespace(
        info=SimpleNamespace(revision=revision), manifest=SimpleNamespace(keys=revision)
    )
    position = Position(term, index, committed)
    return Candidate(name, snapshot, position, name, name, revision, **known)


def choice_of(*candidates, comparison=None, traces=(), is_wanted=False) -> DataChoice:
    """Choose among candidates of which only the first compares as ``comparison``."""

    def compare(*pair):
        return comparison if pair.count(candidates[0]) == 1 else None

    wanted = candidates[0] if is_wanted else None
    return choose(
        DataEvidence(
            candidates, traces, lambda *pair: compare(*pair) or KeyComparison(), wanted
        )
    )


@pytest.mark.parametrize(
    ("second", "wins"),
    [
        (candidate("b", 3, 81, 7), True),
        (candidate("b", 4, 70, 5), True),
        (candidate("b", 2, 90, 9), False),  # its last entries were never committed
        (candidate("b", 2, 70, 9, is_past_wal=True), True),
        (candidate("b", 2, 70, 7, is_past_wal=True), False),
        (candidate("b", 3, 80, 8), True),  # the other has skipped a write
        (candidate("b", 3, 80, 7), False),
    ],
)
def test_newest_candidate_is_chosen_by_wal_and_revision(second, wins):
    first = candidate("a", 3, 80, 7)
    assert newest([first, second]) is (second if wins else first)


@pytest.mark.parametrize(("index", "reaches"), [(50, True), (51, False)])
def test_database_without_a_term_is_compared_by_its_index(index, reaches):
    assert candidate("a", 0, 50, 40).reaches(Position(2, index)) == reaches


def test_confirmed_candidate_wins_a_tie_in_position():
    doubtful = candidate("a", 2, 50, 40, doubts=("x",))
    assert choice_of(doubtful, candidate("b", 2, 50, 40)).chosen.origin == "b"


@pytest.mark.parametrize(
    ("term", "first_different", "is_used"),
    [(3, 36, True), (3, 35, False), (2, 36, False)],
)
def test_deposed_leader_may_differ_in_its_uncommitted_writes(
    term, first_different, is_used
):
    deposed = candidate("a", 2, 50, 40, committed=45)
    comparison = KeyComparison(first_different, 40)
    choice = choice_of(deposed, candidate("b", term, 60, 50), comparison=comparison)
    assert choice.chosen.origin == "b"
    assert is_refusal(choice) != is_used


def test_deposed_leader_omits_the_writes_that_replaced_its_own():
    deposed, other = candidate("a", 2, 50, 40, committed=49), candidate("b", 3, 52, 40)
    choice = choice_of(deposed, other, comparison=KeyComparison(40, 40), is_wanted=True)
    assert [loss.origin for loss in choice.losses] == ["b"]
    assert not is_refusal(choice_of(deposed, other, is_wanted=True))


@pytest.mark.parametrize("doubts", [(), ("not compared",)])
def test_unconfirmed_database_does_not_replace_a_survivor_without_a_comparison(doubts):
    newer, survivor = (
        candidate("a", 2, 60, 50, doubts=doubts),
        candidate("b", 2, 50, 40),
    )
    choice = choice_of(newer, survivor, comparison=KeyComparison(is_complete=False))
    assert choice.chosen is newer and not choice.is_verified
    assert is_refusal(choice) == bool(doubts)


@pytest.mark.parametrize(
    ("term", "revision", "is_fork", "is_used"),
    [
        (3, 45, True, True),
        (2, 38, True, True),
        (2, 45, True, False),
        (3, 45, False, False),
    ],
    ids=["rollback", "others skipped writes", "it skipped writes", "damage"],
)
def test_wanted_member_may_have_another_history_but_no_damage(
    term, revision, is_fork, is_used
):
    others = [candidate(name, term, 60, revision) for name in "bc"]
    traces = [Trace(name, name, revision=revision) for name in ("b", ARCHIVE)]
    choice = choice_of(
        candidate("a", 2, 60, 40),
        *others,
        comparison=KeyComparison(30, 38, is_fork=is_fork),
        traces=traces,
        is_wanted=True,
    )
    assert choice.chosen.origin == "a"
    assert is_refusal(choice) != is_used


@pytest.mark.parametrize(
    ("trace", "is_omitted", "is_refused"),
    [
        (Trace("b", "b", Position(2, 50)), False, False),
        (Trace("b", "b", Position(2, 51)), True, True),
        (Trace("b", "b", Position(1, 70)), False, False),
        (Trace("b", "b", Position(2, 51), problem="damaged"), True, False),
        (Trace("b", "b", revision=40), False, False),
        (Trace("b", "b", revision=41), True, True),
    ],
)
def test_only_readable_later_writes_block(trace, is_omitted, is_refused):
    choice = choice_of(candidate("a", 2, 50, 40), traces=[trace])
    assert (bool(choice.omitted), is_refusal(choice)) == (is_omitted, is_refused)


def test_later_entries_that_changed_nothing_do_not_block_the_wanted_data():
    wanted, replayed = candidate("a", 2, 50, 40), candidate("b", 2, 55, 40)
    traces = [Trace("b", "b", Position(2, 55))]
    assert is_refusal(choice_of(wanted, traces=traces, is_wanted=True))
    assert not is_refusal(choice_of(wanted, replayed, traces=traces, is_wanted=True))


PLAIN = DataChoice(candidate("a", 2, 50, 40))
LOSSY = replace(PLAIN, omitted=[Trace("b", "b", problem="damaged")])
DOUBTFUL = DataChoice(candidate("a", 2, 50, 40, doubts=("x",)))


@pytest.mark.parametrize(
    ("result", "announced", "known", "is_worse"),
    [
        (PLAIN, PLAIN, [], False),
        (PLAIN, DataChoice(), [], False),
        (DataChoice(candidate("a", 2, 51, 41)), PLAIN, [], False),
        (DataChoice(candidate("a", 2, 51, 39)), PLAIN, [], True),
        (LOSSY, PLAIN, [], True),
        (LOSSY, LOSSY, [], False),
        (LOSSY, DataChoice(), ["b"], False),
        (DOUBTFUL, PLAIN, [], True),
        (DOUBTFUL, DOUBTFUL, [], False),
    ],
)
def test_result_is_worse_only_with_fewer_keys_or_a_new_doubt_or_loss(
    result, announced, known, is_worse
):
    assert result.is_worse_than(announced, known) == is_worse


def test_copies_that_agree_are_offered_as_one_alternative():
    choice = World(members(["etcd01"]), RECENT).choose(["etcd01"], wanted="etcd01")
    assert [rival.origin for rival in choice.rivals] == ["etcd02"]


def test_trusted_copy_replaces_the_wanted_one_only_if_they_differ():
    world = World(members(["etcd01"]), RECENT)
    assert world.choose(NAMES, "etcd01", "etcd02").chosen.origin == "etcd02"
    assert world.choose(NAMES, "etcd03", "etcd02").chosen.origin == "etcd03"
    assert [loser.origin for loser in world.choose(NAMES).refuted] == ["etcd01"]


def test_nothing_is_accepted_if_every_copy_has_lost_to_another():
    wins = {("a", "b"): 10, ("b", "c"): 20, ("c", "a"): 30}
    copies = [candidate(name, 2, 50, 40) for name in "abc"]

    def compare(first, second):
        pair = first.origin, second.origin
        revision = wins.get(pair) or wins.get(pair[::-1], 0)
        # A dispute after a copy's end leaves it without its own vote.
        return KeyComparison(revision, revision if pair in wins else 99)

    choice = choose(DataEvidence(copies, [], compare))
    assert [choice.chosen, *choice.rivals] == copies


def test_newest_copy_stands_for_a_rival_version():
    copies = [*members(["etcd01"])[:2], Copy("backup", "etcd02", 5)]
    choice = World(copies[::-1], {}).choose(["backup", *NAMES], wanted="etcd01")
    assert [rival.origin for rival in choice.rivals] == ["etcd02"]


@pytest.mark.parametrize(("copied", "is_verified"), [(35, True), (36, False)])
def test_witness_counts_up_to_its_first_uncommitted_difference(copied, is_verified):
    newer = replace(candidate("a", 3, 60, 50), copied_revision=copied)
    deposed = candidate("b", 2, 50, 40, committed=45)
    choice = choice_of(newer, deposed, comparison=KeyComparison(36, 40))
    assert choice.is_verified == is_verified and not is_refusal(choice)


@pytest.mark.parametrize("revision", [1, 40])
def test_deposed_leader_must_agree_in_all_its_committed_writes(revision):
    deposed, other = candidate("a", 2, 50, 40, committed=50), candidate("b", 3, 60, 50)
    assert choice_of(deposed, other, comparison=KeyComparison(revision, 40)).rivals


def test_doubtful_survivor_does_not_dispute_a_newer_doubtful_database():
    newer = candidate("a", 2, 60, 50, doubts=("x",))
    older = candidate("b", 2, 50, 40, doubts=("x",))
    comparison = KeyComparison(is_complete=False)
    assert not is_refusal(choice_of(newer, older, comparison=comparison))


def test_fork_at_the_same_revision_is_named():
    wanted, other = candidate("a", 2, 60, 40), candidate("b", 2, 60, 40)
    comparison = KeyComparison(30, 38, is_fork=True)
    choice = choice_of(wanted, other, comparison=comparison, is_wanted=True)
    assert choice.forks == [other] and not is_refusal(choice)


@pytest.mark.parametrize(("revision", "losses"), [(40, []), (41, ["b"])])
def test_refuted_copy_is_a_loss_only_with_a_later_revision(revision, losses):
    wrong = candidate("b", 2, 60, revision, doubts=("x",), seems_damaged=True)
    choice = choice_of(wrong, candidate("a", 2, 50, 40), comparison=KeyComparison(5, 5))
    assert [loss.source for loss in choice.losses] == losses


def test_readable_writes_block_although_their_wal_ends_in_damage():
    traces = [
        Trace("b", "b", Position(2, 52), problem="x"),
        Trace("b", "b", revision=41),
    ]
    assert choice_of(candidate("a", 2, 50, 40), traces=traces).losses == traces[1:]


@pytest.mark.parametrize(
    ("entries", "revision", "is_different", "losses"),
    [
        ([51], 41, False, ["c"]),
        ([50, 51], 42, False, ["b", "c"]),
        ([51], 41, True, ["b", "c"]),
    ],
    ids=["canary", "one more revision", "other history"],
)
def test_canary_writes_excuse_only_their_own_member(
    entries, revision, is_different, losses
):
    tail = CanaryTail(Position(2, 49), entries)
    traces = [
        Trace("b", "b", Position(2, 51), canary_tail=tail),
        Trace("c", "c", revision=41),
    ]
    choice = choice_of(
        candidate("a", 2, 50, 40),
        candidate("b", 2, 51, revision),
        comparison=KeyComparison(5 * is_different, 5 * is_different),
        traces=traces,
        is_wanted=True,
    )
    assert [loss.origin for loss in choice.losses] == losses


OTHER = candidate("b", 2, 50, 40)
VERIFIED = replace(PLAIN, witnesses=[OTHER], replayed_until=50)
ALONE = replace(PLAIN, replayed_until=50)
BEHIND = replace(VERIFIED, omitted=[Trace("c", "c", revision=41)])


@pytest.mark.parametrize(
    ("choice", "kind", "origin", "entry", "is_read"),
    [
        (DataChoice(), Kind.REPLAY, "c", 0, True),
        (VERIFIED, Kind.DATABASE, "c", 60, False),
        (VERIFIED, Kind.DATABASE, "trusted", 0, True),
        (VERIFIED, Kind.REPLAY, "trusted", 0, False),
        (replace(VERIFIED, rivals=[OTHER]), Kind.REPLAY, "c", 0, True),
        (ALONE, Kind.BACKUP, "c", 0, True),
        (ALONE, Kind.DATABASE, "a", 60, False),
        (ALONE, Kind.REPLAY, "c", 50, False),
        (ALONE, Kind.REPLAY, "c", 51, True),
        (replace(ALONE, refuted=[OTHER]), Kind.REPLAY, "b", 51, False),
        (replace(ALONE, forks=[OTHER]), Kind.REPLAY, "b", 51, False),
        (replace(ALONE, refuted=[OTHER]), Kind.REPLAY, "c", 51, True),
        (BEHIND, Kind.DATABASE, "c", 0, True),
        (BEHIND, Kind.DATABASE, "d", 50, False),
        (BEHIND, Kind.REPLAY, "c", 50, False),
        (BEHIND, Kind.REPLAY, "d", 51, True),
    ],
)
def test_lead_is_read_only_if_it_could_change_or_confirm_the_choice(
    choice, kind, origin, entry, is_read
):
    lead = Lead(kind, origin, origin, entry, print)
    assert next_lead(choice, [lead], "trusted") is (lead if is_read else None)


def test_choice_records_how_far_the_accepted_replays_have_got():
    replay = candidate("b", 2, 55, 45, is_replayed=True)
    assert choice_of(candidate("a", 2, 60, 50), replay).replayed_until == 55
