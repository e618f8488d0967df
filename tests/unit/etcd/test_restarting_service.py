"""What files/etcd-status.sh reports while systemd starts a failed etcd again."""

from __future__ import annotations

import subprocess

import pytest

from etcdops import programs
from etcdops.hosts.facts import parse_answers
from etcdops.hosts.script_report import Report

pytestmark = pytest.mark.linux

NEVER = 1000
# The process of etcd ends after $LIFE pauses of the script. The pauses take no time.
HOST = """
QUERIES= WAIT=1 pauses=0
sleep() { pauses=$((pauses + 1)); }
systemctl() {
    echo "ActiveState=$ACTIVE"
    echo "NRestarts=$RESTARTS"
    echo "MainPID=$((pauses < LIFE ? $$ : 0))"
    echo "ExecMainStartTimestampMonotonic=$((100 - AGE))000000"
}
journalctl() { printf '%s\n' 'Starting etcd' 'panic: invalid database' 'Starting etcd'; }
"""


def look(folder, life=NEVER, active="activating", restarts=10, age=0):
    """Whether the member counts as damaged, and how often the script has paused."""
    (folder / "uptime").write_text("100.00 0\n")
    script = programs.SERVICE_STATUS.text.replace("/proc/uptime", "uptime")
    values = f"LIFE={life} ACTIVE={active} RESTARTS={restarts} AGE={age}"
    output = subprocess.check_output(
        ["sh", "-c", f"{values}{HOST}{script}\necho $pauses >pauses"],
        cwd=folder,
        env={"PATH": "/usr/bin:/bin"},
        text=True,
        timeout=60,
    )
    view = parse_answers(Report(output))
    return view.is_damaged, int((folder / "pauses").read_text())


@pytest.mark.parametrize("life", [0, 3])
def test_a_try_that_fails_shows_the_damage(tmp_path, life):
    assert look(tmp_path, life) == (True, life)


def test_a_process_that_stays_is_not_damaged(tmp_path):
    """Somebody may have repaired the data since the last error."""
    assert look(tmp_path) == (False, 40)


@pytest.mark.parametrize(
    "service",
    [{"restarts": 0}, {"age": 10}, {"active": "active"}],
    ids=["first start", "waits for the others", "is ready"],
)
def test_nothing_else_is_waited_for(tmp_path, service):
    assert look(tmp_path, **service) == (False, 0)
