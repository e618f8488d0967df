"""Which WALs the hosts report, and which entries are read from them."""

import re
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from etcdops import host_scripts
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.plan.catalog import with_hosts
from etcdops.recovery.plan.member_wal import FOREVER, TIMES, WALS
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.wal_reader import WalReader
from etcdops.recovery.store.archive.wal_archive import ArchiveReader, add_segment
from etcdops.recovery.store.local import LocalStore
from etcdops.task_spec import BUILT_IN
from tests.support.builders.host_wals import (
    WAL,
    commit,
    committed,
    new_member,
    put,
    snapshot,
    write,
)
from tests.support.builders.probes import asked
from tests.support.builders.wal_archives import catalog, piece
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings.snapshots import NOW, config

pytestmark = pytest.mark.linux

OLD_WAL = WAL.replace("/wal", "/old-wal")
ASIDE = "/var/lib/etcd/aside-1"
DAMAGED = (wal.DAMAGED, put(0)[1])


def timeline(hosts: FakeHosts) -> Timeline:
    reports = hosts.run().fleet.all(
        lambda host: host.run(host_scripts.MEMBER_WALS).stdout
    )
    views = {name: asked(View(), WALS, report=text) for name, text in reports.items()}
    (only,) = with_hosts(catalog(), views, [], None, NOW).followed
    return only


# Each case has the WAL of each member, the term of each entry that is read, and whether
# entries are missing.
CASES = {
    "one log": ([committed(1, 3)], [1, 1, 1], False),
    "another goes further": ([committed(1, 1), committed(1, 3)], [1, 1, 1], False),
    "a tail that no log calls committed": (
        [[*committed(1, 1), put(2)], [*committed(1, 1), put(2), put(3)]],
        [1, 1, 1],
        False,
    ),
    "the tail of a partitioned leader": (
        [[*committed(1, 1), put(2), put(3), put(4)], [*committed(1, 1), put(2, 2)]],
        [1, 2],
        False,
    ),
    "a tail replaced by a committed entry": (
        [
            [*committed(1, 1), put(2), put(3), put(4)],
            [*committed(1, 1), put(2, 2), commit(2)],
        ],
        [1, 2],
        False,
    ),
    "each has a gap where the other has none": (
        [
            [
                *committed(1, 1),
                snapshot(2),
                *committed(3, 3),
                DAMAGED,
                *committed(5, 5),
            ],
            [*committed(1, 2), DAMAGED, *committed(4, 4)],
        ],
        [1, 1, 1, 1, 1],
        False,
    ),
    "a snapshot voids the tail before it": (
        [[*committed(1, 1), put(2), snapshot(3), *committed(4, 4)]],
        [1],
        True,
    ),
    "damage in the last entries": ([[*committed(1, 1), DAMAGED, put(3)]], [1], True),
}


@pytest.mark.parametrize(("logs", "terms", "has_trouble"), CASES.values(), ids=CASES)
def test_entries_are_merged_from_the_wals_of_all_members(
    logs, terms, has_trouble, fake_hosts: FakeHosts, tmp_path: Path
):
    for number, records in enumerate(logs, 1):
        write(fake_hosts[f"etcd0{number}"], records)
    chain = WalReader(fake_hosts.run(), timeline(fake_hosts), tmp_path, 1)
    entries = [(entry.index, entry.term) for entry in chain.entries()]
    assert entries == list(enumerate(terms, 1))
    assert bool(chain.trouble) is has_trouble
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("task", "is_throttled"), [("recover", False), ("snapshot.changes", True)]
)
def test_wal_is_sent_at_full_speed_only_to_end_an_outage(
    task, is_throttled, fake_hosts: FakeHosts, tmp_path: Path
):
    host = fake_hosts["etcd01"]
    write(host, committed(1, 3))
    wals = timeline(fake_hosts)
    host.program("nice", ': >/var/lib/etcd/throttled; shift 5; exec "$@"')
    run = fake_hosts.run().derive(task=BUILT_IN[task])
    assert len([*WalReader(run, wals, tmp_path, 1).entries()]) == 3
    assert host.path("/var/lib/etcd/throttled").exists() is is_throttled


def test_transfer_reports_progress(fake_hosts: FakeHosts, tmp_path: Path) -> None:
    write(fake_hosts["etcd01"], committed(1, 1))
    run = fake_hosts.run()
    shown = []
    run.ui.transfer = lambda title: nullcontext(lambda *state: shown.append(state))
    list(WalReader(run, timeline(fake_hosts), tmp_path, 1).entries())
    (file,) = fake_hosts["etcd01"].path(WAL).iterdir()
    size = file.stat().st_size
    assert shown[-1] == ("etcd01", size, size)


