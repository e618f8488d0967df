"""What etcd-status.sh reports while systemd is restarting a failed etcd."""

import subprocess
from dataclasses import replace

import pytest

from etcdops import host_scripts
from etcdops.formats.etcd import messages
from etcdops.remote.hosts.facts import parse_member_view
from etcdops.remote.hosts.script_report import Report

pytestmark = pytest.mark.linux

NEVER = 1000
# etcd becomes ready after the script has slept $READY times, and exits after $LIFE
# times. The sleeps return immediately.
HOST = """
QUERIES= WAIT=1 pauses=0
sleep() { pauses=$((pauses + 1)); }
systemctl() {
    [ $pauses -lt $READY ] && echo ActiveState=activating || echo ActiveState=active
    echo "NRestarts=$RESTARTS"
    echo "MainPID=$((pauses < LIFE ? $$ : 0))"
    echo "ExecMainStartTimestampMonotonic=$((100 - AGE))000000"
}
journalctl() { printf '%s\n' 'Starting etcd' 'panic: invalid database' 'Starting etcd'; }
"""


def look(directory, life=NEVER, ready=NEVER, restarts=10, age=0):
    """Run the script, and return the member's view and the number of sleeps."""
    (directory / "uptime").write_text("100.00 0\n")
    script = host_scripts.SERVICE_STATUS.text.replace("/proc/uptime", "uptime")
    values = f"LIFE={life} READY={ready} RESTARTS={restarts} AGE={age}"
    output = subprocess.check_output(
        ["sh", "-c", f"{values}{HOST}{script}\necho $pauses >pauses"],
        cwd=directory,
        env={"PATH": "/usr/bin:/bin"},
        text=True,
        timeout=60,
    )
    view = parse_member_view(Report(output))
    return view, int((directory / "pauses").read_text())


@pytest.mark.parametrize("life", [0, 3])
def test_failed_restart_is_reported_as_damage(tmp_path, life):
    view, pauses = look(tmp_path, life)
    assert view.is_damaged
    assert pauses == life


def test_surviving_process_is_not_reported_as_damaged(tmp_path):
    """The data may have been repaired since the last error."""
    view, pauses = look(tmp_path)
    assert not view.is_damaged
    assert pauses == 40


@pytest.mark.parametrize(("ready", "hangs"), [(0, True), (3, False)])
def test_member_hangs_only_if_it_was_ready_when_queried(tmp_path, ready, hangs):
    view, pauses = look(tmp_path, ready=ready)
    assert replace(view, error=messages.TIMED_OUT).hangs == hangs
    assert not view.is_damaged
    assert pauses == ready


@pytest.mark.parametrize(
    "service",
    [{"restarts": 0}, {"age": 10}, {"ready": 0}],
    ids=["first start", "waits for the others", "is ready"],
)
def test_script_waits_only_for_a_recent_restart(tmp_path, service):
    view, pauses = look(tmp_path, **service)
    assert not view.is_damaged
    assert pauses == 0
