"""A project with a member on the emulated arm64 machine."""

import shlex
from typing import Any

from etcdops.tasks.lab.process import run
from tests.arm64 import debian
from tests.support.emulator import SECONDS
from tests.support.hosts import Project
from tests.support.process import Done

ARM = {"name": "arm", "address": debian.ADDRESS}


class SlowProject(Project):
    """A project whose tasks get a timeout long enough for the emulator."""

    def inv(self, *words: str, stdin: bytes = b"") -> Done:
        done = self.start(*words, stdin=stdin).end(SECONDS)
        print(
            f"inv {' '.join(words)[:80]}: {done.seconds:.0f} s\n{done.stderr}",
            flush=True,
        )
        return done

    def set_members(self, *members: dict[str, Any]) -> None:
        self.config["members"] = members
        self.write()

    def on_arm(self, script: str) -> str:
        """Run a script as root on the emulated machine, and return its output."""
        login = [
            *("ssh", "-F", "none", "-i", self.config["ssh"]["key"]),
            *("-o", f"UserKnownHostsFile={self.directory}/known_hosts"),
            *("-o", "BatchMode=yes", f"ops@{debian.ADDRESS}"),
        ]
        return run([*login, shlex.join(["sudo", "sh", "-c", script])], seconds=SECONDS)
