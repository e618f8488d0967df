"""Run ``./inv backup --follow`` in the background of a test."""

import json
import re
import shlex
import signal
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from etcdops.recovery.store.archive.file_names import ArchiveFile, parse_listing
from tests.support.cluster import kept
from tests.support.hosts import NAMES, Project
from tests.support.launcher import CLOCK

CONTINUOUS = {"keep": "7d", "every": "1s"}


def stored_files(store: Path) -> list[ArchiveFile]:
    return parse_listing({path.name: 0 for path in store.glob("log/*")})


class ArchiverProcess:
    """A context manager that runs the archiver. ``store`` is the store's directory."""

    def __init__(self, project: Project, store: Path | None = None) -> None:
        self.project = project
        self.store = store or project.directory / "backups"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def start(self) -> None:
        self.process = self.project.start("backup", "--follow")

    def end(self) -> None:
        """Kill the archiver if it is running, and assert that it never crashed."""
        if self.process.runs:
            self.process.signal(signal.SIGKILL)
        done = self.process.end()
        assert "Traceback" not in done.stderr, done

    def catches_up(self) -> datetime:
        """Wait until the store has every write acknowledged so far.

        Returns a time at which the cluster had all of these writes.
        """
        # A segment's timestamp is rounded up and is taken after the query.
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
        """Wait until ``words`` appear on the archiver's stderr."""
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
    """Return every key with its value, revisions, version and TTL."""
    answer = project.etcdctl(name, "get --prefix '' --write-out=json")
    return kept.with_ttls(project, json.loads(answer).get("kvs", []), name)


def hinted(said: str, start: str) -> list[str]:
    """Return the arguments of the last printed command that starts with ``start``."""
    *_, command = re.findall(rf"inv ({start}[^;\n]*)", said)
    return shlex.split(command)
