"""Replaying a WAL in Python reproduces the state of real etcd releases.

Requests whose effect depends on the release are left for etcd to replay.
"""

from pathlib import Path

import pytest

from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state import keys
from etcdops.formats.etcd_state import snapshots as states
from etcdops.formats.etcd_state.state import DISARM, NOSPACE, RAISE, State
from etcdops.formats.etcd_state.users import UnsupportedRequest, Users
from etcdops.recovery.replay.python_replayer import PythonReplayer
from etcdops.recovery.replay.replay_input import LoggedRequest
from tests.support.recordings import snapshots
from tests.support.recordings.etcd_states import (
    VERSIONS,
    content,
    put,
    repeated,
    state_in,
    whole,
)


@pytest.fixture
def state(tmp_path: Path):
    with states.empty_state(tmp_path) as empty:
        yield empty


def send(state: State, kind: str, *fields: tuple[int, int | bytes]) -> int:
    """Apply a request and return the number of keys that it changed."""
    return len(state.apply(Request(kind, "", 0, message(*fields))))


@pytest.mark.parametrize("has_backup", [True, False])
@pytest.mark.parametrize("version", VERSIONS)
def test_replayed_wal_matches_etcds_state(version, has_backup, tmp_path):
    base = put(f"{version}.middle.db", tmp_path) if has_backup else None
    end = put(f"{version}.end.db", tmp_path)
    with (
        repeated(content(f"{version}.wal"), base, tmp_path) as state,
        state_in(end) as expected,
    ):
        assert whole(state) == whole(expected)
        assert states.keys_match(state, end)


@pytest.mark.parametrize("size", [0, 1000])
def test_pending_key_limit_does_not_affect_the_result(size, tmp_path, monkeypatch):
    monkeypatch.setattr(keys, "MAX_PENDING_BYTES", size)
    with repeated(content(f"{VERSIONS[-1]}.wal"), None, tmp_path) as state:
        assert states.keys_match(state, put(f"{VERSIONS[-1]}.end.db", tmp_path))


def test_recorded_states_cover_every_minor_version():
    assert [version[:3] for version in VERSIONS] == ["3.4", "3.5", "3.6", "3.7"]


