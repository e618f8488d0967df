"""What hosts report about their scheduled backups, and how status summarizes it."""

import os
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.script_report import Report
from etcdops.tasks.status.status import backup_line
from tests.support.builders.probes import answer_lines, asked
from tests.unit.tasks.backup.scheduled_member import EVERY_S, Member

pytestmark = pytest.mark.linux

NOW = 1_800_000_000
TIMER_RUNS = "timer=active\n"


def view_of_host(
    *,
    age: float | None = 1.0,
    since: float = 800.0,
    every: float = 6.0,
    units: str = TIMER_RUNS,
    member: str = "etcd02",
    future: str = "",
    manifest_text: str = "",
) -> View:
    """Return a view with the output of schedule-status.sh; times are in hours."""
    text = f"now={NOW}\nsince={NOW - int(since * 3600)}\nevery={int(every * 3600)}\n"
    text += f"future={future}\n{units}"
    if age is None:
        return asked(
            View(), SCHEDULE, report=answer_lines(schedule=text, backup=manifest_text)
        )
    manifest = Manifest(
        cluster="etcd-cluster",
        member=member,
        member_id="1",
        etcd_version="3.6.16",
        taken=datetime.fromtimestamp(NOW - int(age * 3600), UTC),
        revision=123,
        size=0,
        sha256=64 * "0",
        tool_version="1",
        stored_size=0,
        stored_sha256=64 * "0",
    )
    report = answer_lines(schedule=text, backup=manifest.dump().decode())
    return asked(View(), SCHEDULE, report=report)


IDLE = "service=inactive\n"
FAILED = "service=failed\n"
TIMER_STOPPED = TIMER_RUNS.replace("active", "inactive", 1)
WHY = "; for the cause, on the hosts: `journalctl -u etcdops-backup`"

SUMMARIES: dict[str, tuple[list[View], str, list[str]]] = {
    "in time": (
        [view_of_host(age=2)],
        "newest backup on a host: 2 h ago on etcd02, revision 123",
        [],
    ),
    "one unit active, one idle": (
        [view_of_host(age=2, units=TIMER_RUNS + IDLE)],
        "newest backup on a host: 2 h ago on etcd02, revision 123",
        [],
    ),
    "the newest of all hosts": (
        [
            view_of_host(age=8),
            view_of_host(age=2, member="etcd03"),
            view_of_host(age=None),
        ],
        "newest backup on a host: 2 h ago on etcd03, revision 123",
        [],
    ),
    "a little late": (
        [view_of_host(age=6.9)],
        "newest backup on a host: 6 h ago on etcd02, revision 123",
        [],
    ),
    "too late": (
        [view_of_host(age=7.1)],
        "newest backup on a host: 7 h ago on etcd02, revision 123",
        [f"the newest backup is 7 h old, and one is due every 6 h{WHY}"],
    ),
    "too late, of 15 minutes": (
        [view_of_host(age=0.32, every=0.25)],
        "newest backup on a host: 19 min ago on etcd02, revision 123",
        [f"the newest backup is 19 min old, and one is due every 15 min{WHY}"],
    ),
    "old, but only just scheduled": (
        [view_of_host(age=700, since=6)],
        "newest backup on a host: 29 d ago on etcd02, revision 123",
        [],
    ),
    "none yet": (
        [view_of_host(age=None, since=2)],
        "backup: no scheduled backup yet; one is due every 6 h",
        [],
    ),
    "none at all": (
        [view_of_host(age=None)],
        "backup: no scheduled backup yet; one is due every 6 h",
        [f"there is no backup, and one is due every 6 h{WHY}"],
    ),
    "a manifest that cannot be read": (
        [view_of_host(age=None, manifest_text="{")],
        "backup: no scheduled backup yet; one is due every 6 h",
        [f"there is no backup, and one is due every 6 h{WHY}"],
    ),
    "not on all hosts": (
        [view_of_host(), asked(View(), SCHEDULE)],
        "newest backup on a host: 60 min ago on etcd02, revision 123",
        [
            "etcd02: takes no scheduled backups, but other hosts do;"
            " `inv snapshot.schedule`"
        ],
    ),
    "timer stopped": (
        [view_of_host(units=TIMER_STOPPED)],
        "newest backup on a host: 60 min ago on etcd02, revision 123",
        ["etcd01: its backup timer is not active; `inv snapshot.schedule`"],
    ),
    "dated in the future, on one of two": (
        [
            view_of_host(
                age=700, future="etcd-cluster-29990101T000000Z-r9", units=TIMER_STOPPED
            ),
            view_of_host(age=30),
        ],
        "newest backup on a host: 30 h ago on etcd02, revision 123",
        [
            (
                "etcd01: its backup etcd-cluster-29990101T000000Z-r9 is dated in the"
                " future; check the clock of etcd01, and if it is correct, delete that"
                " backup"
            ),
            ("etcd01: its backup timer is not active; `inv snapshot.schedule`"),
            f"the newest backup is 30 h old, and one is due every 6 h{WHY}",
        ],
    ),
    "failed": (
        [view_of_host(units=TIMER_RUNS + FAILED)],
        "newest backup on a host: 60 min ago on etcd02, revision 123",
        [
            "etcd01: its last scheduled backup failed; for the cause, on the host:"
            " `journalctl -u etcdops-backup`"
        ],
    ),
}


