"""How a replay checks exact and inexact witnesses, and where it stops."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import HEADER, WalEntry
from etcdops.recovery.replay.etcd_locator import release_distance
from etcdops.recovery.replay.python_replayer import PythonReplayer, python_replayer
from etcdops.recovery.replay.replay import END, WalReplay
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import (
    AuthWitness,
    ReplayMismatch,
    Witness,
    Witnesses,
)
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import config
from tests.support.recordings.snapshots import NOW

PUTS = [message((4, message((1, b"/%d" % number)))) for number in range(10)]
ADD_ROLE = message((1200, message((1, b"app"))))
Start = Callable[..., WalReplay[PythonReplayer]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """A function that starts a replay; by default, entry N yields revision N + 1."""

    def start(*witnesses, requests=PUTS, trusts=False, releases=None):
        def entries(first):
            for index, data in enumerate(requests, 1):
                if isinstance(data, Exception):
                    raise data
                yield None if data is None else WalEntry(index, 1, data)

        run = Run(tmp_path / "config.yaml")
        run.config = config("3.6.14")
        recording = ReplayInput(None, "3.5.1", entries, witnesses, releases or {})
        replayer = stack.enter_context(python_replayer(None, tmp_path))
        return WalReplay(run, recording, replayer, 1, trusts)

    with ExitStack() as stack:
        yield start


def look(revision: int, entry: int, second: int = 0, **more) -> Witness:
    return Witness(NOW + timedelta(seconds=second), revision, entry, **more)


def hashed(start: Start, revision: int) -> Witness:
    wal = start()
    wal.advance_to(revision)
    return look(revision, 0, hash=wal.replayer.hash())


@pytest.mark.parametrize(
    "witnesses",
    [
        pytest.param([look(3, 4)], id="entry too late"),
        pytest.param([look(entry + 2, entry) for entry in range(1, 9)], id="too early"),
        pytest.param([look(5, 3), look(5, 3, 1)], id="two hosts at once"),
        pytest.param([look(e + (e == 4), e) for e in range(1, 8)], id="late at times"),
        pytest.param([look(5, 0, hash=1, compacted=3)], id="other compaction"),
    ],
)
def test_inexact_witness_causes_no_mismatch(start, witnesses):
    wal = start(*witnesses)
    wal.advance_to(END)
    assert wal.revision == 11


@pytest.mark.parametrize(
    "witnesses",
    [
        pytest.param([look(4, 4, is_exact=True)], id="too many"),
        pytest.param([look(6, 4, is_exact=True)], id="too few"),
        pytest.param([look(4, 4), look(4, 4, 10)], id="two samples agree"),
        pytest.param([look(entry, entry) for entry in range(4, 8)], id="always ahead"),
    ],
)
def test_revision_mismatch_names_the_last_matching_point(start, witnesses):
    pattern = r"reached revision \d+ at .* matching point is revision 3 \(20"
    with pytest.raises(ReplayMismatch, match=pattern):
        start(look(3, 2), *witnesses).advance_to(END)
    wal = start(look(3, 2), *witnesses, hashed(start, 11))
    wal.advance_to(3)
    wal.confirm(None)  # must succeed, or the command in the hint would fail
    assert wal.witnesses.agreed.revision == 3


def test_hash_mismatch_falls_back_to_the_last_matching_hash(start):
    witnesses = hashed(start, 3), look(6, 5), replace(hashed(start, 8), hash=1)
    wal = start(*witnesses)
    wal.advance_to(6)
    with pytest.raises(ReplayMismatch, match=r"HashKV .* matching point is revision 3"):
        wal.confirm(None)
    knowingly = start(*witnesses, trusts=True)
    knowingly.advance_to(END)
    assert (knowingly.revision, knowingly.mismatch.last_good.revision) == (11, 3)


def sent_at(auth_revision: int) -> bytes:
    return PUTS[0] + message((HEADER, message((3, auth_revision))))


def test_request_with_a_higher_auth_revision_is_a_mismatch(start):
    start(requests=[ADD_ROLE, ADD_ROLE, sent_at(2), sent_at(1)]).advance_to(END)
    with pytest.raises(ReplayMismatch, match="auth revision is 2, expected 3"):
        start(requests=[ADD_ROLE, ADD_ROLE, sent_at(3)]).advance_to(END)


def test_token_from_before_a_restore_causes_no_mismatch(start):
    wal = start(requests=[ADD_ROLE, sent_at(9)])
    wal.advance_to(END)
    assert wal.revision == 2


@pytest.mark.parametrize("wrong", [1, 3])
def test_recorded_auth_revision_is_checked(start, wrong):
    requests = [PUTS[0], ADD_ROLE, *PUTS]
    start(AuthWitness(1, 1), AuthWitness(3, 2), requests=requests).advance_to(END)
    wal = start(look(2, 1), look(3, 3), AuthWitness(3, wrong), requests=requests)
    with pytest.raises(
        ReplayMismatch, match=f"is 2, expected {wrong}; .* is revision 2"
    ):
        wal.advance_to(END)


def test_verdict_states_how_far_the_replay_is_confirmed(start):
    def verdict(*witnesses: Witness) -> str:
        wal = start(*witnesses)
        wal.advance_to(6)
        wal.confirm(None)
        return wal.witnesses.verdict(6, lambda revision: None)

    by_hash = "confirmed by the cluster's own HashKV up to revision"
    assert verdict(hashed(start, 8), hashed(start, 9)).startswith(f"{by_hash} 8 (20")
    partly = verdict(hashed(start, 4), look(7, 6))
    assert partly.startswith(f"{by_hash} 4")
    assert "only the revisions were checked, up to revision 7" in partly
    assert verdict().startswith(
        "the keys are unconfirmed beyond revision 1; there are no records"
    )


def test_errors_after_the_target_are_ignored(start):
    wal = start(requests=[*PUTS, OpsError("the store is away")])
    wal.advance_to(5)
    wal.confirm(None)
    with pytest.raises(OpsError, match="away"):
        wal.advance_to(END)
    start(requests=[*PUTS, None, AssertionError("read ahead")]).advance_to(11)


def test_each_entry_is_replayed_with_its_own_release(start):
    upgrade = message((1300, message((1, b"3.6.0"))))
    wal = start(requests=[*PUTS[:4], upgrade, *PUTS[:2]], releases={3: "3.5.9"})
    used = {}
    wal.replayer.set_release = lambda release: used.setdefault(release, wal.next_entry)
    wal.advance_to(END)
    assert used == {"3.5.1": 1, "3.5.9": 3, "3.6.14": 6}


def test_releases_are_ordered_by_distance():
    best_first = ["3.5.14", "3.5.30", "3.6.16", "3.7.1", "3.4.16"]
    assert (
        sorted(set(best_first), key=lambda one: release_distance("3.5.16", one))
        == best_first
    )


def expecting(*witnesses: Witness | AuthWitness) -> Witnesses:
    pending = Witnesses(Witness(None, 1))
    pending.add(witnesses)
    return pending


def test_witnesses_are_due_in_order_whatever_order_they_arrive_in():
    hashes = look(9, 0, hash=0), look(5, 0, hash=0)
    pending = expecting(AuthWitness(7, 1), look(9, 8), AuthWitness(3, 1), *hashes)
    pending.add([look(6, 5), look(6, 5, 1)])
    due = []
    while entry := pending.next_entry:
        due.append(entry)
        pending.check_auth_revision(entry, 1, 0)
        pending.check_revision(entry, entry + 1)
    assert due == [3, 5, 7, 8]
    assert [pending.next_hashed_revision(n) for n in (4, 5, 9)] == [5, 9, None]
    assert pending.has_hashes is True
    assert expecting(look(6, 5)).has_hashes is False


def test_witness_of_a_recorded_time_is_not_exact():
    assert Witness.of(RevisionTime(NOW, 5, 4)) == Witness(NOW, 5, 4)


@pytest.mark.parametrize(
    ("samples", "revision"),
    [
        pytest.param([look(5, 4), look(5, 4, 2)], 5, id="two seconds apart"),
        pytest.param([look(5, 4), look(5, 4, 1)], None, id="too close"),
        pytest.param([look(4, 4), look(5, 4, 9)], None, id="different revisions"),
        pytest.param([look(4, 4), look(5, 4, is_exact=True)], 5, id="marked"),
        pytest.param([Witness(None, 5, 4)] * 2, None, id="no times"),
    ],
)
def test_witness_is_exact_if_marked_or_repeated(samples, revision):
    exact = expecting(*samples).exact_at(4)
    assert (exact and exact.revision) == revision


@pytest.mark.parametrize(
    ("offsets", "is_mismatch"),
    [
        ([-1, -1, -1], False),
        ([-1, -1, -1, -1], True),
        ([-1, -1, -1, 0, -1, -1, -1], False),
        ([-1, -1, 1, -1, -1], True),
    ],
)
def test_fourth_consecutive_late_sample_is_a_mismatch(offsets, is_mismatch):
    pending = expecting(*(look(n + offset, n) for n, offset in enumerate(offsets, 5)))
    with pytest.raises(ReplayMismatch) if is_mismatch else nullcontext():
        for entry in range(5, 5 + len(offsets)):
            pending.check_revision(entry, entry)


def test_matching_revision_verifies_no_keys_unless_none_have_changed():
    idle = look(1, 2, 9)
    pending = expecting(look(1, 2), idle, Witness(None, 1, 2), look(2, 3))
    pending.check_revision(2, 1)
    pending.check_revision(3, 2)
    assert (pending.verified, pending.agreed) == (idle, look(2, 3))
    assert pending.evidence == ""


@pytest.mark.parametrize(
    ("point", "actual", "verified"),
    [
        pytest.param((5, 2), 11, 5, id="one member matches"),
        pytest.param((5, 2), None, 1, id="not comparable"),
        pytest.param((5, 1), 99, 1, id="earlier compaction"),
        pytest.param((6, 2), 99, 1, id="already passed"),
        pytest.param((5, 2), 0, None, id="no member matches"),
    ],
)
def test_hash_verifies_keys_only_at_its_own_point(point, actual, verified):
    pending = expecting(*(look(5, 0, hash=value, compacted=2) for value in (10, 11)))
    if verified:
        pending.check_hash(*point, lambda: actual)
        assert pending.verified.revision == pending.agreed.revision == verified
    else:
        with pytest.raises(ReplayMismatch) as caught:
            pending.check_hash(*point, lambda: actual)
        assert caught.value.kind == "data-differs"


def test_hash_is_not_computed_without_a_witness():
    expecting().check_hash(5, 0, lambda: pytest.fail("hashing reads every key"))


@pytest.mark.parametrize(
    ("verified", "agreed", "evidence", "expected"),
    [
        (6, 6, "", "confirmed by the backup up to revision 6"),
        (6, 6, "X", "confirmed by X up to revision 6"),
        (
            5,
            5,
            "X",
            "confirmed by X up to revision 5; there are no records to check the later writes against",
        ),
        (
            5,
            6,
            "",
            "the keys are unconfirmed beyond revision 5; after that, only the revisions were checked, up to revision 6",
        ),
    ],
)
def test_verdict_is_unqualified_only_if_the_target_is_verified(
    verified, agreed, evidence, expected
):
    pending = Witnesses(Witness(None, verified))
    pending.agreed = Witness(None, agreed)
    pending.evidence = evidence
    assert pending.verdict(6, lambda revision: None) == expected


def test_verdict_looks_up_a_missing_time():
    assert expecting().verdict(1, {1: NOW}.get).endswith(str(Witness(NOW, 1)))


def collected(*witnesses: Witness) -> Witnesses:
    collection = Witnesses(Witness(None, 1))
    collection.add(witnesses)
    return collection


@pytest.mark.parametrize(("limit", "revision"), [(3, None), (5, 3), (6, 5)])
def test_last_hash_below_a_limit_excludes_the_limit(limit, revision) -> None:
    found = collected(look(3, 0, hash=1), look(5, 0, hash=1)).last_hash_below(limit)
    assert (found and found.revision) == revision


def test_hashes_are_comparable_only_inside_the_interval_and_at_its_compaction():
    witnesses = collected(
        *(look(revision, 0, hash=1, compacted=2) for revision in (3, 4, 6, 7)),
        look(5, 0, hash=1, compacted=3),
    )
    assert witnesses.hashed_between(3, 7, compacted=2) == [4, 6]


@pytest.mark.parametrize(
    ("samples", "revision"),
    [
        pytest.param([look(5, 3)], None, id="other entry"),
        pytest.param([look(5, 4), look(6, 4)], 6, id="highest sample"),
        pytest.param([look(6, 4), look(5, 4, is_exact=True)], 5, id="exact sample"),
    ],
)
def test_revision_at_an_entry_is_the_most_reliable_one(samples, revision) -> None:
    assert collected(*samples).revision_at(4) == revision
