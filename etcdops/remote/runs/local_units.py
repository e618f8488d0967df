"""The systemd units that run upkeep and the WAL archiver on the control machine."""

import hashlib
import os
import shlex
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from etcdops import atomic_file, paths
from etcdops.atomic_file import NewFile
from etcdops.config.settings import Config
from etcdops.errors import OpsError, Reason
from etcdops.remote.runs.steps import Step


def is_installed(unit: Path) -> bool:
    """Return whether this user has the unit file ``unit``.

    After sudo or su, HOME or XDG_CONFIG_HOME may still name another user's directory,
    in which ``Path.exists`` raises an error.
    """
    return os.access(unit, os.F_OK)


@dataclass(frozen=True)
class LocalUnits:
    """The paths of a cluster's unit files, and the systemctl options to manage them."""

    service: Path
    timer: Path
    archiver: Path
    options: Sequence[str]

    @classmethod
    def of(cls, config: Config) -> LocalUnits:
        """Return the units for ``config``: system units for root, otherwise user units.

        The names include a hash of the path of config.yaml, so that clusters with the
        same name do not share units.
        """
        is_root = os.geteuid() == 0
        home = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
        directory = Path(paths.UNITS) if is_root else home / "systemd/user"
        digest = hashlib.sha256(os.fsencode(config.path)).hexdigest()[:8]
        name = f"{config.cluster.name}-{digest}"
        return cls(
            directory / f"etcdops-upkeep-{name}.service",
            directory / f"etcdops-upkeep-{name}.timer",
            directory / f"etcdops-log-{name}.service",
            () if is_root else ("--user",),
        )

    def systemctl(self, *args: str, check: bool = True) -> str:
        """Run systemctl and return its output.

        With ``check``, raise ``OpsError`` if it fails.
        """
        argv = ["systemctl", *self.options, *args]
        process = subprocess.run(argv, capture_output=True, text=True, check=False)
        if check and process.returncode != 0:
            hint = (
                "log in as this user over SSH or at the console, not with su; or run"
                " it as root"
                if self.options
                else ""
            )
            raise OpsError(f"{shlex.join(argv)}: {process.stderr.strip()}", hint=hint)
        return process.stdout.strip()

    def linger_warning(self) -> Reason | None:
        """Return a warning if the user's units would stop at logout.

        systemd keeps them running only if lingering is enabled for the user.
        """
        if not self.options or not is_installed(self.timer):
            return None
        user = str(os.getuid())
        argv = ["loginctl", "show-user", user, "--property=Linger"]
        # If loginctl fails, assume that lingering is off.
        with suppress(OSError, subprocess.SubprocessError):
            if b"yes" in subprocess.check_output(
                argv, stderr=subprocess.PIPE, timeout=10
            ):
                return None
        has_archiver = is_installed(self.archiver)
        what = "upkeep and the WAL archiver run" if has_archiver else "upkeep runs"
        return Reason(
            f"lingering is off, so {what} only while you are logged in",
            f"to turn it on: `sudo loginctl enable-linger {user}`",
        )

    def start_steps(
        self, unit: Path, wanted: Sequence[NewFile], *, is_working: bool = True
    ) -> list[Step]:
        """Return the steps that write the ``wanted`` files and restart ``unit``.

        There are none if the files are up to date, the unit is active, and
        ``is_working`` is true.
        """
        files = atomic_file.outdated(wanted)
        lines = [f"here  {file.path}" for file in files]
        state = self.systemctl("show", "--property=ActiveState", unit.name)
        if state != "ActiveState=active":
            lines.append(f"here  start {unit.name}")
        elif not is_working:
            lines.append(
                f"here  restart {unit.name}, which does not appear to be archiving"
            )
        return [Step(lines, lambda: self._install(unit, files))] if lines else []

    def removal_steps(self, unit: Path, *others: Path) -> list[Step]:
        """Return the steps that stop ``unit`` and delete its file and ``others``."""
        files = [path for path in (unit, *others) if is_installed(path)]
        lines = [f"here  delete {path}" for path in files]
        return [Step(lines, lambda: self._remove(unit, files))] if files else []

    def all_removal_steps(self) -> list[Step]:
        return self.removal_steps(self.timer, self.service) + self.removal_steps(
            self.archiver
        )

    def _install(self, unit: Path, files: Sequence[NewFile]) -> None:
        atomic_file.create_private_dir(unit.parent)
        with atomic_file.locked(unit.parent):
            atomic_file.write(files)
        self.systemctl("daemon-reload")
        self.systemctl("enable", unit.name)
        _sync_links(unit.parent)
        self.systemctl("restart", unit.name)

    def _remove(self, unit: Path, files: Sequence[Path]) -> None:
        self.systemctl("disable", "--now", unit.name)
        _sync_links(unit.parent)
        # Delete systemd's record of when the timer last elapsed.
        self.systemctl("clean", "--what=state", unit.name, check=False)
        for path in files:
            atomic_file.remove(path)
        self.systemctl("daemon-reload")
        self.systemctl("reset-failed", unit.with_suffix(".service").name, check=False)

    def journal(self, unit: Path) -> str:
        """Return the shell command that shows the log of ``unit``."""
        return shlex.join(["journalctl", *self.options, "-u", unit.name])


def _sync_links(directory: Path) -> None:
    """Make `systemctl enable` or `disable` durable for the units in ``directory``."""
    with atomic_file.file_errors(directory):
        for path in (*directory.glob("*.wants"), directory):
            atomic_file.sync(path)