@pytest.mark.parametrize(
    ("views", "line", "reasons"), SUMMARIES.values(), ids=SUMMARIES.keys()
)
def test_summary_has_the_newest_backup_and_all_problems(
    views: list[View], line: str, reasons: list[str]
) -> None:
    report = schedule_status.summarize(
        HostResults({f"etcd0{number}": view for number, view in enumerate(views, 1)})
    )
    assert report
    assert backup_line(report).replace("1 h ago", "60 min ago") == line
    assert list(map(str, report.reasons)) == reasons
    assert report.overdue == any("due every" in reason for reason in reasons)


def test_summary_is_qualified_if_hosts_do_not_respond() -> None:
    report = schedule_status.summarize(
        HostResults(
            {"etcd01": view_of_host(age=None), "etcd02": Unreachable("no answer")}
        )
    )
    assert report
    assert backup_line(report) == (
        "backup: no scheduled backup on the hosts that respond; one is due every 6 h"
    )
    assert list(map(str, report.reasons)) == [
        f"there is no backup on the reachable hosts, and one is due every 6 h{WHY}"
    ]


SYSTEMCTL = """#!/bin/sh
printf 'active\n\ninactive\n'
"""


def run_status_script(member: Member) -> str:
    """Return the output of schedule-status.sh on the host of ``member``."""
    units = member.place / "units"
    units.mkdir(exist_ok=True)
    (units / "etcdops-backup.timer").write_text("")
    (units / "etcdops-backup.service").write_text(
        f"[Service]\nEnvironment=ETCDOPS_CLUSTER=etcd-cluster\nEnvironment=ETCDOPS_DIR={member.dir}\n"
        f"Environment=ETCDOPS_EVERY={EVERY_S}\n"
    )
    member.program("systemctl", SYSTEMCTL)
    script = host_scripts.SCHEDULE_STATUS.text.replace(
        "/etc/systemd/system", str(units)
    ).replace("/var/lib/etcd/default.etcd", str(member.place / "data"))
    env = {
        "PATH": f"{member.place}/bin:{os.environ['PATH']}",
        "FAKE": str(member.place),
    }
    done = subprocess.run(
        ["sh", "-c", script],
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert done.stderr == ""
    return done.stdout


def test_status_script_reports_the_newest_backup(tmp_path: Path) -> None:
    member = Member(tmp_path)
    known = schedule_status.parse(Report(run_status_script(member)))
    assert known
    assert (known.every, known.is_timer_active, known.last_run_failed) == (
        timedelta(seconds=EVERY_S),
        True,
        False,
    )
    assert (known.newest, known.from_future) == (None, "")
    member.add_backup("etcd-cluster-20200101T000000Z-r1")
    made = member.backs_up().split()[1].rstrip(":")
    member.add_backup("etcd-cluster-29990101T000000Z-r9")
    member.add_backup("etcd-cluster-x-29990102T000000Z-r9")
    (member.dir / "etcd-cluster-29990103T000000Z-r9.json").write_text("")
    member.at(0, late=7200)
    known = schedule_status.parse(Report(run_status_script(member)))
    assert known and known.newest
    assert (known.newest.name, known.age) == (made, timedelta(hours=2))
    assert known.from_future == "etcd-cluster-29990101T000000Z-r9"


def test_json_is_documented() -> None:
    report = schedule_status.summarize(HostResults({"etcd01": view_of_host()}))
    assert report
    text = (
        (paths.ROOT / "docs/json.md")
        .read_text()
        .partition("\n`backup` has these fields")[2]
        .partition("\n## ")[0]
    )
    assert {key for key in report.document(None) if f"`{key}`" not in text} == set()


def test_no_summary_without_a_schedule() -> None:
    assert (
        schedule_status.summarize(
            HostResults(
                {"etcd01": asked(View(), SCHEDULE), "etcd02": asked(View(), SCHEDULE)}
            )
        )
        is None
    )
