"""./inv as a process, from its start to its end."""

from __future__ import annotations

import contextlib
import json
import os
import re
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

MARKUP = re.compile(r"`(?:sudo )?(?:\./)?inv .*")


@dataclass(frozen=True)
class Done:
    """What ./inv gave back; ``seconds`` is for a report, never for an assertion."""

    code: int
    stdout: str
    stderr: str
    seconds: float

    @property
    def lines(self) -> list[str]:
        """Its results."""
        return self.stdout.splitlines()

    def json(self) -> Any:
        """Its one JSON document."""
        return json.loads(self.stdout)

    def ok(self) -> Done:
        """Itself, if it ended well."""
        assert self.code == 0, self
        return self

    def failed(self, code: int, *words: str) -> Done:
        """Itself, if it ended with ``code``, without a traceback, and ``words`` stand
        on its stderr."""
        assert self.code == code, self
        assert "Traceback" not in self.stderr, self
        for word in words:
            assert word in self.stderr, (word, self)
        return self


class Started(Protocol):
    """What ``Process`` needs of a process; ``subprocess.Popen`` has it."""

    pid: int

    def poll(self) -> int | None: ...
    def wait(self, timeout: float | None = None) -> int: ...


class Process:
    """./inv while it runs, in a process group of its own."""

    def __init__(
        self,
        argv: Sequence[str | Path],
        env: Mapping[str, str],
        stdin: bytes,
        launcher: Launcher | None = None,
        folder: str = "",
    ) -> None:
        """With a ``launcher``, ``argv`` is what comes after ./inv."""
        self._began = time.monotonic()
        self._words = [str(word) for word in argv]
        self._stdout = tempfile.TemporaryFile()  # noqa: SIM115
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115
        with tempfile.TemporaryFile() as given:
            given.write(stdin)
            given.seek(0)
            files = (given.fileno(), self._stdout.fileno(), self._stderr.fileno())
            self._started: Started = (
                launcher.start(self._words, env, files, folder)
                if launcher
                else subprocess.Popen(
                    argv,
                    env=env,
                    cwd=folder or None,
                    stdin=files[0],
                    stdout=files[1],
                    stderr=files[2],
                    start_new_session=True,
                )
            )

    @property
    def pid(self) -> int:
        return self._started.pid

    def signal(self, number: signal.Signals) -> None:
        """To all of its process group, as a terminal does for Ctrl-C."""
        os.killpg(self._started.pid, number)

    @property
    def complaints(self) -> str:
        """What it has said on its stderr by now."""
        return _content(self._stderr.fileno()).decode(errors="replace")

    def ends_within(self, seconds: float) -> bool:
        """Whether it is at its end after so long at most."""
        with contextlib.suppress(subprocess.TimeoutExpired):  # still running
            self._started.wait(seconds)
        return not self.runs

    @property
    def runs(self) -> bool:
        """Whether it has not ended yet."""
        return self._started.poll() is None

    def end(self, seconds: float = 120) -> Done:
        """Wait for it."""
        try:
            code = self._started.wait(seconds)
        except subprocess.TimeoutExpired:
            self.signal(signal.SIGKILL)
            self._started.wait(60)
            raise AssertionError(
                (f"did not end within {seconds} s", self._output, self.complaints)
            ) from None
        assert_no_markup(self._words, self._output + self.complaints)
        return Done(code, self._output, self.complaints, time.monotonic() - self._began)

    @property
    def _output(self) -> str:
        return _content(self._stdout.fileno()).decode(errors="surrogateescape")


def assert_no_markup(words: Sequence[str], output: str) -> None:
    """Fail if a command in ``output`` still has its backticks (see output/markup.py).

    Help texts and the pages of the manual are exempt.
    """
    if {"help", "--help", "-h", "--list"}.isdisjoint(words):
        assert MARKUP.findall(output) == [], words


def _content(file: int) -> bytes:
    return os.pread(file, os.fstat(file).st_size, 0)


class Launcher:
    """The program launcher.py, which runs ./inv without loading it again for each
    run."""

    def __init__(self, tests: Path = Path(__file__).parent) -> None:
        """``tests``: this folder of the checkout whose code is to run."""
        self._requests, theirs = socket.socketpair(
            socket.AF_UNIX, socket.SOCK_SEQPACKET
        )
        with theirs:
            self._program = subprocess.Popen(
                [
                    sys.executable,
                    tests / "launcher.py",
                    str(theirs.fileno()),
                ],
                env={"PATH": os.environ["PATH"], "LANG": "C.UTF-8"},
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )

    def start(
        self,
        words: Sequence[str],
        env: Mapping[str, str],
        files: Sequence[int],
        folder: str = "",
    ) -> Forked:
        """./inv with these arguments, this environment and these standard files, in
        ``folder`` or where we are."""
        reading, writing = os.pipe()
        request = {"words": words, "env": dict(env), "folder": folder or os.getcwd()}
        socket.send_fds(
            self._requests, [json.dumps(request).encode()], [*files, writing]
        )
        os.close(writing)
        return Forked(reading)

    def close(self) -> None:
        """End it; a run that it has started goes on."""
        self._requests.close()
        self._program.wait(60)


class Forked:
    """A process that a ``Launcher`` has started: ``report`` says its number and later
    its exit code."""

    def __init__(self, report: int) -> None:
        self._report = os.fdopen(report)
        self._code: int | None = None
        self.pid = int(self._report.readline())

    def poll(self) -> int | None:
        """Its exit code, None while it runs."""
        with contextlib.suppress(subprocess.TimeoutExpired):  # still running
            self.wait(0)
        return self._code

    def wait(self, timeout: float | None = None) -> int:
        """Its exit code, once it has ended; ``TimeoutExpired`` if it has not after so
        many seconds."""
        if self._code is None:
            if not select.select([self._report], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("inv", timeout or 0)
            self._code = int(self._report.readline())
            self._report.close()
        return self._code
