"""A log leads to what real releases held after random requests, and a state is read and
written without loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.errors import DamagedData, Refused
from etcdops.etcd_files.log_entries import Request
from etcdops.etcd_files.protobuf import message
from etcdops.etcd_files.read_keys import read_changes
from etcdops.etcd_files.verify import verify_snapshot
from etcdops.etcd_state import keys
from etcdops.etcd_state import snapshots as states
from etcdops.etcd_state.keys import Stored
from etcdops.etcd_state.state import CORRUPT, DISARM, RAISE, Lease, State
from tests.unit import snapshots
from tests.unit.states import VERSIONS, content, put, repeated, state_in, whole


@pytest.fixture
def state(tmp_path: Path):
    with states.empty_state(tmp_path) as empty:
        yield empty


def send(state: State, kind: str, *fields: tuple[int, int | bytes]) -> int:
    """How many keys a request changes."""
    return len(state.apply(Request(kind, "", 0, message(*fields))))


@pytest.mark.parametrize("has_backup", [True, False])
@pytest.mark.parametrize("version", VERSIONS)
def test_a_log_leads_to_what_etcd_holds(version, has_backup, tmp_path):
    base = put(f"{version}.middle.db", tmp_path) if has_backup else None
    end = put(f"{version}.end.db", tmp_path)
    with (
        repeated(content(f"{version}.wal"), base, tmp_path) as state,
        state_in(end) as expected,
    ):
        assert whole(state) == whole(expected)
        assert states.has_keys_of(state, end)


@pytest.mark.parametrize("size", [0, 1000])
def test_it_does_not_matter_how_many_keys_wait(size, tmp_path, monkeypatch):
    monkeypatch.setattr(keys, "MOST_WAITING", size)
    with repeated(content(f"{VERSIONS[-1]}.wal"), None, tmp_path) as state:
        assert states.has_keys_of(state, put(f"{VERSIONS[-1]}.end.db", tmp_path))


def test_releases_are_covered():
    assert [version[:3] for version in VERSIONS] == ["3.4", "3.5", "3.6", "3.7"]


@pytest.mark.parametrize("version", VERSIONS)
def test_a_state_is_written_whole_and_always_the_same(version, tmp_path):
    with state_in(put(f"{version}.end.db", tmp_path)) as state:
        for name in "ab":
            states.save(state, tmp_path / name)
        with state_in(tmp_path / "a") as read:
            assert whole(read) == whole(state)
            assert read.users == state.users
    assert (tmp_path / "a").read_bytes() == (tmp_path / "b").read_bytes()


@pytest.mark.parametrize("name", snapshots.NAMES)
def test_the_keys_of_a_revision_in_the_history(name, tmp_path):
    source = snapshots.put(tmp_path / "source.db", snapshots.content(name))
    info = verify_snapshot(source)
    revisions = range(info.compact_revision or 1, info.revision + 1)
    for revision in revisions[:: max(1, len(revisions) // 4)]:
        last = {c.key: c for c in read_changes(source) if c.changed <= revision}
        target = tmp_path / f"{revision}.db"
        with states.empty_state(tmp_path) as state:
            states.load(state, source, revision)
            states.save(state, target)
        assert set(read_changes(target)) == {c for c in last.values() if c.version}
        assert verify_snapshot(target).revision == revision


@pytest.mark.parametrize("fault", ["missing", "added", "value", "stale", "deleted"])
def test_any_other_key_is_noticed(fault, tmp_path):
    source = snapshots.put(tmp_path / "source.db", snapshots.content("3.6.16"))
    # revision 35 has changed pod-30, and 36 has deleted pod-29
    loaded = {"stale": 34, "deleted": 35}.get(fault, 36)
    with states.empty_state(tmp_path) as state:
        states.load(state, source, loaded)
        assert states.has_keys_of(state, source)
        state.revision = 35 if fault == "stale" else 36
        changed = state.keys.get(b"/registry/pods/default/pod-30")
        if fault == "missing":
            state.keys.delete(b"/after", 36)
        elif fault == "added":
            state.keys.put(Stored(b"/new", 36, 36, 1), 1)
        elif fault == "value":
            state.keys.put(changed._replace(value=b"other"), 0)
        assert not states.has_keys_of(state, source)


def test_a_lease_that_has_ended_is_added_again(state):
    send(state, "lease grant", (1, 600), (2, 7))
    send(state, "lease grant", (1, 600), (2, 8))
    for key, lease in ((b"a", 7), (b"b", 7), (b"c", 8), (b"d", 0)):
        send(state, "put", (1, key), (3, lease))
    del state.leases[7]
    assert states.add_ended_leases(state) == 2
    assert state.leases == {7: Lease(30), 8: Lease(600)}


def test_what_is_left_of_a_lease(state):
    send(state, "lease grant", (1, 600), (2, 7))
    checkpoints = [(1, message((1, id_), (2, 50))) for id_ in (7, 8)]
    send(state, "lease checkpoint", *checkpoints)
    assert state.leases == {7: Lease(600, 50)}


def test_nothing_changes_while_the_data_is_corrupt(state):
    send(state, "put", (1, b"a"))
    send(state, "alarm", (1, RAISE), (2, 5), (3, CORRUPT))
    assert send(state, "delete", (1, b"a")) == 0
    send(state, "alarm", (1, DISARM), (2, 5), (3, CORRUPT))
    assert send(state, "delete", (1, b"a")) == 1


def test_the_password_in_a_log_of_3_4_is_hashed(state):
    import bcrypt

    send(state, "user add", (1, b"anna"), (2, b"secret"))
    assert bcrypt.checkpw(b"secret", state.users.users[b"anna"].password)


def test_as_many_levels_of_transactions_as_etcd_allows(state):
    step = message((2, message((1, b"a"))))
    for _ in range(126):
        step = message((4, message((2, step))))
    assert send(state, "txn", (2, step)) == 1


@pytest.mark.parametrize(
    ("relation", "target", "holds"), [(9, 0, True), (0, 9, True), (1, 9, False)]
)
def test_a_condition_with_an_unknown_number(state, relation, target, holds):
    condition = message((1, relation), (2, target), (3, b"a"), (4, 5))
    step = message((2, message((1, b"a"))))
    assert send(state, "txn", (1, condition), (2, step)) == holds


def test_a_request_that_cannot_be_read(state):
    with pytest.raises(DamagedData, match="a txn after revision 1 cannot be read"):
        send(state, "txn", (2, message((4, b"\xff"))))


def test_a_key_of_a_snapshot_that_cannot_be_read(state, tmp_path):
    damaged = snapshots.content("3.6.16").replace(b"\x0a\x06/after", b"\xff" * 8)
    source = snapshots.put(tmp_path / "source.db", damaged)
    with pytest.raises(DamagedData, match=r"source\.db: is damaged"):
        states.load(state, source, 36)


def test_a_request_of_a_newer_etcd_is_not_passed_over(state):
    with pytest.raises(Refused, match="unknown kind 77"):
        send(state, "77")
