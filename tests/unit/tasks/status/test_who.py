"""Per-client totals from real WALs, and slow requests from a real journal."""

import io
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from etcdops import host_scripts
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.wal_entries import parse_request
from etcdops.remote.hosts.script_report import Report
from etcdops.tasks.keys.history.wal_summary import wal_script
from etcdops.tasks.status import slow_requests
from etcdops.tasks.status.who import (
    Client,
    waiting_clients,
    writing_clients,
)
from tests.support.builders.cluster_state import config
from tests.support.host_script_sources import functions_of
from tests.support.recordings.wal_files import (
    CLIENTS,
    NAMES,
    ZEROS,
    log,
    read,
    requests,
)

pytestmark = pytest.mark.linux

SINCE = "2026-12-20T14:31:02Z"


def run(directory: Path, script: str, *words: str, stdin: str = "") -> str:
    script = script.replace("/var/lib/etcd/default.etcd", str(directory))
    return subprocess.run(
        ["sh", "-c", script.replace("/var/lib/etcdops", str(directory)), "", *words],
        env={"PATH": f"{directory}:/usr/bin:/bin"},
        input=stdin,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    ).stdout


def sum_log(directory: Path, name: str, prefix: str = "") -> str:
    """Return the report of a member whose WAL is the sample ``name``."""
    wal = directory / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / "0-0.wal").write_bytes(log(name) + ZEROS)
    return run(directory, wal_script().text, "1", SINCE, prefix.encode().hex())


def sums(directory: Path, name: str, prefix: str = "") -> dict[str, Client]:
    clients = writing_clients(Report(sum_log(directory, name, prefix)), config(), {})
    return {client.name: client for client in clients}


@pytest.mark.parametrize("name", NAMES)
def test_awk_totals_match_the_python_wal_reader(name: str, tmp_path: Path) -> None:
    """files/status/who-writes.awk and wal_entries.py parse the same format."""
    counted = Counter[tuple[str, int, str]]()
    for row in Report(sum_log(tmp_path, name)).rows:
        if row[0] == "written":
            _, client, member, _, writes, size = row
            who = bytes.fromhex(client).decode(), int(member)
            counted[*who, "writes"] += int(writes)
            counted[*who, "bytes"] += int(size)
    expected = Counter[tuple[str, int, str]]()
    for entry in read(name):
        request = parse_request(entry)
        if request and request.kind in ("put", "delete", "txn"):
            expected[request.client, request.member, "writes"] += 1
            expected[request.client, request.member, "bytes"] += len(entry.data)
    assert counted == expected
    assert expected


def test_writes_are_grouped_by_key_prefix(tmp_path: Path) -> None:
    shop = sums(tmp_path, CLIENTS[0])["shop"]
    assert shop.prefixes == {b"/a/": 3, b"/": 1, b"/b/": 1, b"/c/": 1, b"": 1}


def test_prefix_filter_counts_only_matching_writes(tmp_path: Path) -> None:
    """The filter also matches keys that are not the first in their transaction."""
    clients = sums(tmp_path, CLIENTS[0], "/b/")
    # Two of shop's transactions delete all keys that start with /b.
    assert {name: client.writes for name, client in clients.items()} == {
        "shop": 3,
        "root": 1,
    }


def test_entries_overwritten_by_a_new_leader_are_not_counted(tmp_path: Path) -> None:
    (client,) = sums(tmp_path, "overwritten").values()
    kinds = [request.kind for request in requests("overwritten")]
    assert client.writes == kinds.count("put")


def test_gap_in_the_wal_is_reported(tmp_path: Path) -> None:
    """The member was down for so long that it received a snapshot instead."""
    (tmp_path / "times.applied").write_text("2026-12-20T14:00:00Z 1 5\n")
    (tmp_path / "times.cluster").write_text("1\n")
    records = wal.records(io.BytesIO(log("snapshot")))
    indexes = [
        read_fields(data)[0][3] for kind, data, *_ in records if kind == wal.ENTRY
    ]
    gap = next(index for index in range(6, indexes[-1]) if index not in indexes)
    assert f"missing\t{gap}\n" in sum_log(tmp_path, "snapshot")


