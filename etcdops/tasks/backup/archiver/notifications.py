"""Report the archiver's state to the journal, to ``notify`` and to ``status``."""

import time
from datetime import UTC, datetime, timedelta
from typing import Literal

from etcdops.errors import Locked, OpsError
from etcdops.output.text import error_texts
from etcdops.recovery.store.store import DeletionRefused
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.notify import call_url, notify, title
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.sync_state import SyncState
from etcdops.remote.ssh.background import in_background
from etcdops.tolerated import tolerate

SUCCESS_INTERVAL = 60.0  # seconds between success notifications
RETRY_INTERVAL = 30.0  # seconds between attempts to deliver an alert

Problem = Literal["outage", "maintenance", "stale", "gap"]


class Alert:
    """A failure notification, which is sent in the background when it is created.

    The fault that it reports may also prevent its delivery. Only notify.url is retried,
    because a notify.command that failed may nevertheless have sent its message.
    """

    def __init__(self, run: Run, text: str) -> None:
        self._run = run
        self._text = f"{title(run, 'the continuous backup')}\n{text}"
        self._attempted = time.monotonic()
        self._failure = in_background(
            lambda: notify(run, "fail", self._text, job="log")
        )

    def retry_if_undelivered(self) -> None:
        if (
            not self._failure.done()
            or time.monotonic() < self._attempted + RETRY_INTERVAL
        ):
            return
        if self._failure.exception() or self._failure.result():
            self._attempted = time.monotonic()
            self._failure = in_background(
                lambda: call_url(self._run, "fail", self._text, job="log")
            )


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
        # The latest alert for each unresolved problem. A gap counts as permanent.
        self._alerts: dict[Problem, Alert] = {}
        self._maintenance_failures = 0  # consecutive
        self._may_delete = True
        self._stale = ""  # why the project directory is stale, as last reported

    def stored(self, state: str) -> None:
        """Report a success; ``state`` describes how far the archive reaches."""
        self._last_good = time.monotonic()
        self._alerts.pop("outage", None)
        self._retry_alerts()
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
            "outage" not in self._alerts
            and time.monotonic() - self._last_good > self._failure_delay
        ):
            self._alerts["outage"] = Alert(self._run, text)
        self._retry_alerts()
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
            self._alerts.pop("maintenance", None)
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
            self._alerts["maintenance"] = Alert(self._run, text)

    def synced(self, sync: SyncState) -> None:
        """Report a stale project directory immediately, as it needs the operator."""
        text = ""
        if sync.stale:
            state = "not archived" if sync.has_removed_recipient else "still archived"
            text = f"the WAL is {state}, and nothing is deleted: {sync.stale.text}"
        if not text:
            self._alerts.pop("stale", None)
        elif text != self._stale:
            self._run.ui.warn(text)
            self._alerts["stale"] = Alert(self._run, text)
        self._stale = text

    def gap(self, text: str) -> None:
        self._run.ui.warn(text)
        self._alerts["gap"] = Alert(self._run, text)

    def _record(self, error: str) -> None:
        last = ArchiverRecord(
            ended=datetime.now(UTC), error=error, has_lasted="outage" in self._alerts
        )
        with tolerate(OpsError, OSError):  # must not interrupt archiving
            last.write(self._run.config)

    def _retry_alerts(self) -> None:
        for alert in self._alerts.values():
            alert.retry_if_undelivered()


def _one_line(error: OpsError) -> str:
    return "; ".join(error_texts(error))
