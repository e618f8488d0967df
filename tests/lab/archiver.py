"""``./inv backup --follow`` beside a test."""

from __future__ import annotations

import json
import re
import shlex
import signal
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from etcdops.recovery.store.archive.file_names import ArchiveFile, files_in
from tests.hosts import NAMES, Project
from tests.launcher import CLOCK

CONTINUOUS = {"keep": "7d", "every": "1s"}


def stored_files(store: Path) -> list[ArchiveFile]:
    return files_in({path.name: 0 for path in store.glob("log/*")})


class ArchiverProcess:
    """Runs while the block runs. ``store`` is the folder that has the store's files."""

    def __init__(self, project: Project, store: Path | None = None) -> None:
        self.project = project
        self.store = store or project.folder / "backups"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def start(self) -> None:
        self.process = self.project.start("backup", "--follow")

    def end(self) -> None:
        """Kill it, if it runs. It must never have crashed."""
        if self.process.runs:
            self.process.signal(signal.SIGKILL)
        done = self.process.end()
        assert "Traceback" not in done.stderr, done

    def catches_up(self) -> datetime:
        """Wait until the store has all that is acknowledged now. Returns a time at
        which the cluster had that."""
        # the time of a segment is rounded up, and comes after the question
        ahead = float(self.project.env.get(CLOCK, 0))
        asked = datetime.fromtimestamp(time.time() + ahead + 2, UTC)

        def later() -> list[datetime]:
            assert self.process.runs, self.process.end()
            times = [file.end.time for file in stored_files(self.store)]
            return sorted(time for time in times if time > asked)

        try:
            self.project.hosts.eventually(lambda: len(later()) > 1, 120)
        except AssertionError as error:
            raise AssertionError(self.process.complaints) from error
        return later()[0]

    def says(self, words: str) -> None:
        try:
            self.project.hosts.eventually(lambda: words in self.process.complaints, 120)
        except AssertionError as error:
            raise AssertionError(self.process.complaints) from error


def deployed(project: Callable[..., Project], **sections: object) -> Project:
    new = project(
        backup={"continuous": CONTINUOUS}, ssh={"connect_timeout": 1}, **sections
    )
    new.inv("deploy").ok()
    return new


def everything(project: Project, name: str = NAMES[0]) -> list[dict[str, object]]:
    """Each key with its value, revisions, version and lease."""
    answer = project.etcdctl(name, "get --prefix '' --write-out=json")
    return json.loads(answer).get("kvs", [])


def hinted(said: str, start: str) -> list[str]:
    """The words of the command that was printed last, and begins with ``start``."""
    *_, command = re.findall(rf"inv ({start}[^;\n]*)", said)
    return shlex.split(command)
