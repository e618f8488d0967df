"""backup --follow: stores what is new in the WAL every few seconds, until it is
stopped."""

from __future__ import annotations

import time
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import timedelta

from etcdops.backup.stores.choose import open_store
from etcdops.config.load import load_config
from etcdops.config.settings import ContinuousSection
from etcdops.errors import OpsError, UsageError
from etcdops.output import MIB, error_lines, format_duration, sign_of_life
from etcdops.pitr.archive.file_names import ArchiveFile
from etcdops.pitr.archiver.archiver import NO_AGE, Archiver
from etcdops.pitr.archiver.remote_wal import Look
from etcdops.pitr.archiver.tidy import tidy
from etcdops.pitr.store_health import patience
from etcdops.runs.notify import notify, title
from etcdops.runs.run import Run
from etcdops.runs.typed_times import show
from etcdops.ssh.background import in_background

TIDY_EVERY = 3600.0  # seconds
TIDY_SIZE = 64 * MIB  # or after so many bytes
TIDY_AGAIN = 300.0  # seconds after it has failed
SUCCESS_EVERY = 60.0  # seconds between two notices that all is well
# seconds until the next try after an error, and between two looks at config.yaml
LONGEST_PAUSE = 10.0


def follow(run: Run) -> None:
    """No error of a host or of the store ends it: nobody may be there to start it
    again. It begins anew when config.yaml changes, and ends if that turns it off."""
    if not run.config.backup.continuous:
        raise UsageError(
            "continuous backups are not turned on",
            hint="inv config backup.continuous.keep 7d",
        )
    with suppress(KeyboardInterrupt), sign_of_life.paused():
        while settings := run.config.backup.continuous:
            with closing(run):
                _follow_until_config_changes(run, settings)
            run = run.anew()
        run.ui.result("backup.continuous is not set any more, so no WAL is archived")
    if run.interrupts.is_terminated:  # systemd starts it again only after a failure
        raise KeyboardInterrupt


def archive_once(run: Run) -> None:
    """Store what is new in the WAL, for upkeep."""
    _warn_without_age(run)
    with (
        open_store(run.config) as store,
        closing(Archiver(run, store, run.ui.warn)) as archiver,
    ):
        *_, newest = archiver.copy()
    run.ui.line(_how_far(newest))
    assert archiver.look
    tidy(run, archiver.look)


def _how_far(newest: ArchiveFile) -> str:
    end = newest.end
    return f"the store has the writes up to revision {end.revision} ({show(end.time)})"


def _warn_without_age(run: Run) -> None:
    if not run.config.backup.age:
        run.ui.warn(
            "the WAL is stored unencrypted, with every value that a key ever had;"
            f" {NO_AGE}"
        )


def _follow_until_config_changes(run: Run, settings: ContinuousSection) -> None:
    _warn_without_age(run)
    notices = Notices(run, patience(settings))
    with (
        open_store(run.config) as store,
        closing(Archiver(run, store, notices.gap)) as archiver,
    ):
        every = format_duration(settings.every)
        run.ui.step(f"Archive the WAL in {store.where} every {every}, until Ctrl-C")
        tidying = Tidying(run)
        due = 0.0
        while not _has_changed(run):
            began = time.monotonic()
            if began >= due:
                due = began + settings.every.total_seconds()
                try:
                    files = archiver.copy()
                    assert archiver.look
                    tidying.go_on(archiver.look, files)
                    notices.stored(files[-1], tidying.error)
                    if not tidying.error:  # else no backup may be under the archive
                        archiver.record_recovery_point(files[-1])
                except OpsError as error:
                    notices.failed(error)
                    due = min(due, began + LONGEST_PAUSE)
            time.sleep(min(max(due - time.monotonic(), 0), LONGEST_PAUSE))


def _has_changed(run: Run) -> bool:
    """A file with a mistake does not count: somebody may be editing it."""
    with suppress(OpsError):
        return load_config(run.path) != run.config
    return False


@dataclass
class Tidying:
    """Runs ``tidy`` beside the archiver, which must not wait for a backup."""

    run: Run
    error: OpsError | None = None  # of the last time
    _running: Future[None] | None = None
    _due: float = 0.0
    _size: int = 0
    _release: tuple[str, str] = ("", "")

    def go_on(self, look: Look, stored: list[ArchiveFile]) -> None:
        self._size += sum(file.size for file in stored)
        if self._running and self._running.done():
            self._note_end(self._running)
        release = (look.cluster_id, look.status.version)
        is_due = time.monotonic() >= self._due or self._size >= TIDY_SIZE
        if not self._running and (is_due or release != self._release):
            self._due = time.monotonic() + TIDY_EVERY
            self._size = 0
            self._release = release
            self._running = in_background(lambda: tidy(self.run, look))

    def _note_end(self, ended: Future[None]) -> None:
        self._running = None
        self.error = None
        try:
            ended.result()
        except OpsError as error:
            self.error = error
            self._due = time.monotonic() + TIDY_AGAIN


class Notices:
    """Prints each change of the state once, and tells ``notify`` of a failure that
    lasts longer than ``patience``."""

    def __init__(self, run: Run, patience: timedelta) -> None:
        self._run = run
        self._patience = patience.total_seconds()
        self._last_good = time.monotonic()
        self._next_success = 0.0
        self._printed: str | None = None  # the last error; '' while all is well
        self._is_told = False

    def stored(self, file: ArchiveFile, other_error: OpsError | None) -> None:
        if other_error:
            self.failed(other_error)
            return
        self._last_good = time.monotonic()
        self._is_told = False
        state = _how_far(file)
        if self._printed != "":
            self._printed = ""
            self._next_success = 0.0
            self._run.ui.result(f"{state}, and gets the next ones")
        if self._last_good >= self._next_success:
            self._next_success = self._last_good + SUCCESS_EVERY
            in_background(lambda: notify(self._run, "success", state, job="log"))

    def failed(self, error: OpsError) -> None:
        text = "\n".join(error_lines(error))
        if text != self._printed:
            self._printed = text
            self._run.ui.error(error)
        if not self._is_told and time.monotonic() - self._last_good > self._patience:
            self._is_told = True
            self._tell(text)

    def gap(self, text: str) -> None:
        self._run.ui.warn(text)
        self._tell(text)

    def _tell(self, text: str) -> None:
        message = f"{title(self._run, 'the continuous backup')}\n{text}"
        in_background(lambda: notify(self._run, "fail", message, job="log"))
