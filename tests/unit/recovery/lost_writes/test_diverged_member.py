"""Detecting writes that only one member has, by comparing the members' WALs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from etcdops import host_scripts
from etcdops.recovery.lost_writes import diverged_member
from etcdops.recovery.plan.member_wal import WALS
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host
from tests.unit.build import silent, view
from tests.unit.fake_host import FakeHosts
from tests.unit.logs_on_hosts import Record, commit, committed, put, snapshot, write

OTHERS = [*committed(1, 5), put(6, term=2), put(7, term=2), commit(7)]


@pytest.mark.parametrize(
    ("own", "others", "lacking"),
    [
        (committed(1, 5), OTHERS, ""),
        (committed(1, 7), OTHERS, "2 acknowledged writes"),
        (committed(1, 9), committed(1, 8), "1 acknowledged write "),
        (committed(1, 9), OTHERS, "4 acknowledged writes"),
        ([*committed(1, 5), put(6)], OTHERS, ""),
        (committed(1, 5), [snapshot(20), *committed(21, 22)], ""),
    ],
    ids=[
        "behind",
        "same length with different writes",
        "ahead",
        "both",
        "not committed",
        "the other WALs start later",
    ],
)
def test_find_counts_the_writes_that_only_the_member_has(
    fake_hosts: FakeHosts,
    own: Sequence[Record],
    others: Sequence[Record],
    lacking: str,
) -> None:
    write(fake_hosts["etcd01"], others)
    write(fake_hosts["etcd02"], own)
    run = fake_hosts.run()
    leader = view()
    answers = {"etcd01": leader, "etcd02": silent()}

    def with_log(host: Host) -> object:
        logs = WALS.parse(Report(host.run(host_scripts.MEMBER_WALS).stdout))
        return replace(answers[host.name], probed={WALS: logs})

    reason = diverged_member.find(run, run.fleet.all(with_log, answers), "etcd02")
    assert bool(reason) is bool(lacking)
    assert not reason or lacking in reason.message
