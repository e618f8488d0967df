"""When a replay counts as verified, and which attempt at a replay is used."""

from contextlib import nullcontext
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.replay import END, Verifier, WalReplay
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.witnesses import AuthWitness, ReplayMismatch, Witness
from tests.support.builders.runs import build_run
from tests.support.recordings.snapshots import NOW, manifest
from tests.unit.recovery.data_dir.starts import start_at
from tests.unit.recovery.data_dir.synthetic import put

RUN = build_run()


@dataclass
class Counter:
    """A replayer in which each request creates a revision, which is also the hash."""

    revision: int = 1
    compacted: int = 0
    auth_revision: int = 1

    def set_release(self, release: str) -> None:
        pass

    def apply(self, batch) -> None:
        self.revision += len(batch)

    def hash(self) -> int:
        return self.revision

    def past_hashes(self, revisions):
        return {revision: revision for revision in revisions}

    def keys_match(self, snapshot) -> bool:
        return snapshot.name == "same"


def later(revision: int, compacted: int | None = None, name: str = "same") -> Snapshot:
    snapshot = start_at(name, revision, 0, compacted).snapshot
    return replace(snapshot, manifest=manifest())


def recording(*witnesses, base=None, error=None) -> ReplayInput:
    """Return entries 1 to 9, each of which yields the revision after its index."""

    def entries(first: int):
        yield from (WalEntry(index, 1, put(b"a")) for index in range(first, 10))
        if error:
            raise error

    return ReplayInput(base, "3.6.16", entries, witnesses)


def replayed_to(revision: int, *witnesses, trusts=False, error=None) -> WalReplay:
    wal = WalReplay(RUN, recording(*witnesses, error=error), Counter(), 1, trusts)
    wal.advance_to(revision)
    return wal


def hashed(revision: int, is_right: bool = True) -> Witness:
    return Witness(None, revision, hash=revision if is_right else 0)


def exact(revision: int, entry: int) -> Witness:
    return Witness(None, revision, entry, is_exact=True)


def test_verification_starts_at_the_backup():
    verifier = Verifier(Counter(7), recording(base=later(7)), trusts_wal=False)
    assert verifier.witnesses.verified == Witness(NOW, 7)


def test_witnesses_that_arrive_during_the_replay_are_collected_once():
    witnesses, collected = [], []
    verifier = Verifier(Counter(), replace(recording(), witnesses=witnesses), False)
    verifier.witnesses.add = collected.extend
    for entry in range(1, 5):
        witnesses.append(exact(entry + 1, entry))
        verifier.check_witnesses(entry, 0)
    assert collected == witnesses


@pytest.mark.parametrize("wrong", [AuthWitness(4, 2), exact(4, 4), hashed(5, False)])
def test_trusted_wal_is_replayed_to_the_end_and_keeps_the_first_mismatch(wrong):
    witnesses = hashed(3), wrong, hashed(7), hashed(9, False)
    with pytest.raises(ReplayMismatch):
        replayed_to(6, *witnesses)
    wal = replayed_to(END, *witnesses, trusts=True)
    assert (wal.revision, wal.mismatch.last_good.revision) == (10, 3)


@pytest.mark.parametrize(
    ("snapshot", "verified"),
    [
        pytest.param(later(5), Witness(NOW, 5), id="same revision"),
        pytest.param(
            replace(later(5), manifest=None), Witness(None, 5), id="plain file"
        ),
        pytest.param(later(8), Witness(None, 5), id="within its history"),
        pytest.param(later(8, 7), Witness(None, 7), id="before its history"),
        pytest.param(later(4), None, id="after its history"),
        pytest.param(later(20, 11), None, id="history is out of reach"),
    ],
)
def test_snapshot_verifies_keys_only_within_its_history(snapshot, verified):
    wal = replayed_to(5)
    assert wal.compare(snapshot) is bool(verified)
    assert wal.witnesses.verified == (verified or Witness(None, 1))
    assert bool(wal.witnesses.evidence) is bool(verified)


def test_different_keys_fall_back_to_the_last_verified_point():
    witnesses = hashed(2), exact(4, 3)
    with pytest.raises(ReplayMismatch, match=recording().origin) as caught:
        replayed_to(5, *witnesses).compare(later(5, name="other"))
    assert caught.value.last_good == hashed(2)
    wal = replayed_to(5, *witnesses, trusts=True)
    wal.compare(later(5, name="other"))
    assert wal.mismatch.last_good == wal.witnesses.verified == hashed(2)


