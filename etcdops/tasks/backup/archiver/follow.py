"""The main loop of ``backup --follow``, which archives the WAL until it is stopped."""

import gc
import time
import traceback
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass

from etcdops.config.load import load_config
from etcdops.config.settings import Config, ContinuousSection
from etcdops.errors import OpsError, UsageError
from etcdops.output import MIB, format_duration, spinner
from etcdops.recovery.project_dir.polling import Poller
from etcdops.recovery.repository.store_health import max_archive_lag
from etcdops.recovery.store.archive.file_names import ArchiveFile
from etcdops.recovery.store.factory import store_of
from etcdops.recovery.store.store import DeletionRefused, Store
from etcdops.recovery.store.workspace import delete_own_workspaces
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.time_args import show
from etcdops.remote.ssh.background import in_background
from etcdops.remote.ssh.clock import boot_time_seconds
from etcdops.tasks.backup.archiver.archiver import ENCRYPTION_HINT, Archiver
from etcdops.tasks.backup.archiver.maintenance import maintain_archive
from etcdops.tasks.backup.archiver.notifications import Notifications
from etcdops.tasks.backup.archiver.remote_wal import MemberSample
from etcdops.tasks.backup.archiver.self_restart import StartupState
from etcdops.tolerated import tolerate

MAINTENANCE_INTERVAL = 3600.0  # seconds
MAINTENANCE_BYTES = 64 * MIB  # also run maintenance after this much new WAL
MAINTENANCE_RETRY_INTERVAL = 300.0  # seconds
# The longest delay, in seconds, before a retry and between checks of config.yaml.
MAX_SLEEP = 10.0


def follow(run: Run) -> None:
    """Archive the WAL until interrupted, or until ``backup.continuous`` is unset.

    Host and store errors are retried indefinitely, because the process runs unattended.
    The loop restarts whenever config.yaml changes.
    """
    if not run.config.backup.continuous:
        raise UsageError(
            "continuous backups are not turned on",
            hint="`inv config backup.continuous.keep DURATION`",
        )
    start = StartupState.now()
    with run.interrupts.until_interrupted(), spinner.paused():
        while settings := run.config.backup.continuous:
            _warn_without_age(run)
            FollowLoop(run, settings).run_until_config_changes(start)
            run = run.fresh(_current_config(run))
        run.ui.result(
            "backup.continuous is no longer set, so WAL archiving has stopped"
        )
    delete_own_workspaces()
    if run.interrupts.is_terminated:  # systemd restarts it only after a failure
        raise KeyboardInterrupt


def archive_once(run: Run) -> None:
    """Archive the new WAL entries once and run maintenance, on behalf of upkeep."""
    run.sync.require_recipients()
    _warn_without_age(run)
    with closing(Archiver(run, store_of(run), run.ui.warn)) as archiver:
        *_, newest = archiver.copy()
    run.ui.line(_describe_progress(newest))
    assert archiver.sample
    try:
        maintain_archive(run, archiver.sample)
    except DeletionRefused as error:
        run.ui.warn(f"the WAL is archived, but {error}; {error.hint}")


def _describe_progress(newest: ArchiveFile) -> str:
    end = newest.end
    return f"the store has all writes up to revision {end.revision} ({show(end.time)})"


def _warn_without_age(run: Run) -> None:
    if not run.config.backup.age:
        run.ui.warn(
            "the WAL is stored unencrypted, and contains every value that is written;"
            f" {ENCRYPTION_HINT}"
        )


