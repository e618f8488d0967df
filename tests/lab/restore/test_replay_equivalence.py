"""Both replay implementations, compared with real etcd releases.

The tests send random requests, and requests that releases treat differently.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.wal_entries import last_entry_in, parse_request
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.recovery.replay.etcd_requests import SKIPPED_KINDS
from etcdops.recovery.replay.python_replayer import PythonReplayer
from etcdops.recovery.replay.replay_input import LoggedRequest
from tests.support.hosts import NEW, OLD, PATCH
from tests.support.local_etcd.random_requests import Body, RandomClient, coded
from tests.support.local_etcd.recorded import Recorded, held_in, put, txn
from tests.support.phrases import phrase
from tests.support.recordings.etcd_states import state_in, whole

pytestmark = pytest.mark.slow
# Each of these releases applies some request differently from the previous one.
RELEASES = ["3.4.23", "3.5.1", "3.5.16", "3.5.30", "3.6.14", "3.7.1"]


def send_unchecked(live: Recorded, body: Body, user: str, error: str) -> None:
    """Send a transaction that etcd should reject with ``error``, but may accept.

    Patch releases of every minor version have been adding these checks.
    """
    response = live.etcd.ask_as(user, "kv/txn", body)
    assert response.get("succeeded") or error in response["message"]


def nested_put_while_full(live: Recorded) -> None:
    with live.full():
        send_unchecked(live, txn(txn=txn(put=put("/x"))), "root", "space exceeded")
    live.put("/balance", "100")
    revision = live.etcd.endpoint("status")["Status"]["header"]["revision"]
    unchanged = {"key": coded("/balance"), "target": "MOD", "mod_revision": revision}
    assert live.send(
        "kv/txn", txn(put=put("/balance", "80")) | {"compare": [unchanged]}
    )


def get_at_minus_one(live: Recorded) -> None:
    get = {"key": coded("/a"), "revision": -1}
    assert live.send("kv/txn", txn(range=get, put=put("/x")))


def get_of_compacted_revision(live: Recorded) -> None:
    assert live.send("kv/compaction", {"revision": 3})
    get = {"key": coded("/a"), "revision": 2}
    assert not live.send("kv/txn", txn(range=get, put=put("/x")))


def hashes_that_are_not_base64(live: Recorded) -> None:
    assert live.send("auth/user/add", {"name": "other", "hashedPassword": "abc"})
    for hashed in ("abc", "$2a$10$" + "a" * 53, "$2a$10$." + "a" * 52):
        change = {"name": "other", "hashedPassword": hashed}
        assert live.send("auth/user/changepw", change) == (live.version == "3.4.23")


def forbidden_in_transactions(live: Recorded) -> None:
    assert live.grant("WRITE", "/app/", "/app0")
    assert live.send("lease/grant", {"ID": 7, "TTL": 3600})
    live.put("/leased", lease=7)
    for body in (
        txn(txn=txn(put=put("/other"))),
        txn(put=put("/app/x", prev_kv=True)),
        txn(put=put("/app/x", lease=7)),
    ):
        send_unchecked(live, body, "app", "permission denied")


def forbidden_while_full(live: Recorded) -> None:
    live.put("/other")
    with live.full():
        is_deleted = live.send("kv/deleterange", {"key": coded("/other")}, "app")
    assert is_deleted == (live.version in RELEASES[:4])


def thirteen_permissions(live: Recorded) -> None:
    assert live.send("auth/role/delete", {"role": "app"})
    assert live.send("auth/role/add", {"name": "app"})
    assert live.send("auth/user/grant", {"user": "app", "role": "app"})
    for number in range(1, 12):
        assert live.grant("READWRITE", f"/k{number:02}")
    assert live.grant("READWRITE", "/a/", "/a0")
    assert live.grant("READWRITE", "/a/")
    assert live.grant("READ", "/a/", "/a0")
    live.send("kv/put", put("/a/x"), "app")  # The result depends on the Go version.


def empty_ranges(live: Recorded) -> None:
    assert live.grant("READ", "/z", "/a") == (live.version in RELEASES[:2])
    assert live.grant("READ", "") == (live.version in RELEASES[:2])


@pytest.mark.parametrize("version", RELEASES)
def test_replay_handles_requests_that_releases_treat_differently(
    live: Recorded,
) -> None:
    """There is no witness, so the Python replayer must detect ambiguity by itself."""
    live.put("/balance", "100")
    for sequence in (
        nested_put_while_full,
        get_at_minus_one,
        get_of_compacted_revision,
        Recorded.add_users,
        hashes_that_are_not_base64,
        forbidden_in_transactions,
        forbidden_while_full,
        thirteen_permissions,
        empty_ranges,
    ):
        print(sequence.__name__)
        live.back_up()
        sequence(live)
        live.put("/later", sequence.__name__)
        live.check()


@pytest.mark.parametrize("version", ["3.4.23", "3.6.14"])
def test_python_replay_continues_while_users_change(live: Recorded, capsys) -> None:
    """etcd rejects a transaction that was in flight while users changed."""

    def rejected() -> int:
        """Count transactions whose auth revision predates the preceding role change."""
        requests = filter(None, map(parse_request, live.etcd.entries()))
        number = changed_at = 0
        for request in requests:
            if request.kind == "role add":
                changed_at = request.auth_revision
            number += request.kind == "txn" and request.auth_revision <= changed_at
        return number

    def send(number: int) -> None:
        if number % 4:
            live.send("kv/txn", txn(put=put(f"/{number}")))
        else:
            live.send("auth/role/add", {"name": f"role{number}"})

    live.add_users()
    live.put("/a")
    live.back_up()
    with ThreadPoolExecutor(8) as clients:
        for first in range(0, 2000, 100):
            list(clients.map(send, range(first, first + 100)))
            if rejected():
                break
    assert rejected()
    live.check()
    assert phrase("falling back to a real etcd") not in capsys.readouterr().err


@pytest.mark.parametrize("version", ["3.4.23"])
def test_replay_onto_a_backup_whose_index_is_too_low(live: Recorded) -> None:
    live.put("/a")
    with live.full():
        assert live.send("kv/deleterange", {"key": coded("/a")})
        assert not live.send("kv/put", put("/x"))
    live.back_up()
    live.put("/b")
    live.check()

    assert not live.send("kv/put", put("/x", lease=7))
    assert live.send("lease/grant", {"ID": 7, "TTL": 3600})
    live.back_up()
    live.put("/c")
    live.check()

    # After a backup, only a witness can distinguish the outcomes of these requests.
    live.back_up()
    live.put("/x", lease=7)
    assert not live.send("lease/grant", {"ID": 7, "TTL": 3600})
    live.put("/d")
    live.look()
    live.check()


@pytest.mark.parametrize("version", ["3.5.1"])
def test_replay_onto_a_backup_whose_index_is_too_high(live: Recorded) -> None:
    """About one in twenty backups of a busy cluster has an index that is too high.

    This test raises the index by hand. A witness is required if the missing write
    equals the previous one.
    """
    live.put("/a", "first")
    for needs_witness in (False, True):
        live.back_up()
        assert live.base
        live.put("/a", "second")
        with Database(live.base.path) as db, live.base.path.open("r+b") as file:
            file.seek(db.value_offset(b"meta", b"consistent_index"))
            file.write(live.look().entry.to_bytes(8))
        if not needs_witness:
            live.witnesses.clear()
        live.check()


@pytest.mark.parametrize("version", ["3.6.14"])
def test_replayed_database_is_no_larger_than_the_original(live: Recorded) -> None:
    live.back_up()
    for first in range(0, 4000, 20):
        puts = [put(f"/{first + number}", "v" * 4200) for number in range(20)]
        assert live.send("kv/txn", {"success": [{"request_put": one} for one in puts]})
    own = live.snapshot("live")
    replayed = live.replayed()
    assert held_in(replayed) == held_in(own.path)
    assert replayed.stat().st_size <= own.info.size


def python_agrees_or_doubts(live: Recorded, client: RandomClient, count: int) -> int:
    """Send up to ``count`` requests, and return how many Python could replay."""
    client.end_alarms()
    live.put("/start")
    base = live.snapshot("start")
    done = last_entry_in(base.path)
    with state_in(base.path) as state:
        for number in range(count):
            client.send(1)
            new = [entry for entry in live.etcd.entries() if entry.index > done]
            done += len(new)
            batch = [
                LoggedRequest(entry.data, request)
                for entry in new
                if (request := parse_request(entry))
                and request.kind not in SKIPPED_KINDS
            ]
            try:
                PythonReplayer(state).apply(batch)
            except UnsupportedRequest:
                return number
            status = live.etcd.ask_as("root", "maintenance/status", {})
            assert state.revision == int(status["header"]["revision"])
        with state_in(live.snapshot("end").path) as expected:
            assert whole(state) == whole(expected)
        if not state.alarms and live.etcd.all_keys():
            assert state.keys.hash(state.compacted) == live.look().hash
    return count


@pytest.mark.parametrize("version", ["3.4.23", "3.5.16", OLD, PATCH, NEW])
def test_replay_of_random_requests_matches_etcd(live: Recorded) -> None:
    client = RandomClient(live.etcd, seed=2)
    for action in ("enable", "disable", "enable"):
        client.send(200)
        assert sum(python_agrees_or_doubts(live, client, 12) for _ in range(8)) > 20
        client.end_alarms()
        live.look()
        client.set_authentication(action)
    live.check()
    live.back_up()
    client.send(300)
    client.end_alarms()
    assert live.look().revision > 200
    live.check()
