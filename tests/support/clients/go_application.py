"""Build and control the Go application in go_source/, which checks its own results.

Unlike our own checks, it keeps its connections, leases and locks, and reads its CA file
only once. go_source/main.go describes its commands.
"""

import hashlib
import json
import re
import select
import shutil
import subprocess
from collections.abc import Collection
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from dev import go_modules
from etcdops.atomic_file import file_lock
from etcdops.tasks.lab.cache import CACHE
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, Project
from tests.support.namespaces import outside

SOURCE = Path(__file__).with_name("go_source")
VIOLATIONS = frozenset(
    re.findall(r'violation = "(.+)"', (SOURCE / "violations.go").read_text())
)
# How long a check waits for the application to settle, in seconds. After a restore, the
# leases of an earlier process must expire first.
PATIENCE = 120
ANSWER_TIMEOUT = PATIENCE + 120


@cache
def build() -> Path:
    """Return the program, building it unless these sources are cached."""
    sources = b"".join(path.read_bytes() for path in sorted(SOURCE.iterdir()))
    digest = hashlib.sha256(sources).hexdigest()[:12]
    program = CACHE / "programs" / f"go-application-{digest}"
    program.parent.mkdir(parents=True, exist_ok=True)
    busy = f"another run has been building it for {go_modules.BUILD_TIMEOUT:.0f} s"
    with outside(), file_lock(program.parent / "lock", go_modules.BUILD_TIMEOUT, busy):
        if not program.exists():
            new = program.with_suffix(".new")
            flags = (*go_modules.BUILD_FLAGS, "-o", str(new))
            go_modules.run_go(SOURCE, "build", *flags, log=program.with_suffix(".log"))
            new.rename(program)
    return program


@dataclass(frozen=True)
class Report:
    """The period since the last check. ``longest_gap`` is for reports only."""

    operations: int
    failures: int
    longest_gap: float
    violations: dict[str, int]


class GoApplication:
    """One process of the application, with its own copy of the files of client.add."""

    def __init__(
        self,
        project: Project,
        name: str,
        directory: Path,
        *,
        uses_password: bool = False,
        prefix: str = "",
    ) -> None:
        self.name = name
        self.log = directory / "log"
        self._issued = project.directory / "pki/clients" / name
        self._files = directory / "files"
        endpoints = ",".join(f"https://{address(host)}:2379" for host in NAMES)
        self._argv = [
            str(build()),
            f"-endpoints={endpoints}",
            f"-dir={self._files}",
            f"-prefix=/{name}/{prefix}",
            f"-user={name if uses_password else ''}",
        ]

    def __enter__(self) -> GoApplication:
        self.copy_files()
        self._start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()

    def copy_files(self) -> None:
        shutil.copytree(self._issued, self._files, dirs_exist_ok=True)

    def restart(self) -> None:
        self._stop()
        self._start()

    def check(self, expected: Collection[str] = (), patience: int = PATIENCE) -> Report:
        """Wait until only ``expected`` violations remain, and report the period."""
        return Report(**self.send("check", f"{patience}s", *expected))

    def send(self, *words: str) -> Any:
        """Send a command, and return the answer."""
        process = self._process
        assert process.stdin and process.stdout
        print(*words, file=process.stdin, flush=True)
        is_ready = select.select([process.stdout], [], [], ANSWER_TIMEOUT)[0]
        answer = process.stdout.readline() if is_ready else ""
        assert answer, f"{self.name} did not answer {words}:\n{self.log_tail()}"
        return json.loads(answer)

    def log_tail(self) -> str:
        return "\n".join(line[:400] for line in self.log.read_text().splitlines()[-30:])

    def _start(self) -> None:
        with self.log.open("a") as log:
            self._process = subprocess.Popen(
                self._argv,
                env={},  # without proxy settings
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )

    def _stop(self) -> None:
        try:
            self._process.communicate(timeout=60)
        finally:
            self._process.kill()
