"""Synthetic WALs on fake hosts."""

from collections.abc import Iterable

import pytest

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message
from etcdops.host_results import HostResults
from etcdops.recovery.execution import executor
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import NAMES
from tests.support.builders.probes import asked
from tests.support.fakes.hosts import FakeHost

WAL = "/var/lib/etcd/default.etcd/member/wal"
CLUSTER = 0xC1
Record = tuple[int, bytes]


def set_members(monkeypatch: pytest.MonkeyPatch, *members: View) -> None:
    """Set the views that the recovery executor gets from members without WALs."""

    def ask(run: Run, also: Probes) -> HostResults[View]:
        views = [asked(member, *also) for member in members]
        return HostResults(dict(zip(NAMES, views, strict=False)))

    monkeypatch.setattr(executor, "query_members", ask)
    monkeypatch.setattr(executor.rollback, "find", lambda *_: None)


def put(index: int, term: int = 1) -> Record:
    request = message((4, message((1, b"/%d" % index), (2, b"term %d" % term))))
    return wal.ENTRY, message((1, 0), (2, term), (3, index), (4, request))


def new_member(index: int) -> Record:
    return wal.ENTRY, message((1, 1), (2, 1), (3, index), (4, b"member"))


def commit(index: int) -> Record:
    return wal.STATE, message((1, 1), (3, index))


def snapshot(index: int) -> Record:
    return wal.SNAPSHOT, message((1, index), (2, 1))


def committed(first: int, last: int) -> list[Record]:
    return [*map(put, range(first, last + 1)), commit(last)]


def encode(records: Iterable[Record], cluster: int = CLUSTER) -> bytes:
    """Return a WAL file; a ``DAMAGED`` record becomes an entry with a bad checksum."""
    data = b""
    checksum = 0
    head = [(wal.CHECKSUM, b""), (wal.METADATA, message((1, 5), (2, cluster)))]
    for kind, content in (*head, *records):
        checksum = crc32c(checksum, content) + (kind == wal.DAMAGED)
        data += wal.encode_record(max(kind, wal.ENTRY * (kind < 0)), content, checksum)
    return data


def write(
    host: FakeHost,
    records: Iterable[Record],
    number: int = 0,
    first: int = 0,
    directory: str = WAL,
    cluster: int = CLUSTER,
) -> None:
    path = host.path(f"{directory}/{number:016x}-{first:016x}.wal")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(encode(records, cluster))
    host.program("nice", 'shift 5; exec "$@"')  # also skips ionice
