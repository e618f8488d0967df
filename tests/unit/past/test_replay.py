"""With which backup a log is repeated, and which files of a log are sent."""

from __future__ import annotations

import subprocess
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import programs
from etcdops.cluster.compare_data import MemberData
from etcdops.errors import HostError
from etcdops.past import replay
from etcdops.past.replay import last_before
from tests.unit import snapshots

pytestmark = pytest.mark.linux

HOURLY = [
    snapshots.manifest(age=timedelta(hours=age), revision=1000 - 100 * age)
    for age in range(4)
]


@pytest.mark.parametrize(
    ("revision", "expected"), [(1200, 1000), (900, 900), (899, 800), (699, None)]
)
def test_the_last_backup_before_a_revision(revision: int, expected: int | None) -> None:
    chosen = last_before(revision, HOURLY)
    assert (chosen and chosen.revision) == expected


def test_the_result_of_a_replay_is_not_the_beginning_of_another() -> None:
    rescue = snapshots.manifest(revision=1100, purpose="rescue")
    assert last_before(1200, [*HOURLY, rescue]) == HOURLY[0]


@pytest.mark.parametrize(
    ("revision", "said"),
    [
        (5, "only leads to revision 5, and it is at 7"),
        (7, "leads to other data than it has at revision 7: hash 2, not 1"),
    ],
)
def test_a_result_that_is_not_the_member_s_data_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, revision: int, said: str
) -> None:
    def write_log(entries: object, first: int, last: int, target: Path) -> int:
        target.touch()
        return last

    def fetch_log(host: object, script: object, path: Path) -> dict[str, str]:
        path.touch()
        return {"applied": "70"}

    info = SimpleNamespace(revision=revision, size=1)
    for name, value in {
        "last_entry_in": lambda path: 1,
        "fetch_file": fetch_log,
        "write_log": write_log,
        "fetch": lambda *_: ({}, info),
    }.items():
        monkeypatch.setattr(replay, name, value)
    answers = iter([MemberData(revision=7, hash=1), MemberData(hash=2)])
    monkeypatch.setattr(replay.compare_data, "from_fields", lambda _: next(answers))
    host: Any = SimpleNamespace(name="etcd02", run=print, run_with_credentials=print)
    backup: Any = SimpleNamespace(path=tmp_path / "db", info=info)
    backup.path.touch()
    with pytest.raises(HostError, match=said):
        replay._repeat_log(host, "test", backup, (), tmp_path)


ETCDCTL = r"""#!/bin/sh
case "$*" in
*status*) echo '[{"Status":{"header":{"cluster_id":1,"member_id":2,"revision":7},
"version":"3.6.16","raftAppliedIndex":70}}]' | tr -d '\n' ;;
*hashkv*) echo '[{"HashKV":{"hash":5,"compact_revision":3}}]' ;;
esac
"""


def send(
    folder: Path, first: int, memory: int = 4 << 20
) -> subprocess.CompletedProcess[str]:
    """What a member sends of its log, whose host has so many KiB of memory free. Each
    file contains its own name."""
    (folder / "meminfo").write_text(f"MemFree: 7 kB\nMemAvailable: {memory} kB\n")
    member = folder / "member"
    for path, names in {
        "wal": ["2-28.wal", "3-3c.wal", "4-50.wal.tmp"],
        "old-wal": ["0-a.wal", "1-14.wal", "2-28.wal"],
    }.items():
        (member / path).mkdir(parents=True)
        for name in names:
            (member / path / name).write_text(f"{path}/{name} ")
    (folder / "etcdctl").write_text(ETCDCTL)
    (folder / "etcdctl").chmod(0o755)
    script = programs.SEND_WAL.text
    script = script.replace("/proc/meminfo", str(folder / "meminfo"))
    return subprocess.run(
        [
            "sh",
            "-c",
            script.replace("/var/lib/etcd/default.etcd", str(folder)),
            "",
            str(first),
        ],
        env={"PATH": f"{folder}:/usr/bin:/bin", "main_pid": "1"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.parametrize(
    ("first", "expected"),
    [
        (10, "old-wal/0-a.wal old-wal/1-14.wal wal/2-28.wal wal/3-3c.wal"),
        (39, "old-wal/1-14.wal wal/2-28.wal wal/3-3c.wal"),
        (40, "wal/2-28.wal wal/3-3c.wal"),
        (99, "wal/3-3c.wal"),
    ],
)
def test_the_files_from_an_entry_on(first: int, expected: str, tmp_path: Path) -> None:
    done = send(tmp_path, first)
    assert done.stdout.strip() == expected
    assert "applied\t70" in done.stderr


def test_a_log_that_does_not_go_back_that_far(tmp_path: Path) -> None:
    done = send(tmp_path, 9)
    assert done.returncode == 1
    assert done.stdout == ""
    assert done.stderr.endswith("log begins with entry 10, and entry 9 is needed\n")


def test_a_log_that_does_not_fit_into_the_memory(tmp_path: Path) -> None:
    """It is refused before it is sent."""
    done = send(tmp_path, 10, memory=800 << 10)
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.endswith(
        "800 MiB of memory free, 805 MiB needed to repeat a log of 183 MiB\n"
    )
