"""Strides on a real etcd: past hashes are comparable, and wrong witnesses are found."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer
from etcdops.recovery.store.witnesses import ReplayMismatch, Witness
from tests.support.hosts import NEW, OLD, VERSION
from tests.support.local_etcd.random_requests import coded
from tests.support.local_etcd.recorded import Recorded, held_in

ROUNDS = 12


def write_with_witnesses(live: Recorded) -> list[Witness]:
    """Overwrite, delete and recreate keys that were written before a compaction.

    Which of those a HashKV includes depends on its revision.
    """
    for number in range(ROUNDS):
        live.put(f"/{number}")
    assert live.send("kv/compaction", {"revision": ROUNDS, "physical": True})
    live.back_up()
    hashed = []
    for number in range(ROUNDS):
        live.put(f"/{number // 2}", "again")
        assert live.send("kv/deleterange", {"key": coded(f"/{number // 3}")})
        hashed.append(live.look())
    return hashed


def refusal(live: Recorded) -> str:
    with pytest.raises(ReplayMismatch) as caught:
        live.replayed()
    return caught.value.message


@pytest.mark.parametrize(
    "version",
    [VERSION, *(pytest.param(v, marks=pytest.mark.slow) for v in ("3.4.23", OLD, NEW))],
)
def test_stride_checks_every_hash_without_stopping(live: Recorded) -> None:
    hashed = write_with_witnesses(live)
    with patch.object(
        EtcdReplayer, "apply", autospec=True, side_effect=EtcdReplayer.apply
    ) as apply:
        assert held_in(live.replayed()) == held_in(live.snapshot("live").path)
    assert apply.call_count <= 2  # instead of at least one per round
    middle = hashed[ROUNDS // 2]
    live.witnesses[live.witnesses.index(middle)] = replace(middle, hash=1)
    assert f"last matching point is {hashed[ROUNDS // 2 - 1]}" in refusal(live)


@pytest.mark.slow
@pytest.mark.parametrize("version", [VERSION])
def test_wrong_hash_anywhere_in_a_stride_is_reported_as_without_strides(
    live: Recorded,
) -> None:
    hashed = write_with_witnesses(live)
    recorded = list(live.witnesses)
    for right in (hashed[0], hashed[ROUNDS // 2], hashed[-2], hashed[-1]):
        wrong = replace(right, hash=right.hash ^ 1)
        live.witnesses[:] = [wrong if each is right else each for each in recorded]
        with patch.object(replay, "plan_stride", return_value=None):
            expected = refusal(live)
        assert refusal(live) == expected
