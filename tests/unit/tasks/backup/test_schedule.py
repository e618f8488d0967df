"""When scheduled backups are due, and what is installed on the hosts for them."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.load import parse_config
from etcdops.config.settings import Config
from etcdops.formats.etcd import runtime
from etcdops.output import format_duration
from etcdops.remote.hosts import backup_units
from etcdops.remote.hosts.facts import PathFact
from etcdops.remote.hosts.resources import File
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.backup import schedule
from tests.support import golden_files
from tests.support.builders.cluster_state import config, path, serving, three
from tests.support.fakes.fleet import EtcdctlFleet, FakeFleet, run_of
from tests.unit.tasks.backup.schedule_config import config_with_schedule

HOUR = timedelta(hours=1)
MINUTE = timedelta(minutes=1)

CALENDAR: dict[str, tuple[timedelta, timedelta, list[str]]] = {
    "15m": (
        15 * MINUTE,
        4 * MINUTE,
        [f"*-*-* *:{minute}:00 UTC" for minute in ("04", "19", "34", "49")],
    ),
    "1h": (HOUR, 59 * MINUTE, ["*-*-* *:59:00 UTC"]),
    "90m": (
        90 * MINUTE,
        0 * MINUTE,
        [
            "*-*-* 00,03,06,09,12,15,18,21:00:00 UTC",
            "*-*-* 01,04,07,10,13,16,19,22:30:00 UTC",
        ],
    ),
    "6h": (6 * HOUR, 5 * HOUR + 7 * MINUTE, ["*-*-* 05,11,17,23:07:00 UTC"]),
    "1d": (24 * HOUR, 23 * HOUR, ["*-*-* 23:00:00 UTC"]),
    "7d, as time began on a Thursday": (
        7 * 24 * HOUR,
        3 * HOUR,
        ["Thu *-*-* 03:00:00 UTC"],
    ),
    "7d, six days later": (
        7 * 24 * HOUR,
        6 * 24 * HOUR + HOUR,
        ["Wed *-*-* 01:00:00 UTC"],
    ),
}


@pytest.mark.parametrize(
    ("every", "offset", "lines"), CALENDAR.values(), ids=CALENDAR.keys()
)
def test_interval_and_offset_become_calendar_lines(
    every: timedelta, offset: timedelta, lines: list[str]
) -> None:
    assert backup_units.calendar(every, offset) == lines


def due_times(lines: list[str]) -> set[tuple[str, int, int]]:
    """Return the day, hour and minute of each time in a week that the timer fires."""
    times = set()
    for line in lines:
        *day, _, time, _ = line.split()
        hours, minutes, _ = time.split(":")
        for hour in range(24) if hours == "*" else map(int, hours.split(",")):
            for minute in range(60) if minutes == "*" else map(int, minutes.split(",")):
                times |= {
                    (weekday, hour, minute) for weekday in day or backup_units.DAYS
                }
    return times


EVERY = [
    15,
    16,
    18,
    20,
    24,
    30,
    32,
    36,
    40,
    45,
    48,
    60,
    72,
    80,
    90,
    96,
    120,
    144,
    160,
    180,
    240,
    288,
    360,
    480,
    720,
]


@pytest.mark.parametrize("minutes", [*EVERY, 1440, 7 * 1440])
@pytest.mark.parametrize("cluster", ["a", "etcd-cluster", "prod.eu_1"])
def test_calendar_has_all_due_times_and_no_other(minutes: int, cluster: str) -> None:
    every = minutes * MINUTE
    offset = backup_units.due_offset(cluster, every)
    due, expected = datetime(2026, 11, 22, tzinfo=UTC), set()
    for _ in range(7 * 1440 // minutes):
        due = backup_units.next_due(every, offset, due)
        assert (due - datetime(1970, 1, 1, tzinfo=UTC) - offset) % every == timedelta()
        expected.add((f"{due:%a}", due.hour, due.minute))
    assert due_times(backup_units.calendar(every, offset)) == expected


def test_clusters_have_different_due_times() -> None:
    offsets = {
        backup_units.due_offset(f"cluster-{number}", 6 * HOUR) for number in range(50)
    }
    assert len(offsets) > 40
    assert all(timedelta() <= offset < 6 * HOUR for offset in offsets)


FILES = {
    paths.BACKUP_SERVICE: "service",
    paths.BACKUP_TIMER: "timer",
    paths.NOTIFY_SERVICE: "notify.service",
}


@pytest.mark.parametrize(
    ("name", "made"),
    [
        ("tls", config_with_schedule()),
        ("notices", config_with_schedule(notify={"command": "mail -s etcd ops"})),
        (
            "plain",
            config_with_schedule(
                tls=False, every="90m", keep=3, dir="/srv/etcd-backups"
            ),
        ),
    ],
)
def test_units_match_the_golden_files(
    name: str, made: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("etcdops.remote.hosts.backup_units.__version__", "1.2.3")
    for resource in backup_units.resources(made, serving()):
        if isinstance(resource, File) and resource.path in FILES:
            golden_files.check(
                f"etcdops-backup/{name}.{FILES[resource.path]}", resource.content or b""
            )


@pytest.mark.parametrize(
    ("adopted", "owner"), [({}, "etcd:etcd"), ({"MANAGER": "kubeadm"}, "root:root")]
)
def test_directory_is_private_and_script_is_executable(
    adopted: dict[str, str], owner: str
) -> None:
    files = backup_units.resources(
        config_with_schedule(), serving(runtime=runtime.parse(adopted))
    )
    by_path = {resource.path: resource for resource in files}  # type: ignore[union-attr]
    directory, script = by_path["/var/backups/etcd"], by_path[paths.BACKUP]
    assert (directory.mode, directory.owner) == (0o700, owner)  # type: ignore[union-attr]
    assert (script.mode, script.owner) == (0o755, "root:root")  # type: ignore[union-attr]
    # The unit of the first etcdops release runs the script without a shell.
    assert script.content.startswith(b"#!/bin/sh\n")  # type: ignore[union-attr]


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("installed", [["etcd02"], []])
def test_unschedule_changes_only_hosts_with_a_schedule(
    monkeypatch: pytest.MonkeyPatch, installed: list[str], dry_run: bool
) -> None:
    output: list[str] = []
    changed: list[str] = []
    timer = {paths.BACKUP_TIMER: path()}
    facts = three(serving, *(serving(name, paths=timer) for name in installed))
    ui: Any = SimpleNamespace(
        step=lambda text: None,
        changes=lambda title, lines: None,
        result=output.append,
    )
    run = Run(Path("config.yaml"), ui, dry_run=dry_run)
    run.config = config()
    run._fleet = FakeFleet(
        lambda name: SimpleNamespace(name=name, run=lambda *_: changed.append(name))
    )
    monkeypatch.setattr(schedule, "_read_hosts", lambda run: facts)
    schedule.unschedule(run)
    assert changed == ([] if dry_run else installed)
    if not installed:
        assert output == ["nothing to do"]
    elif dry_run:
        assert output == [f"etcd02  remove {paths.BACKUP_TIMER}"]
    else:
        assert output == [
            "done: scheduled backups are turned off; the hosts keep their existing"
            " backups"
        ]


@pytest.mark.parametrize(
    ("directory", "owner", "content", "message"),
    [
        ("/srv/etcd", "root:root", "", ""),
        ("/srv/etcd", "etcd:etcd", "/srv/etcd/a.db", ""),
        (
            "/srv/app",
            "www:www",
            "/srv/app/index",
            "/srv/app belongs to www:www and contains /srv/app/index, but ",
        ),
        ("/srv", "root:root", "", "/srv belongs to root:root, but "),
        (
            "/usr/local/lib",
            "root:staff",
            "",
            "/usr/local/lib belongs to root:staff, but ",
        ),
    ],
)
def test_directory_used_for_other_purposes_is_refused(
    directory: str, owner: str, content: str, message: str
) -> None:
    run = run_of(EtcdctlFleet(CommandResult(0, content, "", 0.0)))
    run.config = config_with_schedule(dir=directory)
    facts = {
        "etcd01": serving(
            "etcd01", paths={directory: PathFact("directory", 0o755, owner)}
        )
    }
    said = [str(reason) for reason in schedule._foreign_dir_refusals(run, facts)]
    expected = f"etcd01: {message}scheduled backups need their own directory"
    assert said == ([expected] if message else [])


SPANS = {
    0: "0 s",
    -5: "0 s",
    59: "59 s",
    60: "1 min",
    119: "119 s",
    120: "2 min",
    3600: "1 h",
    5400: "90 min",
    7200: "2 h",
    86400: "1 d",
    129600: "36 h",
    172800: "2 d",
    604800: "7 d",
}


@pytest.mark.parametrize(("seconds", "text"), SPANS.items(), ids=str)
def test_duration_is_formatted_in_a_suitable_unit(seconds: int, text: str) -> None:
    assert format_duration(timedelta(seconds=seconds)) == text


@pytest.mark.parametrize(
    ("quota", "every", "minutes"),
    [(0, "6h", 60), ("8GiB", "6h", 204), (8 << 30, "2h", 120), (-1, "1d", 1440)],
)
def test_a_larger_quota_gives_a_backup_more_time(
    tmp_path: Path, quota: int, every: str, minutes: int
) -> None:
    text = {
        "cluster": {
            "name": "a",
            "version": "3.6.16",
            "settings": {"quota-backend-bytes": quota},
        },
        "members": [{"name": "a", "address": "192.0.2.1"}],
        "backup": {"schedule": {"every": every}},
    }
    settings = parse_config(json.dumps(text), tmp_path / "config.yaml")
    assert backup_units.backup_timeout(settings) // 60 == minutes
