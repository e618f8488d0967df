"""The run record, a JSON Lines log of what a run observed, planned and did.

Each line is written before the next action starts, so the record shows what a killed
run was about to do. The record is kept on the control machine and is only for people to
read, with ``inv history``. No decision depends on it, it can be deleted, and a run
continues if it cannot be written.

The record contains no secrets. They are never passed as command arguments, which anyone
can see with ``ps``, and standard input and output are not recorded.
"""

import contextlib
import fcntl
import json
import os
import shlex
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from etcdops import atomic_file
from etcdops.errors import OpsError

MAX_RUNS = 500
MAX_TOTAL_BYTES = 64 << 20  # for all records together
# Once a record reaches this size, remote calls are omitted from it, because a run may
# poll for hours.
MAX_BYTES_WITH_CALLS = 8 << 20
MAX_ARGUMENTS = 200  # characters

Event = dict[str, Any]


def records_dir(config: Path) -> Path:
    """Return the directory that holds the run records for this config.yaml."""
    return config.parent / ".etcdops" / "runs"


class RunRecord:
    """The writer of one run's record.

    The file is created at the first event and stays locked until the run ends.
    """

    def __init__(
        self,
        directory: Path,
        run: str,
        head: Callable[[], Mapping[str, Any]],
        warn: Callable[[str], None],
    ) -> None:
        """Prepare the record. ``head`` returns the fields of its first line."""
        self._path = directory / f"{run}.jsonl"
        self._head = head
        self._warn = warn
        self._started_at = time.monotonic()
        self._lock = threading.RLock()
        self._handle: int | None = None
        self._ended = False
        self._size = 0
        self._calls = 0

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._started_at

    def write(self, event: str, **fields: Any) -> None:
        with self._lock:
            if self._ended:
                return
            try:
                if self._handle is None:
                    self._open()
                self._append(event, fields)
            except (OSError, OpsError) as error:
                self._ended = True
                reason = getattr(error, "strerror", None) or error
                self._warn(
                    "this run continues, but its record could not be written to"
                    f" {self._path.parent}: {reason}"
                )

    @contextlib.contextmanager
    def call(self, host: str, what: str, args: Sequence[str] = ()) -> Iterator[Event]:
        """Record the start and the end of a remote call.

        ``what`` is the name of a script or other action. Yield the end event, so that
        the caller can set its "rc" to the exit status, or to None if that is unknown.
        """
        fields = {"args": shorten(shlex.join(args))} if args else {}
        with self._lock:
            self._calls += 1
            number = self._calls
            self._write_call("call", n=number, host=host, what=what, **fields)
        started_at = time.monotonic()
        end: Event = {"n": number, "host": host, "rc": 0}
        try:
            yield end
        except BaseException as caught:
            end |= {"rc": None, "error": str(caught) or type(caught).__name__}
            raise
        finally:
            end["took"] = round(time.monotonic() - started_at, 3)
            self._write_call("done", **end)

    def close(self, **fields: Any) -> None:
        """Write the final event, unless nothing at all has been recorded."""
        with self._lock:
            if self._handle is not None:
                self.write("end", calls=self._calls, **fields)
                # The task is over, so a failed sync must not change its result.
                with (
                    contextlib.suppress(OSError),
                    os.fdopen(self._handle, "ab") as file,
                ):
                    atomic_file.sync_file(file)
                    atomic_file.sync(self._path.parent)
                self._handle = None
            self._ended = True

    def _write_call(self, event: str, **fields: Any) -> None:
        if self._size < MAX_BYTES_WITH_CALLS:
            self.write(event, **fields)

    def _open(self) -> None:
        atomic_file.create_secret_dir(self._path.parents[1])
        atomic_file.create_private_dir(self._path.parent)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND
        self._handle = os.open(self._path, flags, 0o600)
        # Some network file systems do not support locks. On those, the record of a run
        # in progress looks like that of a killed run.
        with contextlib.suppress(OSError):
            fcntl.flock(self._handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self._append("begin", self._head())
        delete_old_records(self._path.parent)

    def _append(self, event: str, fields: Mapping[str, Any]) -> None:
        assert self._handle is not None
        entry = {"event": event, "s": round(self.seconds, 3), **fields}
        line = f"{json.dumps(entry)}\n".encode()
        if os.write(self._handle, line) != len(line):
            raise OSError(None, "the disk is full")
        self._size += len(line)


def delete_old_records(directory: Path) -> None:
    """Delete the oldest records beyond ``MAX_RUNS`` or ``MAX_TOTAL_BYTES``.

    Errors are ignored, because another run may be deleting the same files.
    """
    total = 0
    for number, path in enumerate(sorted(directory.glob("*.jsonl"), reverse=True)):
        with contextlib.suppress(OSError):
            total += path.stat().st_size
            if number >= MAX_RUNS or (total > MAX_TOTAL_BYTES and number > 0):
                path.unlink()


def shorten(arguments: str) -> str:
    """Truncate a command's arguments, which may contain entire scripts."""
    if len(arguments) <= MAX_ARGUMENTS:
        return arguments
    return f"{arguments[:MAX_ARGUMENTS]}..."
