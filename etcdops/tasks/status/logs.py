"""The logs task: show etcd's logs from several hosts, merged by time.

The logs come from the journal, or from /var/log/pods for a static pod.
"""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from operator import itemgetter

from etcdops import host_scripts
from etcdops.errors import HostError, UsageError
from etcdops.output import spinner
from etcdops.remote.hosts import runtime_support
from etcdops.remote.hosts.facts import read_runtime
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host, keepalive_input, line_splitter

# Timestamps are in UTC so that lines from different hosts can be merged. `exec` lets
# while_connected kill journalctl itself rather than a wrapping shell.
JOURNAL = host_scripts.JOURNAL.then("""
unit=$1
shift
journal() {
    exec journalctl --unit="$unit" --utc --output=short-iso \\
        --no-hostname --no-pager --quiet "$@"
}
""")
# Read newest first, so that journalctl can stop once there are enough lines.
NEWEST = JOURNAL.then('journal --reverse "--since=$1" | grep -v -e "$2" | head -n "$3"')
FOLLOW = JOURNAL.then('while_connected journal --follow "$@"')
POD = host_scripts.JOURNAL.then(
    "has_pod_log || give_up 'the kubelet has no log of etcd in /var/log/pods'"
)
NEWEST_POD = POD.then(
    'pod_log | pod_lines_since "$2" | grep -av -e "$3" | tail -n "$4" | tac'
)
FOLLOW_POD = POD.then("""
case $2 in
--since=*) pod_log | pod_lines_since "${2#*=}" && lines=0 ;;
*) lines=${2#*=} ;;
esac
while_connected follow_pod_log "$lines"
""")
# The lines that --errors omits. Each pattern must mean the same to grep and Python.
HARMLESS = (
    '"level":"[id]',  # info and debug
    # The same with `log-format: console`. journalctl expands the tabs.
    "T[0-9:.+Z-]*[ \t][ \t]*info[ \t]",
    "T[0-9:.+Z-]*[ \t][ \t]*debug[ \t]",
    # Port probes by doctor, upkeep or a load balancer:
    'rejected connection.*"error": *"EOF"',
    'rejected connection.*"error": *"[a-z]* tcp ',  # disconnected by the client
    'rejected connection.*"error": *"tls: unsupported SSLv2 ',
)
MATCH_EMPTY = "^$"
MAX_LINES = 1_000_000  # per member, with --since
TIMESTAMP_LENGTH = len("2026-12-22T05:17:38")
DAY = 86400.0  # seconds


def logs(
    run: Run,
    members: Sequence[str],
    lines: int,
    since: str,
    *,
    errors: bool,
    follow: bool,
) -> None:
    """Show the logs of ``members``, or of all members if it is empty.

    Args:
        lines: The number of recent lines per member. Ignored if ``since`` is set.
        since: The time from which to show all lines.
        errors: Whether to show only warnings and errors.
        follow: Whether to keep printing new lines until Ctrl-C.
    """
    if lines < 1:
        raise UsageError("--lines must be at least 1")
    names = members or run.names
    start = "@0"
    if since:
        time = time_args.parse_with_host_clocks(run, since, "--since", names)
        start = f"@{time.timestamp():.0f}"
    if follow:
        range_flag = f"--since={start}" if since else f"--lines={lines}"
        with run.interrupts.until_interrupted(), spinner.paused():
            run.fleet.all(partial(_follow, run, range_flag, errors), names)
        return
    exclude_pattern = "\n".join(HARMLESS) if errors else MATCH_EMPTY
    max_lines = MAX_LINES if since else lines

    def newest(host: Host) -> str:
        unit = _unit(host)
        script = NEWEST if unit else NEWEST_POD
        return host.run(script, unit, start, exclude_pattern, str(max_lines)).stdout

    results = run.fleet.try_all(newest, names)
    entries = []
    for name, text in results.items():
        # Avoid splitlines(), which also splits at characters that can occur in a field.
        for line in map(to_journal_format, reversed(re.findall(".+", text))):
            entries.append((line[:TIMESTAMP_LENGTH], format_line(line, name)))
    for _, text in sorted(entries, key=itemgetter(0)):
        run.ui.data(text)
    results.raise_errors()


def _unit(host: Host) -> str:
    """Return the systemd unit whose journal has etcd's log, or '' for a static pod.

    If the log is inaccessible, raise ``HostError`` so that only this host fails.
    """
    runtime = read_runtime(host)
    if not runtime_support.is_supported("logs", runtime):
        raise HostError(
            f"etcd runs in a container; use {runtime.manager} to read its log"
        )
    return runtime.unit


def _follow(run: Run, range_flag: str, errors: bool, host: Host) -> None:
    def show(line: str) -> None:
        if not (errors and re.search("|".join(HARMLESS), line)):
            run.ui.data(format_line(to_journal_format(line), host.name))

    relay = line_splitter(show), None  # handlers for stdout and stderr
    unit = _unit(host)
    script = FOLLOW if unit else FOLLOW_POD
    host.run(
        script, unit, range_flag, stdin=keepalive_input(), relay=relay, timeout=DAY
    )


def to_journal_format(line: str) -> str:
    """Convert a pod log line to journal format in UTC; return other lines as is."""
    if parts := re.fullmatch(r"(\S+) std(?:out|err) [FP] (.*)", line):
        with suppress(ValueError):  # not a timestamp, so not a pod log line
            time = datetime.fromisoformat(parts[1]).astimezone(UTC)
            return f"{time.isoformat()} etcd: {parts[2]}"
    return line


def format_line(line: str, name: str) -> str:
    """Format a journal line of the member ``name``, flattening etcd's JSON.

    For example: '2026-12-22T05:17:38Z  etcd01  warn  slow fdatasync  took=1.2s'. Lines
    that are not in etcd's JSON format keep their text.
    """
    _, _, text = line.partition(" ")  # drop the timestamp
    with suppress(ValueError, KeyError, TypeError, AttributeError):  # not etcd's JSON
        _, _, payload = text.partition(": ")  # drop the program name
        fields = json.loads(payload)
        level = fields.pop("level")
        message = fields.pop("msg")
        details = [
            f"{field}={value}"
            for field, value in fields.items()
            if field not in ("ts", "caller", "stacktrace")
        ]
        text = "  ".join([level, message, " ".join(details)]).rstrip()
    return f"{line[:TIMESTAMP_LENGTH]}Z  {name}  {text}"
