"""Determine the environment that a local systemd service will get at its next start."""

import os
import re
import shlex
import subprocess
from contextlib import suppress
from glob import glob
from pathlib import Path

from etcdops.remote.hosts.script_report import parse_conf

TIMEOUT = 30  # seconds


def service_environment(unit: str) -> dict[str, str]:
    """Return the service manager's environment merged with the settings of ``unit``.

    The manager has its own PATH. As in ``local_units``, root uses the system manager
    and other users use their user manager.
    """
    manager_variables = parse_conf(_systemctl("show-environment"))
    variables = {name: _unquote(value) for name, value in manager_variables.items()}
    assignments = _systemctl("show", "--value", "--property=Environment", unit)
    for assignment in shlex.split(assignments):
        name, _, value = assignment.partition("=")
        variables[name] = value
    files = _systemctl("show", "--value", "--property=EnvironmentFiles", unit)
    for line in files.splitlines():
        pattern, _, _ = line.rpartition(" (ignore_errors=")
        for path in sorted(glob(pattern)):  # noqa: PTH207 - the pattern is absolute
            # Skip unreadable files, which may be optional.
            with suppress(OSError):
                variables |= _read_file(Path(path))
    return variables


def _unquote(value: str) -> str:
    """Decode the $'...' quoting (with C escapes) that systemctl sometimes uses."""
    quoted = re.fullmatch(rb"\$'(.*)'", os.fsencode(value))
    if not quoted:
        return value
    return os.fsdecode(quoted[1].decode("unicode_escape").encode("latin-1"))


def _read_file(path: Path) -> dict[str, str]:
    """Parse an EnvironmentFile.

    Like systemd, ignore spaces around the "=" and strip single quotes from values.
    """
    text = os.fsdecode(path.read_bytes())
    text = re.sub(r"(?m)^([ \t]*\w+)[ \t]*=[ \t]*", r"\1=", text)
    return {
        name: re.sub(r"^'(.*)'$", r"\1", value)
        for name, value in parse_conf(text).items()
    }


def _systemctl(*args: str) -> str:
    """Run systemctl and return its output, or '' if it fails."""
    argv = ["systemctl", "--user" if os.geteuid() else "--system", *args]
    try:
        process = subprocess.run(argv, capture_output=True, check=True, timeout=TIMEOUT)
    except OSError, subprocess.SubprocessError:
        return ""
    return os.fsdecode(process.stdout)
