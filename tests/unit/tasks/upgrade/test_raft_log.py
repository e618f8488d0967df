"""Raft log inspection during an upgrade, and forcing new Raft snapshots."""

import os
import re
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import HostError, HostsFailed, Unhealthy
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.host_results import HostResults
from etcdops.output import Reporter
from etcdops.remote.cluster import compare_data, health_gate, rolling_restart
from etcdops.remote.hosts import apply
from etcdops.tasks.upgrade import raft_log
from etcdops.tasks.upgrade.raft_log import RaftLog
from tests.support.builders.cluster_state import NAMES, view
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet, PresetFleet

pytestmark = [pytest.mark.linux, pytest.mark.usefixtures("no_dependents")]

STEP = VersionStep("3.6.16", "3.7.3")
USUAL = RaftLog(
    started=1000, snapshot=None, removed=(), cluster_version="3.5", unknown_settings=""
)


def test_script_output_is_parsed() -> None:
    text = "started\t72\nsnapshot\t40\nremoved\t9b4ae030705854cf f6a7f77cc860ac5f \n"
    log = raft_log.parse(f"{text}cluster\t3.5\nunknown\tETCD_X \n")
    assert log == RaftLog(
        72, 40, ("9b4ae030705854cf", "f6a7f77cc860ac5f"), "3.5", "ETCD_X"
    )
    assert raft_log.parse(
        "started\t5\nsnapshot\t\nremoved\t\ncluster\t\nunknown\t\n"
    ) == RaftLog(5, None, (), "", "")


def test_snapshot_must_be_newer_than_the_last_start_of_a_member() -> None:
    """The margin is a minute, because the hosts do not respond simultaneously."""
    logs = {
        "etcd01": replace(USUAL, snapshot=639),
        "etcd02": replace(USUAL, snapshot=640),
        "etcd03": replace(USUAL, started=700),
    }
    assert raft_log.without_new_snapshot(logs) == ["etcd02", "etcd03"]


def test_member_that_logs_no_cluster_version_is_accepted_on_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(raft_log, "VERSION_TIMEOUT", 0)
    logs = {"etcd01": USUAL, "etcd02": replace(USUAL, cluster_version="")}
    run = build_run(fleet=PresetFleet(logs))
    raft_log.wait_for_cluster_version(run, "3.5")
    with pytest.raises(Unhealthy, match="timed out"):
        raft_log.wait_for_cluster_version(run, "3.6")


def test_current_member_marked_as_removed_is_refused() -> None:
    logs = {
        "etcd01": replace(USUAL, removed=("00000000000000aa", "00000000000000bb")),
        "etcd02": replace(USUAL, removed=("00000000000000cc",)),  # really removed
    }
    run = build_run(fleet=PresetFleet(logs))
    (reason,) = raft_log.members_marked_removed(run, {0xAA, 0xDD})
    assert reason.host == "etcd01"
    assert reason.message.startswith("its data lists 00000000000000aa as removed")


@pytest.mark.parametrize(
    ("version", "output", "expected"),  # output as printed by etcdutl
    [
        ("3.5.30", "No custom content found in v2store.", "UNKNOWN"),
        ("3.5.30", "Error: detected custom content in v2store", "KEYS_OR_DELETED"),
        ("3.5.37", "No custom content found in both v2store and WAL records.", "NONE"),
        ("3.5.37", "Error: detected custom v2 content in WAL records", "UNKNOWN"),
        ("3.5.37", "Error: detected custom content in v2store", "KEYS"),
        (
            "3.5.37",
            "Error: detected custom v2 content in both v2store and WAL records",
            "KEYS_OR_DELETED",
        ),
        ("3.5.37", "Error: failed to read WAL: unexpected EOF", "UNKNOWN"),
        ("3.6.16", 'Error: unknown command "check" for "etcdutl"', "NONE"),
    ],
)
def test_v2_check_is_interpreted(version: str, output: str, expected: str) -> None:
    assert raft_log.parse_v2_check(output, version).name == expected


class Hosts(FakeFleet):
    """Fake hosts that record the scripts run on them, in order.

    A script fails if its argument equals ``fails``.
    """

    def __init__(self, fails: str = "") -> None:
        self.done: list[str] = []
        # The number of scripts that had run at each data comparison.
        self.compared: list[int] = []
        self.fails = fails
        super().__init__(
            lambda name: SimpleNamespace(
                name=name, run=self._note(name), run_with_credentials=self._note(name)
            )
        )

    def _note(self, name: str) -> Callable[..., None]:
        def note(script: str, word: str) -> None:
            self.done.append(f"{name} {word}")
            if word == self.fails:
                raise HostError("gone", host=name)

        return note


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Any]:
    def make(hosts: Hosts) -> Any:
        """Return a run on ``hosts`` in which only etcd02 needs a new snapshot."""
        monkeypatch.setattr(
            health_gate,
            "wait_healthy",
            lambda run, **_: HostResults({name: view(name) for name in NAMES}),
        )
        monkeypatch.setattr(
            compare_data,
            "require_same_data",
            lambda run, views: hosts.compared.append(len(hosts.done)),
        )
        monkeypatch.setattr(
            apply,
            "control_etcd",
            lambda host, verb, **_: hosts.done.append(f"{host.name} {verb}"),
        )
        monkeypatch.setattr(
            raft_log,
            "read",
            lambda host: replace(USUAL, snapshot=None if host.name == "etcd02" else 9),
        )
        said: list[str] = []
        return build_run(
            fleet=hosts,
            timeout=9,
            ui=SimpleNamespace(
                step=lambda text: None,
                position=Reporter().position,
                warn=said.append,
                said=said,
            ),
        )

    return make


