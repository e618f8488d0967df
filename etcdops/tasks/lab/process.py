"""Run a program on this machine, and wait for its end."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from etcdops.errors import OpsError

# We parse the output, so it must not be translated. The PATH of a user may lack the
# folder with `ip`.
ENVIRONMENT = {
    **os.environ,
    "LC_ALL": "C",
    "DEBIAN_FRONTEND": "noninteractive",
    "PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/local/sbin:/usr/sbin:/sbin",
}
GRACE_PERIOD = 10  # seconds in which apt-get can complete its work on dpkg's database
# apt and Docker begin the line with the cause like this, and print others after it
_ERROR_PREFIXES = ("E: ", "Error response from daemon")


def run(
    argv: Sequence[str | Path], *, log: Path | None = None, seconds: float = 60
) -> str:
    """Run a program, and return its output. ``OpsError`` if it fails or takes longer
    than ``seconds``.

    ``log`` is a file for all of its output. If this call is interrupted, the program
    and its children end, too.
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
            hint=f"its whole output is in {log}" if log else "",
        )
    return out


def _terminate(process: subprocess.Popen[str]) -> None:
    """End the program and its children: with SIGTERM, and after some seconds with
    SIGKILL."""
    for signum in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signum)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.communicate(timeout=GRACE_PERIOD)


def _abbreviate(args: Sequence[str]) -> str:
    text = shlex.join(args)
    return text if len(text) <= 100 else f"{text[:97]}..."