def test_replay_that_ends_before_the_expected_revision_is_a_mismatch():
    wal = replayed_to(END, exact(4, 3))
    wal.require_revision(Witness(None, 10))
    with pytest.raises(ReplayMismatch) as caught:
        wal.require_revision(Witness(None, 11))
    assert caught.value.last_good == exact(4, 3)


# The outcome is the revision at which the replay stops and the last verified revision,
# or None for a mismatch.
@pytest.mark.parametrize(
    ("witnesses", "snapshot", "outcome"),
    [
        pytest.param([hashed(5), hashed(7)], None, (5, 5), id="already verified"),
        pytest.param([hashed(7), hashed(9)], None, (7, 7), id="next hash"),
        pytest.param([exact(5, 4)], None, (5, 1), id="revision only"),
        pytest.param([exact(7, 6)], None, (7, 1), id="next revision"),
        pytest.param([exact(5, 4), hashed(7)], None, (7, 7), id="hash is preferred"),
        pytest.param([exact(5, 4)], later(9, 8), (8, 8), id="snapshot is preferred"),
        pytest.param([], later(9), (5, 5), id="uncompacted snapshot"),
        pytest.param([], later(20, 11), (10, 1), id="snapshot is out of reach"),
        pytest.param([], None, (10, 1), id="no evidence"),
        pytest.param([hashed(7, False)], None, None, id="wrong hash"),
        pytest.param([], later(9, 8, "other"), None, id="wrong keys"),
        pytest.param(
            [exact(5, 4), exact(9, 6), hashed(9)], None, (7, 1), id="later mismatch"
        ),
    ],
)
def test_confirmation_replays_up_to_the_next_evidence(witnesses, snapshot, outcome):
    wal = replayed_to(5, *witnesses, error=OpsError("the store is unreachable"))
    with nullcontext() if outcome else pytest.raises(ReplayMismatch):
        wal.confirm(snapshot)
        assert (wal.revision, wal.witnesses.verified.revision) == outcome


def test_confirmation_stops_at_a_mismatch_in_a_trusted_wal():
    wal = replayed_to(5, hashed(7, False), hashed(9), trusts=True)
    wal.confirm(None)
    assert (wal.revision, wal.witnesses.verified.revision) == (7, 1)


@pytest.mark.parametrize(
    ("candidates", "witnesses", "trusts", "expected"),
    [
        pytest.param([2, 1], [], False, (9, None), id="most likely first"),
        pytest.param([2, 1], [exact(5, 4)], False, (10, None), id="second matches"),
        pytest.param([2, 1], [exact(5, 4)], True, (10, None), id="match beats trust"),
        pytest.param([2, 1], [exact(3, 2), exact(9, 4)], False, 3, id="none matches"),
        pytest.param([2, 1], [exact(3, 2), exact(9, 4)], True, (10, 3), id="furthest"),
        pytest.param([1], [exact(9, 4)], False, 1, id="only one"),
        pytest.param([1], [exact(9, 4)], True, (10, 1), id="only one, trusted"),
    ],
)
def test_first_entry_is_chosen_by_the_witnesses(
    monkeypatch, candidates, witnesses, trusts, expected
):
    """A plain number in ``expected`` is the last good revision of a raised mismatch."""
    locator: Any = SimpleNamespace(run=RUN)
    replay_input = replace(recording(*witnesses, base=later(1)), has_one_member=True)

    def etcd_replayer(*arguments, has_one_member):
        assert arguments == (locator, replay_input.base, "3.6.16") and has_one_member
        return nullcontext(Counter())

    def work(wal: WalReplay):
        wal.advance_to(END)
        return wal.revision, wal.mismatch and wal.mismatch.last_good.revision

    monkeypatch.setattr(replay, "PROGRESS_SECONDS", -1)
    monkeypatch.setattr(replay, "etcd_replayer", etcd_replayer)
    monkeypatch.setattr(replay, "first_entries", lambda given: given and candidates)
    options = {"trusts_wal": True} if trusts else {}
    try:
        outcome = replay.replay_with_etcd(locator, replay_input, work, **options)
    except ReplayMismatch as mismatch:
        outcome = mismatch.last_good.revision
    assert outcome == expected
