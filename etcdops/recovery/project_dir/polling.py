"""Sync the project directory periodically for the long-running WAL archiver."""

from etcdops.errors import OpsError
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import RECORDS_DIR
from etcdops.recovery.project_dir.sync import Fingerprint, Syncer, fingerprint_of
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.clock import boot_time_seconds
from etcdops.tolerated import tolerate

PULL_RETRY_INTERVAL = 30.0  # seconds
PUSH_RETRY_INTERVAL = 300.0


class Poller:
    """A wrapper around ``Syncer`` that skips the sync while nothing has changed."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._syncer = Syncer(run, Sync.REPORTS_STALE, is_attended=False)
        self._pulled: object = None
        self._pull_due = 0.0
        self._pushed: Fingerprint | None = None
        self._push_due = 0.0

    def pull(self, store: Store) -> None:
        """Merge the store's changes, or record in ``run.sync`` why it is stale."""
        sync = self._run.sync
        listing = None
        with tolerate(OpsError):  # archiving may still work without the listing
            listing = store.files(RECORDS_DIR)
        current = listing, fingerprint_of(self._run.path)
        # Retry even without a change, because the cause may be outside the directory,
        # such as a missing secret key.
        is_retry = (
            sync.stale or sync.store_error
        ) and boot_time_seconds() >= self._pull_due
        if current != self._pulled or is_retry:
            self._syncer.pull()
            self._pulled = current
            self._pull_due = boot_time_seconds() + PULL_RETRY_INTERVAL

    def push(self) -> None:
        """Store manual edits, and changes that a task failed to store."""
        current = fingerprint_of(self._run.path)
        if current == self._pushed or boot_time_seconds() < self._push_due:
            return
        if self._syncer.push():
            self._pushed = current
        else:
            self._push_due = boot_time_seconds() + PUSH_RETRY_INTERVAL