def test_zeros_in_the_middle_are_not_taken_for_the_end(fake_hosts, tmp_path):
    host = fake_hosts["etcd01"]
    write(host, [record for n in range(1, 100) for record in committed(n, n)])
    (file,) = host.path(WAL).iterdir()
    data = file.read_bytes()
    file.write_bytes(data[:1024] + bytes(512) + data[1536:])
    chain = WalReader(fake_hosts.run(), timeline(fake_hosts), tmp_path, 1)
    assert 1 < len(list(chain.entries())) < 99
    assert re.match(r"etcd01: WAL entry \d+ is missing or damaged", chain.trouble)


def test_wal_is_identified_although_its_oldest_file_is_damaged(fake_hosts):
    host = fake_hosts["etcd01"]
    host.put(f"{WAL}/{0:016x}-{0:016x}.wal", "damaged")
    write(host, committed(5, 6), 1, 5)
    assert timeline(fake_hosts).id == "c1"


def test_reader_uses_retained_links_and_newly_created_files(fake_hosts, tmp_path):
    host = fake_hosts["etcd01"]
    write(host, committed(1, 2), 1, 1, OLD_WAL)  # the next file is missing
    write(host, committed(5, 6), 3, 5, OLD_WAL)
    write(host, committed(7, 8), 4, 7)
    listed = timeline(fake_hosts)
    write(host, committed(9, 9), 5, 9)

    def read(first: int) -> list[int]:
        chain = WalReader(fake_hosts.run(), listed, tmp_path, first)
        return [entry.index for entry in chain.entries()]

    assert [read(first) for first in (2, 6, 8)] == [[], [6, 7, 8, 9], [8, 9]]


@pytest.mark.parametrize(
    ("term", "last"), [(1, 5), (2, 3)], ids=["same", "other writes"]
)
def test_archive_continues_where_the_host_wals_end(fake_hosts, tmp_path, term, last):
    write(fake_hosts["etcd01"], [put(1), put(2), put(3, term), commit(3)])
    settings = config(tmp_path, continuous={"keep": "7d"})
    store = LocalStore(tmp_path)
    (tmp_path / "log").mkdir()
    entries = [WalEntry(n, 1, read_fields(put(n)[1])[1][4]) for n in range(2, 6)]
    file = add_segment(settings, store, replace(piece(2, 5), entries=entries))
    stored = ArchiveReader(settings, store, [file], set())
    chain = WalReader(fake_hosts.run(), timeline(fake_hosts), tmp_path, 1, stored)
    assert [entry.index for entry in chain.entries()] == [*range(1, last + 1)]
    assert ("its WAL has diverged" in chain.trouble) is (term == 2)


def test_failing_host_is_skipped(fake_hosts, tmp_path):
    for name in ("etcd01", "etcd02"):
        write(fake_hosts[name], committed(1, 2))
    chain = WalReader(fake_hosts.run(), timeline(fake_hosts), tmp_path, 1)
    fake_hosts["etcd01"].is_reachable = False
    assert [entry.index for entry in chain.entries()] == [1, 2]
    assert chain.trouble.startswith("etcd01: no answer")


@pytest.mark.parametrize(
    ("records", "begins_empty"),
    [
        ([snapshot(0), new_member(1), new_member(2), put(3)], True),
        ([snapshot(0), new_member(1), snapshot(1), put(2)], False),  # a restore
        ([snapshot(0), snapshot(70), put(71)], False),  # a member that joined later
    ],
)
def test_only_the_wal_of_a_new_cluster_needs_no_backup(
    records, begins_empty, fake_hosts
):
    write(fake_hosts["etcd01"], records)
    assert timeline(fake_hosts).wals[0][1].is_complete is begins_empty


@pytest.mark.parametrize("part", ["default.etcd/member", "member"])
def test_wal_of_set_aside_data_is_listed(part, fake_hosts):
    """Data from a cluster that is otherwise unknown is ignored."""
    host = fake_hosts["etcd01"]
    write(host, committed(1, 2))
    write(host, committed(1, 1), directory=f"{ASIDE}/{part}/wal")
    write(host, committed(1, 1), directory=f"{ASIDE}0/{part}/wal", cluster=0xF)
    host.put(f"{ASIDE}/times.cluster", "193\n")
    host.put(f"{ASIDE}/times", "2026-12-20T14:31:02Z 7\n")
    (_, own), (_, aside) = timeline(fake_hosts).wals
    assert (own.aside, own.until, own.history_since) == ("", FOREVER, None)
    assert (aside.aside, aside.history_since.minute) == ("aside-1", 31)
    assert aside.until < FOREVER
    text = fake_hosts.run().fleet.on(
        "etcd01", lambda h: h.run(host_scripts.RECORDED_TIMES)
    )
    times = TIMES.of(asked(View(), TIMES, report=text.stdout))
    assert ("c1", "2026-12-20T14:31:02Z 7\n") in times