@pytest.mark.parametrize("name", snapshots.NAMES)
def test_keys_can_be_loaded_at_a_past_revision(name, tmp_path):
    source = snapshots.put(tmp_path / "source.db", snapshots.content(name))
    info = verify_snapshot(source)
    revisions = range(info.compact_revision or 1, info.revision + 1)
    for revision in revisions[:: max(1, len(revisions) // 4)]:
        last = {c.key: c for c in read_changes(source) if c.changed <= revision}
        with states.empty_state(tmp_path) as state:
            states.load(state, source, revision)
            loaded = set(state.keys.with_prefix(b""))
        assert loaded == {change for change in last.values() if change.version}


@pytest.mark.parametrize("fault", ["missing", "added", "value", "stale", "deleted"])
def test_any_key_difference_is_detected(fault, tmp_path):
    source = snapshots.put(tmp_path / "source.db", snapshots.content("3.6.16"))
    # Revision 35 changed pod-30, and revision 36 deleted pod-29.
    loaded = {"stale": 34, "deleted": 35}.get(fault, 36)
    with states.empty_state(tmp_path) as state:
        states.load(state, source, loaded)
        assert states.keys_match(state, source)
        state.revision = 35 if fault == "stale" else 36
        changed = state.keys.get(b"/registry/pods/default/pod-30")
        if fault == "missing":
            state.keys.delete(b"/after", 36)
        elif fault == "added":
            state.keys.put(KeyValue(b"/new", b"", 36), 36, 1)
        elif fault == "value":
            other = KeyValue(changed.key, b"other", 35, 0, changed.version)
            state.keys.put(other, changed.created, 0)
        assert not states.keys_match(state, source)


def test_request_during_a_corrupt_alarm_is_unsupported(state):
    send(state, "put", (1, b"a"))
    send(state, "alarm", (1, RAISE), (2, 5), (3, 2))
    with pytest.raises(UnsupportedRequest, match="CORRUPT"):
        send(state, "delete", (1, b"a"))
    send(state, "alarm", (1, DISARM), (2, 5), (3, 2))
    assert send(state, "delete", (1, b"a")) == 1


def test_nospace_alarm_allows_only_deletions(state):
    step = message((2, message((1, b"b"))))
    send(state, "put", (1, b"a"))
    send(state, "alarm", (1, RAISE), (2, 5), (3, NOSPACE))
    assert send(state, "put", (1, b"b")) == 0
    assert send(state, "txn", (3, step), (2, message((3, message((1, b"a")))))) == 0
    send(state, "lease grant", (1, 60), (2, 7))
    assert state.leases == set()
    with pytest.raises(UnsupportedRequest, match="nested put"):
        send(state, "txn", (2, message((4, message((2, step))))))
    assert send(state, "delete", (1, b"a")) == 1


def test_transaction_with_a_stale_auth_revision_is_rejected(state):
    def transaction(step: bytes, auth_revision: int) -> int:
        request = Request("txn", "root", 0, message((2, step)), auth_revision)
        return len(state.apply(request))

    state.users = Users(is_enabled=True, revision=5, users={b"root": {b"root"}})
    step = message((2, message((1, b"a"))))
    assert transaction(step, auth_revision=4) == 0
    assert transaction(step, auth_revision=5) == 1
    with pytest.raises(
        UnsupportedRequest, match="is missing a permission"
    ):  # older releases skip the check
        transaction(message((4, message((2, step)))), auth_revision=4)


PUT = message((1, b"a"))
UNKNOWN = message((50, 1))


@pytest.mark.parametrize(
    "entry",
    [
        pytest.param(message((4, PUT + UNKNOWN)), id="in a put"),
        pytest.param(message((4, PUT)) + UNKNOWN, id="beside a put"),
        pytest.param(message((4, PUT), (100, UNKNOWN)), id="in the header"),
        pytest.param(message((6, message((2, message((5, PUT)))))), id="operation"),
        pytest.param(message((6, message((2, message((4, UNKNOWN)))))), id="nested"),
        pytest.param(message((8, UNKNOWN)), id="in a grant"),
        pytest.param(message((8, b"")) + UNKNOWN, id="beside a grant"),
    ],
)
def test_unknown_field_is_unsupported(state, entry):
    logged = LoggedRequest(entry, parse_request(WalEntry(1, 1, entry)))
    with pytest.raises(UnsupportedRequest, match="unknown"):
        PythonReplayer(state).apply([logged])


def test_transactions_nest_as_deeply_as_etcd_allows(state):
    step = message((2, message((1, b"a"))))
    for _ in range(126):
        step = message((4, message((2, step))))
    assert send(state, "txn", (2, step)) == 1


@pytest.mark.parametrize(
    ("relation", "target", "holds"), [(9, 0, True), (0, 9, True), (1, 9, False)]
)
def test_condition_with_an_unknown_enum_value_is_evaluated(
    state, relation, target, holds
):
    condition = message((1, relation), (2, target), (3, b"a"), (4, 5))
    step = message((2, message((1, b"a"))))
    assert send(state, "txn", (1, condition), (2, step)) == holds


def test_undecodable_request_is_reported_as_damage(state):
    with pytest.raises(DamagedData, match="a txn after revision 1 cannot be read"):
        send(state, "txn", (2, message((4, b"\xff"))))


def test_undecodable_snapshot_key_is_reported_as_damage(state, tmp_path):
    damaged = snapshots.content("3.6.16").replace(b"\x0a\x06/after", b"\xff" * 8)
    source = snapshots.put(tmp_path / "source.db", damaged)
    with pytest.raises(DamagedData, match=r"source\.db: is damaged"):
        states.load(state, source, 36)


def test_unknown_request_type_is_unsupported(state):
    with pytest.raises(UnsupportedRequest, match="unknown type 77"):
        send(state, "77")