RECORDS = """\
2026-12-20T14:00:00Z 10 5
2026-12-20T14:30:00Z 20 15
2026-12-20T14:31:00Z 30 25
2026-12-20T14:32:00Z 40 35
"""
BEGIN = 'find_start "$@"; echo "$time" "$revision" "$entry"; log_files "${entry:-0}"; echo $files'


@pytest.mark.parametrize(
    ("words", "entry", "files"),
    [
        (("7", "1", SINCE, "0", "9"), 25, "1-14.wal"),
        (("7", "1", "2026-12-20T13:00:00Z", "0", "9"), 15, "0-a.wal 1-14.wal"),
        (("7", "1", "2026-12-20T13:00:00Z", "0", "1"), 25, "1-14.wal"),
        (("7", "2", "39", "0", "9"), 25, "1-14.wal"),
        (("7", "2", "20", "25", "9"), 25, "1-14.wal"),
    ],
    ids=["time", "before the log", "too much", "revision", "compacted"],
)
def test_start_entry_and_wal_files_are_chosen_from_the_records(
    words: tuple[str, ...], entry: int, files: str, tmp_path: Path
) -> None:
    wal = tmp_path / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / "0-a.wal").touch()
    (wal / "1-14.wal").touch()
    (tmp_path / "times.applied").write_text(RECORDS)
    (tmp_path / "times.cluster").write_text("7\n")
    first, second = run(
        tmp_path, f"{functions_of(host_scripts.WHO_WRITES)}\n{BEGIN}", *words
    ).splitlines()
    assert first.split()[2] == str(entry)
    assert second == files


def test_records_from_before_a_restore_are_ignored(tmp_path: Path) -> None:
    wal = tmp_path / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / "0-0.wal").touch()
    (tmp_path / "times.applied").write_text(RECORDS)
    (tmp_path / "times.cluster").write_text("6\n")
    script = f"{functions_of(host_scripts.WHO_WRITES)}\n{BEGIN}"
    assert run(tmp_path, script, "7", "2", "39", "0", "9").split() == ["0-0.wal"]


@pytest.mark.parametrize(("newest", "output"), [("20", "1\n"), ("21", "total 0\n0\n")])
def test_wal_is_sent_only_if_a_record_predates_the_backup(
    newest: str, output: str, tmp_path: Path
) -> None:
    wal = tmp_path / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / "0-a.wal").touch()
    (tmp_path / "times.applied").write_text("2026-12-20T14:30:00Z 20 15\n")
    (tmp_path / "times.cluster").write_text("7\n")
    script = f"({host_scripts.WAL_SINCE.text}); echo $?"
    assert run(tmp_path, script, "7", "2", "1", newest) == output


# A log line from etcd 3.6.16.
SLOW = (
    '{{"level":"warn","caller":"v3rpc/interceptor.go:202","msg":"request stats",'
    '"time spent":"1.494077213s","remote":"198.18.40.101:51448","response type":'
    '"/etcdserverpb.KV/Put","request count":1,"request size":19,"response count":0,'
    '"response size":27,"request content":"{}"}}\n'
)


def slow(directory: Path, prefix: str = "") -> slow_requests.SlowRequests:
    script = f"SLOW_PREFIX='{prefix}'\n{host_scripts.SLOW_REQUESTS.text}"
    return slow_requests.parse(Report(run(directory, script)))


def test_slow_requests_are_grouped_by_client_and_prefix(tmp_path: Path) -> None:
    journal = tmp_path / "journal"
    journal.write_text(
        SLOW.format(r"key:\"/shop/a/b/c\" value_size:5 ") * 2
        + SLOW.format("TTL:60 ")
        + SLOW.format("TTL:60 ").replace("warn", "debug")
        + '{"level":"info","msg":"ready"}\n'
    )
    (tmp_path / "journalctl").write_text(f"#!/bin/sh\ncat {journal}\n")
    (tmp_path / "journalctl").chmod(0o755)
    address = "198.18.40.101"
    assert slow(tmp_path) == {(address, "/shop/a/"): 2, (address, ""): 1}
    assert slow(tmp_path, "/shop/a/b/") == {(address, "/shop/a/b/"): 2}
    found = slow(tmp_path, "/shop/")
    (client,) = waiting_clients({"etcd01": found, "etcd02": found})
    assert (client.name, client.slow) == (address, 4)
    assert client.members == {"etcd01": 2, "etcd02": 2}
