"""Run commands on the control machine."""

import contextlib
import os
import shlex
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from etcdops.errors import OpsError

# We parse command output, so disable translations. A regular user's PATH may not
# include the directory that contains `ip`.
ENVIRONMENT = {
    **os.environ,
    "LC_ALL": "C",
    "DEBIAN_FRONTEND": "noninteractive",
    "PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/sbin:/sbin",
}
GRACE_PERIOD = 10  # seconds for apt-get to finish updating the dpkg database
# apt and Docker mark the actual error with these prefixes, and may print more after it.
_ERROR_PREFIXES = ("E: ", "Error response from daemon")


def run(
    argv: Sequence[str | Path], *, log: Path | None = None, seconds: float = 60
) -> str:
    """Run a command and return its standard output.

    Raise ``OpsError`` if it fails or takes longer than ``seconds``. If the call times
    out or is interrupted, the command and its children are terminated. Otherwise, both
    of its output streams are written to ``log``, if given.
    """
    args = [str(arg) for arg in argv]
    try:
        process = subprocess.Popen(
            args,
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            umask=0o022,
            start_new_session=True,
        )
    except FileNotFoundError:
        raise OpsError(f"{args[0]}: no such program on this machine") from None
    try:
        out, err = process.communicate(timeout=seconds)
    except subprocess.TimeoutExpired:
        raise OpsError(
            f"{_abbreviate(args)}: did not finish in {seconds:g} s"
        ) from None
    finally:
        if process.returncode is None:
            _terminate(process)
    if log:
        log.write_text(out + err)
    if process.returncode:
        code = f"exit code {process.returncode}"
        lines = (err.strip() or out.strip() or code).splitlines()
        reason = next(
            (line for line in lines if line.startswith(_ERROR_PREFIXES)), lines[-1]
        )
        raise OpsError(
            f"{_abbreviate(args)}: {reason}",
            hint=f"the full output is in {log}" if log else "",
        )
    return out


def _terminate(process: subprocess.Popen[str]) -> None:
    """Send SIGTERM to the process group, and SIGKILL after at most ``GRACE_PERIOD``."""
    for signum in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):  # already exited
            os.killpg(process.pid, signum)
        with contextlib.suppress(subprocess.TimeoutExpired):  # escalate, or give up
            process.communicate(timeout=GRACE_PERIOD)


def _abbreviate(args: Sequence[str]) -> str:
    text = shlex.join(args)
    return text if len(text) <= 100 else f"{text[:97]}..."
