"""A replay with strides has the same outcome as one that stops at every witness."""

from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.formats.etcd_files.wal_entries import WalEntry, parse_request
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.replay.replay import END, WalReplay
from etcdops.recovery.replay.replay_input import LoggedRequest, ReplayInput
from etcdops.recovery.store.witnesses import AuthWitness, ReplayMismatch, Witness
from tests.support.builders.runs import build_run
from tests.support.recordings.snapshots import NOW
from tests.unit.recovery.data_dir.synthetic import compact, delete, grant, put

PUT, NO_OP, LEASE = put(b"a"), delete(), grant(1)
COMPACT, USER = compact(0), root_request("user add", (1, b"app"))
RUN = build_run(ui=Mock())
DAY = 600  # entries, each with a witness
PER_HASH = 6


@dataclass
class Etcd:
    """A replayer in which only puts create revisions, and hashes cover all of them."""

    hashes: dict[int, int] = field(default_factory=lambda: {1: 0})
    compacted: int = 0
    auth_revision: int = 1
    batches: int = 0
    set_release = Mock()

    @property
    def revision(self) -> int:
        return len(self.hashes)

    def apply(self, batch) -> None:
        self.batches += 1
        for logged in batch:
            if logged.request.kind == "put":
                value = sum(logged.data) + 31 * self.hashes[self.revision]
                self.hashes[self.revision + 1] = value % 2**32
            elif logged.request.kind == "compact":
                self.compacted = self.revision
            elif logged.request.kind == "user add":
                self.auth_revision += 1

    def hash(self) -> int:
        return self.hashes[self.revision] + self.compacted

    def past_hashes(self, revisions) -> dict[int, int]:
        return {past: self.hashes[past] + self.compacted for past in revisions}


def entries_of(requests) -> list[WalEntry]:
    return [WalEntry(index, 1, data) for index, data in enumerate(requests, 1)]


def observe(requests, per_hash: int = PER_HASH) -> list:
    """Return the witnesses of a cluster that applied ``requests``."""
    cluster = Etcd()
    witnesses = []
    for entry in entries_of(requests):
        cluster.apply([LoggedRequest(entry.data, parse_request(entry))])
        time = NOW + timedelta(seconds=10 * entry.index)
        witness = Witness(time, cluster.revision, entry.index, is_exact=True)
        if entry.index % per_hash == 0:
            witness = replace(witness, hash=cluster.hash(), compacted=cluster.compacted)
        witnesses += witness, AuthWitness(entry.index, cluster.auth_revision)
    return witnesses


def outcome(requests, witnesses, *, strides: bool, target=END, trusts=False):
    """Replay, and return the result or the error, and the number of batches."""
    entries = entries_of(requests)
    replay_input = ReplayInput(None, "3.6.16", lambda _: iter(entries), witnesses)
    replayers = []

    def start(*_, **__):
        replayers.append(Etcd())
        return nullcontext(replayers[-1])

    def work(wal: WalReplay):
        wal.advance_to(target)
        position = wal.revision, wal.next_entry
        wal.confirm(None)
        checked = wal.witnesses.verified.revision, wal.witnesses.agreed.revision
        return position, wal.mismatch.message if wal.mismatch else checked

    with (
        patch.object(replay, "etcd_replayer", start),
        patch.object(replay, "first_entries", lambda _: [1]),
        nullcontext()
        if strides
        else patch.object(replay, "plan_stride", lambda *_: None),
    ):
        try:
            result = replay.replay_with_etcd(
                SimpleNamespace(run=RUN), replay_input, work, trusts_wal=trusts
            )
        except ReplayMismatch as mismatch:
            result = mismatch.message
    return result, sum(replayer.batches for replayer in replayers)


def falsified(witnesses: list, entry: int, what: str) -> list:
    sample, auth = witnesses[2 * entry - 2 : 2 * entry]
    if what == "hash":
        sample = replace(sample, hash=sample.hash + 1)
    elif what == "revision":
        sample = replace(sample, revision=sample.revision + 1)
    else:
        auth = auth._replace(revision=auth.revision + 1)
    return [*witnesses[: 2 * entry - 2], sample, auth, *witnesses[2 * entry :]]


