"""How long etcd-status.sh waits for etcd on fast and slow hosts."""

import subprocess
from pathlib import Path

import pytest

from etcdops import host_scripts
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.remote.hosts.facts import parse_member_view
from etcdops.remote.hosts.script_report import Report

pytestmark = pytest.mark.linux

NEVER = 1000
# A fake etcdctl that takes $START seconds to start, talking to an etcd that takes
# $ANSWER seconds to respond. It advances the clock in the `uptime` file instead of
# sleeping.
ETCDCTL = f"""#!/bin/sh
for word; do
    case $word in --command-timeout=*) limit=$(echo "$word" | tr -dc 0-9) ;; esac
done
read -r now _ <uptime
echo "$((${{now%.*}} + START + (ANSWER < limit ? ANSWER : limit))).00 0" >uptime
[ -z "$KILLED" ] || kill -KILL $$
[ "$ANSWER" -lt "$limit" ] || {{ echo 'Error: {messages.TIMED_OUT}' >&2; exit 1; }}
echo '[{{"Status": {{"version": "3.6.16"}}}}]'
"""


def ask(directory: Path, start: int, answer: int, killed: str = "") -> tuple[View, int]:
    """Run the script, and return the member's view and the elapsed seconds."""
    (directory / "etcdctl").write_text(ETCDCTL)
    (directory / "etcdctl").chmod(0o755)
    (directory / "uptime").write_text("100.00 0\n")
    script = host_scripts.SERVICE_STATUS.text
    script = script.replace("/proc/uptime", "uptime").replace("/run/", "./")
    done = subprocess.run(
        ["sh", "-c", f"pid=$$ QUERIES=status WAIT=4\n{script}"],
        cwd=directory,
        env={
            "PATH": f"{directory}:/usr/bin:/bin",
            "START": str(start),
            "ANSWER": str(answer),
            "KILLED": killed,
        },
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    now = float((directory / "uptime").read_text().split()[0])
    return parse_member_view(Report(done.stdout)), int(now) - 100


@pytest.mark.parametrize(
    ("start", "answer", "seconds"),
    [(0, 0, 0), (9, 1, 10), (2, 7, (2 + 4) + (2 + 7))],
    ids=["quick host", "etcdctl is slow", "etcd is slow, too"],
)
def test_response_is_received_even_on_a_slow_host(
    tmp_path: Path, start: int, answer: int, seconds: int
) -> None:
    view, took = ask(tmp_path, start, answer)
    assert view.status
    assert (view.error, took) == ("", seconds)


@pytest.mark.parametrize(
    ("start", "seconds"),
    [(0, 4), (1, (1 + 4) + (1 + 8)), (20, (20 + 4) + (20 + 20))],
    ids=["quick host", "slow host", "very slow host"],
)
def test_timeout_for_a_hung_etcd_scales_with_host_speed(
    tmp_path: Path, start: int, seconds: int
) -> None:
    view, took = ask(tmp_path, start, NEVER)
    assert (view.status, view.error, took) == (None, messages.TIMED_OUT, seconds)


def test_etcd_is_not_blamed_if_etcdctl_is_killed(tmp_path: Path) -> None:
    view, _ = ask(tmp_path, 34, 0, killed="yes")
    assert "too slow" in view.error
