"""How far back `restore --at` can go: what a host reports, and what follows from it."""

from __future__ import annotations

import os
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from etcdops import programs
from etcdops.backup.how_far_back import BEGINS, how_far_back
from etcdops.backup.manifest import Manifest
from etcdops.backup.schedule_status import SCHEDULE
from etcdops.etcd.etcdctl_output import View
from etcdops.hosts.script_report import Report
from tests.unit.probes import answer_lines, asked
from tests.unit.snapshots import manifest

pytestmark = pytest.mark.linux


def hour(number: int) -> datetime:
    return datetime(2026, 12, 20, number, tzinfo=UTC)


def text(number: int) -> str:
    return f"{hour(number):%Y-%m-%dT%H:%M:%SZ}"


def view(history: int | None, log: int | None, *scheduled: int) -> View:
    """A member that has its history and its log since these hours, and has made backups
    itself at others."""
    begins = ["-" if begin is None else text(begin) for begin in (history, log)]
    taken = " ".join(f"{hour(number):%Y%m%d%H%M%S}" for number in scheduled)
    report = f"back_to\t{' '.join(begins)}\n"
    if scheduled:
        report += answer_lines(schedule=f"now=0\nsince=0\ntaken={taken}\n")
    return asked(View(), BEGINS, SCHEDULE, report=report)


def backup(taken: int, since: int) -> Manifest:
    return manifest(taken=hour(taken), times=(f"{text(since)} 7",))


CASES = {
    "only the history": ([view(10, 2)], [], 10),
    "of any member": ([view(12, 2), view(10, 2), view(None, None)], [], 10),
    "the log leads on from a backup": ([view(10, 2)], [backup(3, 3)], 3),
    "which a member has made": ([view(10, 2, 1, 4, 6)], [], 4),
    "not from one before it begins": ([view(10, 4)], [backup(3, 3)], 10),
    "a backup has a longer history": ([view(10, 2)], [backup(3, 1), backup(11, 9)], 1),
    "one after the other": ([view(10, 10)], [backup(6, 2), backup(10, 5)], 2),
    "there is a gap": ([view(10, 10)], [backup(6, 2), backup(10, 7)], 7),
    "no host answers": ([], [backup(6, 2)], None),
    "an adopted cluster": (
        [view(None, None), asked(View(), BEGINS, SCHEDULE)],
        [backup(6, 2)],
        None,
    ),
}


@pytest.mark.parametrize(("views", "backups", "expected"), CASES.values(), ids=CASES)
def test_how_far_back(
    views: list[View], backups: list[Manifest], expected: int | None
) -> None:
    by_name = {str(number): view for number, view in enumerate(views)}
    begin = how_far_back(by_name, backups)
    assert begin == (None if expected is None else hour(expected))


def reported(folder: Path) -> list[datetime | None]:
    """What a host says whose files are in ``folder``."""
    script = programs.HOW_FAR_BACK.text.replace("/var/lib/etcdops", str(folder))
    done = subprocess.run(
        ["sh", "-c", script.replace("/var/lib/etcd/default.etcd", str(folder))],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert done.stderr == ""
    return BEGINS.parse(Report(done.stdout))


def test_what_a_host_reports(tmp_path: Path) -> None:
    """Its log is complete since the last write to the oldest file, or since its member
    began."""
    assert reported(tmp_path) == [None, None]
    (tmp_path / "times").write_text(f"{text(10)} 7\n{text(11)} 8\n")
    member = tmp_path / "member"
    (member / "wal").mkdir(parents=True)
    (member / "old-wal").mkdir()
    for name, written, begin in (
        ("00000000000000a1-0000000000000064.wal", 5, 5),
        ("0000000000000000-0000000000000000.wal", 6, 4),
    ):
        (member / "old-wal" / name).touch()
        for path, number in ((member / "old-wal" / name, written), (member, 4)):
            time = hour(number).timestamp()
            os.utime(path, (time, time))
        assert reported(tmp_path) == [hour(10), hour(begin)]