@pytest.mark.parametrize(
    ("pattern", "per_hash"),
    [([PUT], PER_HASH), ([PUT, NO_OP, LEASE], PER_HASH), ([PUT, LEASE], 2 * DAY)],
    ids=["puts", "failed writes", "no hashes"],
)
def test_witnesses_do_not_end_batches(pattern, per_hash):
    requests = pattern * (DAY // len(pattern))
    witnesses = observe(requests, per_hash)
    expected, stops = outcome(requests, witnesses, strides=False)
    assert stops == DAY
    assert outcome(requests, witnesses, strides=True) == (expected, 1)


@pytest.mark.parametrize(
    "pattern", [[PUT], [PUT] * 19 + [NO_OP]], ids=["puts", "no-ops"]
)
def test_busy_cluster_needs_few_batches(pattern):
    """Under load, no witness has an exact entry, and hashes have none at all."""
    requests = pattern * (DAY // len(pattern))
    witnesses = [
        replace(witness, entry=0)
        for witness in observe(requests)[::2]
        if witness.hash is not None
    ]
    expected, stops = outcome(requests, witnesses, strides=False)
    result, batches = outcome(requests, witnesses, strides=True)
    assert result == expected
    assert batches < stops / 10


@pytest.mark.parametrize("what", ["hash", "revision", "auth"])
@pytest.mark.parametrize(
    "entry",
    [PER_HASH, DAY // 2, DAY - PER_HASH, DAY],
    ids=["start", "middle", "end", "last"],
)
def test_one_wrong_witness_in_a_stride_stops_the_replay(what, entry):
    requests = [PUT] * DAY
    witnesses = falsified(observe(requests), entry, what)
    expected, _ = outcome(requests, witnesses, strides=False)
    assert "the last matching point is" in expected
    result, batches = outcome(requests, witnesses, strides=True)
    assert result == expected
    assert batches <= 3 * PER_HASH  # the second attempt also takes strides


@pytest.mark.parametrize("per_hash", [PER_HASH, 2 * DAY], ids=["hashes", "no hashes"])
def test_divergences_that_cancel_out_are_found(per_hash):
    requests = [PUT] * 20 + [PUT, NO_OP] + [PUT] * 20
    swapped = [PUT] * 20 + [NO_OP, put(b"b")] + [PUT] * 20
    witnesses = observe(requests, per_hash)
    expected, _ = outcome(swapped, witnesses, strides=False)
    assert "the last matching point is revision 21 " in expected
    assert outcome(swapped, witnesses, strides=True)[0] == expected


@pytest.mark.parametrize("trusts", [False, True], ids=["stops", "trusted"])
@pytest.mark.parametrize("puts", [0, PER_HASH], ids=["at the start", "after a hash"])
def test_mismatch_at_the_last_verified_revision_ends_the_second_attempt(puts, trusts):
    """While no key changes, the wrong witness is inside a stride in both attempts."""
    requests = [PUT] * puts + [LEASE] * PER_HASH + [PUT] * PER_HASH
    witnesses = falsified(observe(requests), puts + 2, "auth")
    result, _ = outcome(requests, witnesses, strides=True, trusts=trusts)
    if trusts:
        position, result = result
        assert position == (puts + PER_HASH + 1, len(requests) + 1)
    assert "auth revision is 1, expected 2" in result
    assert f"the last matching point is revision {puts + 1} " in result


def test_stride_with_failed_writes_is_repeated_if_its_hash_is_unavailable():
    requests = [PUT, NO_OP] * 6
    witnesses = observe(requests)
    with patch.multiple(Etcd, hash=lambda _: None, past_hashes=lambda *_: {}):
        result, _ = outcome([NO_OP, PUT, *requests[2:]], witnesses, strides=True)
    assert "the replay reached revision 1 at entry 1" in result


REQUESTS = st.sampled_from([PUT, PUT, PUT, NO_OP, LEASE, COMPACT, USER])


@given(
    requests=st.lists(REQUESTS, min_size=20, max_size=50),
    per_hash=st.sampled_from([1, 3, 7, 100]),
    change=st.none() | st.tuples(st.integers(0, 19), REQUESTS | st.just(put(b"b"))),
    target=st.just(END) | st.integers(1, 30),
    trusts=st.booleans(),
)
def test_strides_do_not_change_the_outcome(requests, per_hash, change, target, trusts):
    witnesses = observe(requests, per_hash)
    if change:
        position, request = change
        requests = [*requests[:position], request, *requests[position + 1 :]]
    expected, result = (
        outcome(requests, witnesses, strides=strides, target=target, trusts=trusts)[0]
        for strides in (False, True)
    )
    assert result == expected
