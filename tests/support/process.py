"""Run ./inv as a subprocess and inspect the result."""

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

from dev import branch_coverage

MARKUP = re.compile(r"`(?:sudo )?(?:\./)?inv .*")


@dataclass(frozen=True)
class Done:
    """The result of a run. ``seconds`` is for reports only; never assert on it."""

    code: int
    stdout: str
    stderr: str
    seconds: float

    @property
    def lines(self) -> list[str]:
        """The lines of stdout."""
        return self.stdout.splitlines()

    def json(self) -> Any:
        """Parse stdout as one JSON document."""
        return json.loads(self.stdout)

    def ok(self) -> Done:
        """Assert that the run succeeded, and return self."""
        assert self.code == 0, repr(self)  # pytest would truncate an object
        return self

    def failed(self, code: int, *words: str) -> Done:
        """Assert the exit code, ``words`` on stderr and no traceback; return self."""
        assert self.code == code, self
        assert "Traceback" not in self.stderr, self
        for word in words:
            assert word in self.stderr, (word, self)
        return self


class Started(Protocol):
    """The part of ``subprocess.Popen`` that ``Process`` needs."""

    pid: int

    def poll(self) -> int | None: ...
    def wait(self, timeout: float | None = None) -> int: ...


class Process:
    """A running ./inv in its own process group."""

    def __init__(
        self,
        argv: Sequence[str | Path],
        env: Mapping[str, str],
        stdin: bytes,
        launcher: Launcher | None = None,
        directory: str = "",
    ) -> None:
        """Start the process. With a ``launcher``, ``argv`` omits ./inv itself."""
        self._began = time.monotonic()
        self._words = [str(word) for word in argv]
        self._stdout = tempfile.TemporaryFile()  # noqa: SIM115
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115
        with tempfile.TemporaryFile() as given:
            given.write(stdin)
            given.seek(0)
            files = (given.fileno(), self._stdout.fileno(), self._stderr.fileno())
            self._started: Started = (
                launcher.start(self._words, env, files, directory)
                if launcher
                else subprocess.Popen(
                    argv,
                    env=env,
                    cwd=directory or None,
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
        """Signal the whole process group, as a terminal does on Ctrl-C."""
        os.killpg(self._started.pid, number)

    @property
    def complaints(self) -> str:
        """The stderr output so far."""
        return _content(self._stderr.fileno()).decode(errors="replace")

    def ends_within(self, seconds: float) -> bool:
        """Wait up to ``seconds``, and return whether the process has exited."""
        with contextlib.suppress(subprocess.TimeoutExpired):  # still running
            self._started.wait(seconds)
        return not self.runs

    @property
    def runs(self) -> bool:
        """Whether the process is still running."""
        return self._started.poll() is None

    def end(self, seconds: float = 120) -> Done:
        """Wait for the result. After ``seconds``, kill the process and fail."""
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

    Help texts, the manual's pages and diffs are exempt, also inside a shell script.
    """
    exempt = {"help", "--help", "-h", "--list", "--diff"}
    if exempt.isdisjoint(" ".join(words).split()):
        assert MARKUP.findall(output) == [], words


def _content(file: int) -> bytes:
    return os.pread(file, os.fstat(file).st_size, 0)


class Launcher:
    """A client of the fork server in launcher.py."""

    def __init__(self, tests: Path = Path(__file__).parents[1]) -> None:
        """Start the server of the checkout whose tests/ directory is ``tests``."""
        self._requests, theirs = socket.socketpair(
            socket.AF_UNIX, socket.SOCK_SEQPACKET
        )
        with theirs:
            self._program = subprocess.Popen(
                [
                    sys.executable,
                    next(tests.rglob("launcher.py")),  # its place varies by release
                    str(theirs.fileno()),
                ],
                env={
                    "PATH": os.environ["PATH"],
                    "LANG": "C.UTF-8",
                    **branch_coverage.environment(),
                },
                stdin=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )

    def start(
        self,
        words: Sequence[str],
        env: Mapping[str, str],
        files: Sequence[int],
        directory: str = "",
    ) -> Forked:
        """Start ./inv with ``files`` as its standard streams.

        It runs in ``directory``, by default the current directory.
        """
        reading, writing = os.pipe()
        request = {"words": words, "env": dict(env), "folder": directory or os.getcwd()}
        socket.send_fds(
            self._requests, [json.dumps(request).encode()], [*files, writing]
        )
        os.close(writing)
        return Forked(reading)

    def close(self) -> None:
        """Stop the server. Runs that it has started continue."""
        self._requests.close()
        self._program.wait(60)


class Forked:
    """A process that a ``Launcher`` started.

    The pipe ``report`` delivers its PID and, later, its exit code.
    """

    def __init__(self, report: int) -> None:
        self._report = os.fdopen(report)
        self._code: int | None = None
        self.pid = int(self._report.readline())

    def poll(self) -> int | None:
        """Return the exit code, or None if the process is still running."""
        with contextlib.suppress(subprocess.TimeoutExpired):  # still running
            self.wait(0)
        return self._code

    def wait(self, timeout: float | None = None) -> int:
        """Return the exit code, or raise ``TimeoutExpired`` after ``timeout``."""
        if self._code is None:
            if not select.select([self._report], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("inv", timeout or 0)
            self._code = int(self._report.readline())
            self._report.close()
        return self._code