class FollowLoop:
    """The archiving loop for one version of config.yaml."""

    def __init__(self, run: Run, settings: ContinuousSection) -> None:
        self._run = run
        self._config = run.config  # kept, because a sync reloads run.config
        self._interval = settings.every
        self._notifications = Notifications(run, max_archive_lag(settings))
        self._maintenance = MaintenanceRunner(run, self._notifications)
        # The archiver is reused after errors; otherwise each retry might take a new
        # backup.
        self._archiver: Archiver | None = None
        self._attempt_started = 0.0
        self._poller = Poller(run)

    def run_until_config_changes(self, start: StartupState) -> None:
        while True:
            try:
                self._connect_and_store(start)
                return
            except Exception as error:
                self._notifications.failed(_as_ops_error(error))
            # A boto3 client leaves megabytes of garbage, and tasks rarely collect.
            gc.collect()
            if not self._pause(min(self._interval.total_seconds(), MAX_SLEEP)):
                return
            if not self._maintenance.is_running:  # it may be taking a backup
                start.restart_if_outdated(self._run)

    def _connect_and_store(self, start: StartupState) -> None:
        """Connect, and archive until an error occurs or config.yaml changes.

        Each call rereads credentials, keys and known hosts, as a new process would.
        """
        self._attempt_started = boot_time_seconds()
        with (
            _with_own_connections(self._run) as run,
            closing(self._start_or_resume_archiver(run)) as archiver,
        ):
            while True:
                if not self._sync(store_of(run)):
                    return
                files = archiver.copy()
                assert archiver.sample
                self._notifications.stored(_describe_progress(files[-1]))
                self._maintenance.start_if_due(archiver.sample, files)
                with closing(self._run):
                    self._poller.push()
                if not self._maintenance.has_failed:  # or a backup may be missing
                    archiver.record_recovery_point(files[-1])
                # A failure may mean that an update has moved a script.
                may_be_updated = (
                    self._maintenance.has_failed or start.is_file_replaced()
                )
                if may_be_updated and not self._maintenance.is_running:
                    start.restart_if_outdated(self._run)
                if not self._pause(self._interval.total_seconds()):
                    return
                self._attempt_started = boot_time_seconds()

    def _sync(self, store: Store) -> bool:
        """Fetch a newer project directory; return False if config.yaml has changed."""
        with closing(self._run):  # syncs are rare, so do not keep their connection
            self._poller.pull(store)
        if _current_config(self._run) != self._config:
            return False
        self._notifications.synced(self._run.sync)
        self._run.sync.require_recipients()
        return True

    def _start_or_resume_archiver(self, run: Run) -> Archiver:
        store = store_of(run)
        if self._archiver:
            self._archiver.resume(run, store)
            return self._archiver
        every = format_duration(self._interval)
        run.ui.step(f"Archive the WAL in {store.where} every {every}, until Ctrl-C")
        self._archiver = Archiver(run, store, self._notifications.gap)
        return self._archiver

    def _pause(self, seconds: float) -> bool:
        """Wait until ``seconds`` after the start of the last attempt.

        Time during which the machine is suspended counts. Return False as soon as
        config.yaml is found to have changed, and True otherwise.
        """
        while True:
            if self._run.interrupts.was_signaled:  # Python may swallow the exception
                raise KeyboardInterrupt
            remaining = self._attempt_started + seconds - boot_time_seconds()
            time.sleep(min(max(remaining, 0), MAX_SLEEP))
            if _current_config(self._run) != self._config:
                return False
            if remaining <= MAX_SLEEP:
                return True


def _with_own_connections(run: Run) -> closing[Run]:
    other = run.fresh(run.config)
    other.stores = {}
    return closing(other)


def _current_config(run: Run) -> Config:
    """Reload config.yaml, but ignore an invalid file, which may be half edited."""
    with tolerate(OpsError):
        return load_config(run.path)
    return run.config


def _as_ops_error(error: BaseException) -> OpsError:
    """Wrap an unexpected exception in ``OpsError``, after printing its traceback.

    Letting a bug terminate the process would stop archiving without any notification.
    """
    if isinstance(error, OpsError):
        return error
    traceback.print_exception(error)
    return OpsError(f"{type(error).__name__}: {error}")


@dataclass
class MaintenanceRunner:
    """A runner for ``maintain_archive``, in a thread so that archiving continues."""

    run: Run
    notifications: Notifications
    has_failed: bool = False  # in the most recent run
    _running: Future[None] | None = None
    _due: float = 0.0
    _size: int = 0
    _release: tuple[str, str] = ("", "")

    @property
    def is_running(self) -> bool:
        return self._running is not None and not self._running.done()

    def start_if_due(self, sample: MemberSample, stored: list[ArchiveFile]) -> None:
        self._size += sum(file.size for file in stored)
        if self._running and self._running.done():
            self._handle_result(self._running.exception())
        release = (sample.cluster_id, sample.status.version)
        is_due = boot_time_seconds() >= self._due or self._size >= MAINTENANCE_BYTES
        if not self._running and (is_due or release != self._release):
            self._due = boot_time_seconds() + MAINTENANCE_INTERVAL
            self._size = 0
            self._release = release
            self._running = in_background(lambda: self._maintain(sample))

    def _maintain(self, sample: MemberSample) -> None:
        """Run maintenance on separate connections: errors close the archiver's."""
        with _with_own_connections(self.run) as run:
            maintain_archive(run, sample)

    def _handle_result(self, error: BaseException | None) -> None:
        self._running = None
        gc.collect()
        self.notifications.maintenance_finished(_as_ops_error(error) if error else None)
        self.has_failed = bool(error) and not isinstance(error, DeletionRefused)
        if self.has_failed:
            self._due = boot_time_seconds() + MAINTENANCE_RETRY_INTERVAL