def test_restart_first_resets_the_snapshot_count_of_a_killed_upgrade(work: Any) -> None:
    hosts = Hosts()
    rolling_restart.restart_member(
        work(hosts), "etcd02", (), lambda: hosts.done.append("prepare"), None
    )
    assert hosts.done == ["etcd02 end", "prepare", "etcd02 restart"]


def test_new_snapshot_takes_one_restart(work: Any) -> None:
    hosts = Hosts()
    run = work(hosts)
    with raft_log.new_snapshots(run, STEP, NAMES):
        pass
    assert hosts.done == ["etcd02 end", "etcd02 begin", "etcd02 restart", "etcd02 wait"]
    assert run.ui.said == []
    assert hosts.compared == [0], "a member was touched before all data was compared"


def test_member_without_a_later_restart_gets_no_new_snapshot(
    work: Any,
) -> None:
    """Without a later restart, it would keep writing a snapshot for every entry."""
    hosts = Hosts()
    with raft_log.new_snapshots(work(hosts), STEP, ["etcd01", "etcd03"]):
        pass
    assert hosts.done == []


@pytest.mark.parametrize("fails", ["wait", "later"])
def test_interrupted_run_warns_that_a_member_may_be_slow(work: Any, fails: str) -> None:
    """Until its next restart, the member writes a snapshot for every entry."""
    run = work(Hosts(fails))
    with (
        pytest.raises((HostsFailed, KeyboardInterrupt)),
        raft_log.new_snapshots(run, STEP, NAMES),
    ):
        raise KeyboardInterrupt
    (line,) = run.ui.said
    assert line.startswith("etcd02 may be slow until the next restart")
    assert line.endswith("`inv restart`")


# The start time of etcd, in seconds since the epoch and since boot.
STARTED, UP = 1787392800, 5000
SYSTEMCTL = f"""#!/bin/sh
case "$*" in
*-P*) echo "systemctl: invalid option -- 'P'" >&2 && exit 1 ;; # before systemd 246
*=ExecMainStartTimestamp' --value')
    # The host is in Shanghai. Elsewhere CST is the time of Chicago.
    [ -z "$SINCE" ] || [ "${{TZ:-}}" = UTC ] || SINCE='Sat 2026-08-22 18:00:00 CST'
    echo "$SINCE" ;;
*=ExecMainStartTimestampMonotonic' --value') echo {UP}000000 ;;
esac
"""


def ask_script(
    place: Path, word: str, since: str = "Sat 2026-08-22 10:00:00 UTC", ahead: int = 0
) -> Any:
    """Run the script 100 s after etcd started and 40 s after a Raft snapshot.

    ``ahead`` is the number of seconds by which the clock has since been set forward.
    """
    now = (
        f'#!/bin/sh\n[ "$*" != +%s ] || {{ echo {STARTED + 100 + ahead}; exit; }}\nexec'
        ' /bin/date "$@"\n'
    )
    cut = f"#!/bin/sh\necho {UP + 100}\n"
    fakes = {
        "systemctl": SYSTEMCTL,
        "stat": f"#!/bin/sh\necho {STARTED + 60}\n",
        "date": now,
        "cut": cut,
    }
    for name, text in fakes.items():
        (place / name).write_text(text)
        (place / name).chmod(0o755)
    script = host_scripts.RAFT_SNAPSHOT.text + '\n: "${started:-}"'
    argv = ["sh", "-c", "client() { :; }; rm() { :; }\n" + script, "sh", word]
    environment = {
        **os.environ,
        "PATH": f"{place}:{os.environ['PATH']}",
        "SINCE": since,
    }
    return subprocess.run(
        argv, env=environment, capture_output=True, text=True, timeout=60
    )


@pytest.mark.parametrize("word", ["look", "wait"])
def test_unknown_etcd_start_time_is_an_error(tmp_path: Path, word: str) -> None:
    assert ask_script(tmp_path, word).returncode == 0
    done = ask_script(tmp_path, word, since="")
    assert done.returncode == 1
    assert "systemd does not tell when etcd was started" in done.stderr


def test_drop_in_is_applied_after_the_guard_of_an_adopted_member() -> None:
    """systemd applies drop-ins in name order, and the guard resets EnvironmentFile."""
    (name,) = re.findall(r">\$dir/(\S+)", host_scripts.RAFT_SNAPSHOT.text)
    assert name > Path(paths.GUARD).name


@pytest.mark.parametrize(("ahead", "age"), [(0, 40), (30, 100), (-30, 40)])
def test_clock_change_never_makes_a_snapshot_look_newer(
    tmp_path: Path, ahead: int, age: int
) -> None:
    """It is unknown whether the clock was set before or after the snapshot."""
    log = raft_log.parse(ask_script(tmp_path, "look", ahead=ahead).stdout)
    assert (log.started, log.snapshot) == (100, age)


@pytest.mark.parametrize(
    "line",
    [
        '{"level":"info","msg":"set initial cluster version","cluster-version":"3.6"}',
        'T\tinfo\ta.go:1\tset initial cluster version\t{"cluster-version": "3.6"}',
        'T\tinfo\ta.go:1\tupdated cluster version\t{"from": "3.5", "to": "3.6"}',
    ],
)
def test_cluster_version_is_read_from_either_log_format(tmp_path: Path, line: str):
    (tmp_path / "journalctl").write_text(f"#!/bin/sh\necho '{line}'\n")
    (tmp_path / "journalctl").chmod(0o755)
    assert "cluster\t3.6\n" in ask_script(tmp_path, "look").stdout
