"""Report the archiver's state to the journal, to ``notify`` and to ``status``."""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from etcdops.errors import Locked, OpsError
from etcdops.output.text import error_texts
from etcdops.recovery.store.store import DeletionRefused
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.notify import notify, title
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.sync_state import SyncState
from etcdops.remote.ssh.background import in_background

SUCCESS_INTERVAL = 60.0  # seconds between success notifications


class Notifications:
    """A reporter that prints each change of the archiver's state once.

    A failure to archive is sent to ``notify`` only after it has lasted longer than
    ``failure_delay``, not counting time during which the machine is suspended.
    """

    def __init__(self, run: Run, failure_delay: timedelta) -> None:
        self._run = run
        self._failure_delay = failure_delay.total_seconds()
        self._last_good = time.monotonic()
        self._next_success = 0.0
        self._printed: str | None = None  # the last error, or '' after a success
        self._has_notified = False
        self._maintenance_failures = 0  # consecutive
        self._may_delete = True
        self._stale = ""  # why the project directory is stale, as last reported

    def stored(self, state: str) -> None:
        """Report a success; ``state`` describes how far the archive reaches."""
        self._last_good = time.monotonic()
        self._has_notified = False
        self._record("")
        if self._printed != "":
            self._printed = ""
            self._next_success = 0.0
            self._run.ui.result(f"{state}; archiving continues")
        is_due = self._last_good >= self._next_success
        if is_due and self._maintenance_failures < 2 and not self._stale:
            self._next_success = self._last_good + SUCCESS_INTERVAL
            in_background(lambda: notify(self._run, "success", state, job="log"))

    def failed(self, error: OpsError) -> None:
        text = _one_line(error)
        if text != self._printed:
            self._printed = text
            self._run.ui.error(error)
        if (
            not self._has_notified
            and time.monotonic() - self._last_good > self._failure_delay
        ):
            self._has_notified = True
            self._notify_failure(text)
        # status detects a running restore by itself, and this record would outlast it.
        if not isinstance(error, Locked):
            self._record(text)

    def maintenance_finished(self, error: OpsError | None) -> None:
        """Report the result of maintenance, and notify on the second failure in a row.

        These failures are tracked separately, so that they do not suppress the
        notification of a real outage. A refused deletion is only a warning, because the
        store may be append-only by design.
        """
        if not error or isinstance(error, DeletionRefused):
            self._maintenance_failures = 0
            if error and self._may_delete:
                self._run.ui.warn(f"the WAL is archived, but {_one_line(error)}")
            self._may_delete = not error
            return
        self._maintenance_failures += 1
        text = (
            "the WAL is archived, but its hourly maintenance failed:"
            f" {_one_line(error)}"
        )
        self._run.ui.warn(text)
        if self._maintenance_failures == 2:
            self._notify_failure(text)

    def synced(self, sync: SyncState) -> None:
        """Report a stale project directory immediately, as it needs the operator."""
        text = ""
        if sync.stale:
            state = "not archived" if sync.has_removed_recipient else "still archived"
            text = f"the WAL is {state}, and nothing is deleted: {sync.stale.text}"
        if text and text != self._stale:
            self._run.ui.warn(text)
            self._notify_failure(text)
        self._stale = text

    def gap(self, text: str) -> None:
        self._run.ui.warn(text)
        self._notify_failure(text)

    def _record(self, error: str) -> None:
        last = ArchiverRecord(
            ended=datetime.now(UTC), error=error, has_lasted=self._has_notified
        )
        with suppress(OpsError, OSError):  # must not interrupt archiving
            last.write(self._run.config)

    def _notify_failure(self, text: str) -> None:
        message = f"{title(self._run, 'the continuous backup')}\n{text}"
        in_background(lambda: notify(self._run, "fail", message, job="log"))


def _one_line(error: OpsError) -> str:
    return "; ".join(error_texts(error))
