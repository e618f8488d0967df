"""Where a replay starts if the backup's consistent index may be wrong."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.formats.etcd_state.state import DISARM, NOSPACE, RAISE
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.replay.first_entry import first_entries
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.store.witnesses import AuthWitness, Witness
from tests.unit.recovery.data_dir.synthetic import (
    NOOP,
    compact,
    delete,
    grant,
    history,
    put,
    record,
    write_snapshot,
)

INDEX = 10  # the consistent index of each backup
PUT = history(b"ab")  # k=a at revision 2, and k=b at revision 3
DELETED = [*PUT, record(4, None)]
MEMBER = 5
LEASE = 7
ALARMED = {"alarm": [(message((1, MEMBER), (2, NOSPACE)), b"")]}
LEASED = {"leases": [LEASE]}
USE = put(b"c", lease=LEASE)


def candidates(
    directory: Path,
    release: str,
    requests: Sequence[bytes | Exception],
    records: Any = PUT,
    witnesses: Sequence[Witness | AuthWitness] = (),
    **buckets: Any,
) -> list[int]:
    """Return the first entries for a WAL whose ``requests`` start at ``INDEX``."""
    known: list[Witness | AuthWitness] = []

    def entries(first: int) -> Iterator[WalEntry | None]:
        yield None
        for index, request in enumerate(requests[first - INDEX :], first):
            if isinstance(request, Exception):
                raise request
            # As in the archive, a witness is read along with the entries before it.
            known.extend(witness for witness in witnesses if witness.entry == index)
            yield WalEntry(index, 1, request)

    base = write_snapshot(directory / "a.db", records, entry=INDEX, **buckets)
    return first_entries(ReplayInput(base, release, entries, known))


def txn(number: int, *fields: tuple[int, int | bytes]) -> bytes:
    return root_request("txn", (2, message((number, message(*fields)))))


def alarm(action: int, member: int = MEMBER) -> bytes:
    return root_request("alarm", (1, action), (2, member), (3, NOSPACE))


def test_replay_without_a_backup_starts_at_the_first_entry() -> None:
    assert first_entries(ReplayInput(None, "3.4.23", lambda first: iter(()))) == [1]


def test_index_of_a_current_release_is_trusted(tmp_path: Path) -> None:
    assert candidates(tmp_path, "3.6.16", [put(b"x"), alarm(DISARM)]) == [11]


@pytest.mark.parametrize("release", ["3.4.23", "3.5.0", "3.6.16"])
def test_replayed_snapshot_continues_after_its_last_replayed_entry(
    tmp_path: Path, release: str
) -> None:
    base = replace(write_snapshot(tmp_path / "a.db", PUT, entry=INDEX), last_entry=25)
    assert first_entries(ReplayInput(base, release, lambda first: iter(()))) == [26]


# The entry at the index, the backup's history, and the candidates.
TOO_EARLY = {
    "same put": (put(b"b"), PUT, [11, 10]),
    "earlier put": (put(b"a"), PUT, [10]),
    "other key": (put(b"b", b"other"), PUT, [10]),
    "put that keeps the value": (txn(2, (1, b"k"), (5, 1)), PUT, [11, 10]),
    "put after a deletion": (txn(2, (1, b"k")), DELETED, [10]),
    "transaction that deletes": (txn(3, (1, b"k")), DELETED, [11, 10]),
    "repeatable deletion": (delete(), DELETED, [10]),
    "no history": (put(b"b"), [], [10]),
    "new user": (root_request("user add", (1, b"ann")), PUT, [11, 10]),
    "compaction": (compact(2), PUT, [10]),
    "no request": (NOOP, PUT, [10]),
    "unreadable": (OpsError("damaged"), PUT, [11]),
}


@pytest.mark.parametrize(
    ("entry", "records", "first"), TOO_EARLY.values(), ids=TOO_EARLY
)
def test_last_entry_of_3_5_0_is_applied_unless_the_backup_may_include_it(
    tmp_path: Path, entry: bytes, records: Any, first: list[int]
) -> None:
    assert candidates(tmp_path, "3.5.0", [entry], records) == first


def test_replay_of_3_5_0_starts_after_the_index_if_the_wal_is_empty(
    tmp_path: Path,
) -> None:
    assert candidates(tmp_path, "3.5.0", []) == [11]


# The entries after the index, the backup's buckets, and the candidates.
TOO_LOW = {
    "ordinary writes": ([put(b"c"), delete()], {}, [11]),
    "cleared alarm": ([NOOP, put(b"c"), alarm(DISARM)], {}, [14, 11]),
    "alarm that the backup still has": ([alarm(DISARM)], ALARMED, [11]),
    "alarm of another member": ([alarm(DISARM, 6)], ALARMED, [12, 11]),
    "alarm after the backup": ([alarm(RAISE), alarm(DISARM)], {}, [11]),
    "repeated disarm": ([alarm(DISARM), alarm(DISARM)], {}, [12, 11]),
    "two cleared alarms": ([alarm(DISARM), alarm(DISARM, 6)], {}, [13, 12, 11]),
    "not an alarm": ([compact(DISARM)], {}, [11]),
    "lease used before its grant": ([USE, put(b"d"), grant(LEASE)], LEASED, [14, 11]),
    "lease used after its grant": ([grant(LEASE), USE, grant(LEASE)], LEASED, [11]),
    "lease that no write has used": ([put(b"c"), grant(LEASE)], LEASED, [11]),
    "lease that the backup lacks": ([USE, grant(LEASE)], {"leases": [8]}, [11]),
    "lease revoked after the backup": (
        [USE, root_request("lease revoke", (1, LEASE)), grant(LEASE)],
        LEASED,
        [11],
    ),
    "lease is a member's ID": ([USE, alarm(RAISE, LEASE)], LEASED, [11]),
    "unsupported": ([UnsupportedRequest("unknown")], {}, [11]),
    "undecodable": ([message((4, b"\xff"))], LEASED, [11]),
}


@pytest.mark.parametrize(("entries", "buckets", "first"), TOO_LOW.values(), ids=TOO_LOW)
def test_replay_of_3_4_first_skips_the_writes_that_etcd_may_have_rejected(
    tmp_path: Path, entries: list[bytes], buckets: Any, first: list[int]
) -> None:
    assert candidates(tmp_path, "3.4.23", [alarm(DISARM), *entries], **buckets) == first


@pytest.mark.parametrize(
    ("witnesses", "first"),
    [
        ([AuthWitness(11, 9), Witness(None, 3, 12)], [14, 11]),
        ([Witness(None, 4, 12)], [11]),
        ([Witness(None, 3, 11), Witness(None, 4, 12), AuthWitness(12, 9)], [11]),
    ],
    ids=["revision of the backup", "later revision", "among others"],
)
def test_replay_of_3_4_never_skips_a_witnessed_write(
    tmp_path: Path, witnesses: list[Witness | AuthWitness], first: list[int]
) -> None:
    requests = [NOOP, NOOP, put(b"c"), alarm(DISARM)]
    assert candidates(tmp_path, "3.4.23", requests, witnesses=witnesses) == first
