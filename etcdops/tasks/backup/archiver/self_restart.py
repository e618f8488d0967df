"""Restart ``backup --follow`` to pick up changes that are read only at startup.

These are an update of etcdops, and a change of the service's environment variables.
"""

import os
import re
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from etcdops import paths
from etcdops.errors import OpsError
from etcdops.output import spinner
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.service_environment import service_environment

TRIAL_TIMEOUT = 300  # seconds; after an update, packages may be installed first


@dataclass(frozen=True)
class StartupState:
    """The inputs that the process reads only once.

    Attributes:
        program: The modification time of each file that belongs to etcdops.
        variables: The systemd service's environment; empty outside of a service.
    """

    program: dict[Path, int]
    variables: dict[str, str] = field(repr=False)

    @classmethod
    def now(cls) -> StartupState:
        unit = _own_service()
        return cls(_modification_times(), service_environment(unit) if unit else {})

    def is_file_replaced(self) -> bool:
        """Return whether the single-file executable has changed since startup.

        The old code stays unpacked and keeps working, so no error would reveal the
        update.
        """
        return paths.IS_BUNDLED and _modification_times() != self.program

    def restart_if_outdated(self, run: Run) -> None:
        """Restart the process if etcdops or the service's environment has changed.

        After an update, replace the process with ``exec``. After a change of the
        environment, raise ``OpsError`` so that systemd restarts it. Do nothing if a
        password would have to be entered again, or if a trial run fails, as it does
        during an unfinished update.
        """
        current = StartupState.now()
        program = [str(paths.program()), "-f", str(run.config.path)]
        if current == self or run.entered_passwords or not _passes_trial_run(program):
            return
        if current.variables != self.variables:
            raise OpsError(
                "this service's environment variables have changed",
                hint="systemd will restart it with the new values",
            )
        run.ui.line("etcdops was updated; restarting")
        sys.stdout.flush()
        with spinner.paused():
            os.execv(program[0], [*program, "backup", "--follow"])  # noqa: S606


def _own_service() -> str:
    """Return the name of the archiver unit that this process runs in, or ''."""
    with suppress(OSError):  # not every system has cgroups
        groups = Path("/proc/self/cgroup").read_text()
        if unit := re.search(r"/(etcdops-log-[^/\n]+\.service)", groups):
            return unit[1]
    return ""


def _program_files() -> list[Path]:
    """Return the files that an update of etcdops changes."""
    if paths.IS_BUNDLED:  # a new version unpacks into a different directory
        return [paths.program()]
    return [
        *paths.PACKAGE.rglob("*.py"),
        *paths.FILES.rglob("*.sh"),
        *paths.ROOT.glob("requirements.lock"),
        *paths.ROOT.glob("requirements/*.lock"),
    ]


def _modification_times() -> dict[Path, int]:
    times = {}
    for path in _program_files():
        with suppress(OSError):  # an update may be replacing the file
            times[path] = path.stat().st_mtime_ns
    return times


def _passes_trial_run(program: list[str]) -> bool:
    try:
        # Someone else may have put a file in the program's place in /tmp.
        is_shared = paths.is_program_in_shared_directory()
        if is_shared and paths.is_program_of_another_user():
            return False
        subprocess.run(
            [*program, "config", "backup.continuous.keep"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=True,
            timeout=TRIAL_TIMEOUT,
        )
    except OSError, subprocess.SubprocessError:
        return False
    return True
