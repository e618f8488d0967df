"""Two snapshots are compared in both values and keys, whatever their compactions."""

from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from etcdops.formats.etcd_files.bbolt_writer import write_database
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.verify import seal
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.recovery.data_dir.key_comparison import KeyComparison, compare_keys
from etcdops.recovery.snapshots.snapshot import Snapshot
from tests.unit.recovery.data_dir.synthetic import record, write_snapshot


def snapshot(path: Path, writes: str, compacted: int = 0, lost: int = 0) -> Snapshot:
    """Write a snapshot in which 'a=1 a' puts and deletes a, at revisions 2 and 3.

    ``lost`` is the revision of a record that is missing.
    """
    changes = dict(enumerate((word.partition("=") for word in writes.split()), 2))
    kept = {key: n for n, (key, _, _) in changes.items() if n <= compacted}
    records = []
    for revision, (key, is_put, value) in changes.items():
        is_compacted = revision <= compacted and not (is_put and kept[key] == revision)
        fields = [(2, 2), (3, revision), (4, 1), (5, value.encode())] if is_put else []
        if not is_compacted and revision != lost:
            place = encode_revision(revision) + (b"" if is_put else b"t")
            records.append((place, message((1, key.encode()), *fields)))
    names = (b"finishedCompactRev", b"scheduledCompactRev") if compacted else ()
    meta = [(name, encode_revision(compacted)) for name in names]
    path.unlink(missing_ok=True)
    write_database(path, {b"key": records, b"members": [], b"meta": meta})
    return Snapshot(path.name, path, seal(path), None)


HISTORY = "a=1 b=1 c=1 a=2 c d=1 e=1"
SAME = KeyComparison()
CASES = {
    "equal": ((HISTORY,), (HISTORY,), SAME),
    "behind": (("a=1 b=1",), (HISTORY,), SAME),
    "compacted": ((HISTORY,), (HISTORY, 6), SAME),
    "wrong value": (("a=1 b=9 c=1",), (HISTORY,), KeyComparison(3, 3)),
    "wrong last value": (("a=1 b=9",), (HISTORY,), KeyComparison(3, 3)),
    "wrong compacted value": (
        (HISTORY.replace("b=1", "b=9"), 6),
        (HISTORY, 7),
        KeyComparison(3, 3),
    ),
    "lost record": ((HISTORY, 0, 4), (HISTORY,), KeyComparison(4, 4)),
    "lost compacted key": ((HISTORY, 6, 3), (HISTORY, 6), KeyComparison(3, 3)),
    "lost key, compacted after the other ends": (
        ("a=1 b=1 c=1",),
        (HISTORY, 6, 3),
        KeyComparison(is_complete=False),
    ),
    "wrong value, compacted after the other ends": (
        ("a=1 b=9 c=1",),
        (HISTORY, 6),
        KeyComparison(3, 3, is_complete=False),
    ),
    "older one has lost a key": (
        ("a=1 b=1 c=1", 4, 3),
        (HISTORY, 6),
        KeyComparison(3, 3, is_complete=False),
    ),
    "other key at the end": (("a=1 x=1",), (HISTORY,), KeyComparison(3, 3, True, True)),
    "skipped write": (("a=1 c=1 a=2",), (HISTORY,), KeyComparison(3, 4, True, True)),
    "compacted at its end": ((HISTORY, 8), (HISTORY,), SAME),
    "lost key, compacted where the other ends": (
        ("a=1 b=1 c=1",),
        (HISTORY, 4, 3),
        KeyComparison(3, 3),
    ),
    "empty": (("",), (HISTORY,), SAME),
    "both empty": (("",), ("",), SAME),
    "other values to the end": (
        ("a=1 b=9 c=9",),
        (HISTORY,),
        KeyComparison(3, 4, is_fork=True),
    ),
    "other writes from the start": (
        ("x=1",),
        (HISTORY,),
        KeyComparison(2, 2, is_fork=True),
    ),
    "more writes after a lost record": (
        ("a=1 b=1 c=9", 0, 3),
        (HISTORY,),
        KeyComparison(3, 4, is_fork=True),
    ),
    "two wrong values": (("a=9 b=9 c=1",), (HISTORY,), KeyComparison(2, 3)),
}


@pytest.mark.parametrize(("first", "second", "expected"), CASES.values(), ids=CASES)
def test_comparison_finds_every_difference(tmp_path, first, second, expected):
    pair = snapshot(tmp_path / "1", *first), snapshot(tmp_path / "2", *second)
    assert compare_keys(*pair) == compare_keys(*reversed(pair)) == expected


def test_undecodable_record_in_the_compacted_history_is_a_difference(tmp_path):
    intact = [record(3, b"1")]
    damaged = [(encode_revision(2), record(2, b"long")[1][:-1]), *intact]
    first = write_snapshot(tmp_path / "1", intact, compacted=3)
    second = write_snapshot(tmp_path / "2", damaged, compacted=3)
    assert compare_keys(first, second) == KeyComparison(2, 2)


def test_damage_within_a_transaction_is_no_fork(tmp_path):
    place, data = record(2, b"1")
    pair = [
        write_snapshot(
            tmp_path / key,
            [(place, data), (place[:-1] + b"\1", record(2, b"1", key.encode())[1])],
        )
        for key in "xy"
    ]
    assert compare_keys(*pair) == KeyComparison(2, 2)


@settings(max_examples=60, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.data())
def test_intact_snapshots_never_differ(tmp_path, data):
    words = st.sampled_from(["a=1", "a=2", "a", "b=1", "b", "c=1"])
    history = data.draw(st.lists(words, min_size=1, max_size=10))
    pair = []
    for name in "12":
        length = data.draw(st.integers(1, len(history)))
        compacted = data.draw(st.integers(0, length + 1))
        pair.append(snapshot(tmp_path / name, " ".join(history[:length]), compacted))
    assert not compare_keys(*pair).first_different
