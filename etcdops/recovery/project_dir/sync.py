"""Sync the project directory with the store before and after a task.

Before the task, a directory that is merely behind the store is fast-forwarded. If that
is not possible, the directory is stale and the task is refused, unless its policy (see
policy.py) allows it to continue. The comparison is repeated under the cluster lock.
Afterward, the task's changes are stored; a failure to store them is only a warning.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import (
    AbstractContextManager,
    ExitStack,
    contextmanager,
    nullcontext,
    suppress,
)
from pathlib import Path
from typing import Any, NamedTuple

from etcdops import atomic_file
from etcdops.config.load import load_config
from etcdops.config.settings import Config
from etcdops.errors import OpsError, Reason, Refused, UsageError
from etcdops.pki import passwords
from etcdops.recovery.project_dir import save
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import ProjectDir
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import digest_of
from etcdops.recovery.project_dir.three_way import UNKNOWN, Relation, describe
from etcdops.recovery.repository.repository import open_repository
from etcdops.recovery.store.factory import store_of, wait_for_store
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.background import in_background

# Seconds of silence. An unresponsive store must not delay a repair for long.
STORE_TIMEOUT = 20.0
LOCAL = ".etcdops"


class Fingerprint(NamedTuple):
    """A summary of a project directory, used to detect local changes."""

    facts: PkiMetadata
    digest: str  # of the files, or '' if the store keeps no copy of them


@contextmanager
def syncing(run: Run, policy: Sync, *, is_dry: bool = False) -> Iterator[None]:
    """Sync before and after the block; in a dry run, only compare and warn."""
    syncer = Syncer(run, policy, is_attended=sys.stdin.isatty(), is_dry=is_dry)
    run.sync.refresh = syncer.pull
    run.sync.on_lock = syncer.check_under_lock
    run.sync.checkpoint = syncer.checkpoint
    if syncer.is_worth_comparing:
        syncer.pull()
    try:
        yield
    except BaseException as error:
        stale = run.sync.stale
        if stale and Sync.REPORTS_STALE in policy and stale.message not in str(error):
            run.ui.warn(stale.text)  # this may be why the task failed
        # An observing task also fails just to report a finding, so its observations are
        # still worth storing.
        has_observed = Sync.OBSERVES in policy and not isinstance(
            error, Refused | UsageError | KeyboardInterrupt
        )
        if has_observed or run.interrupts.has_touched_hosts or syncer.has_changed:
            syncer.push(observes=has_observed)
        raise
    if syncer.has_changed or syncer.has_compared:
        observes = Sync.OBSERVES in policy or run.interrupts.has_touched_hosts
        syncer.push(observes=observes, has_succeeded=True)


@contextmanager
def sync_lock(config: Path) -> Iterator[None]:
    """Prevent the archiver and a task from syncing the same directory at once."""
    lock = config.absolute().parent / LOCAL / "sync.lock"
    with ExitStack() as stack:
        # The directory may be read-only, so continue without the lock if it cannot be
        # taken. That includes a timeout.
        with suppress(OpsError, OSError):
            atomic_file.create_secret_dir(lock.parent)
            stack.enter_context(atomic_file.file_lock(lock, 3 * STORE_TIMEOUT, ""))
        yield


def fingerprint_of(path: Path) -> Fingerprint | None:
    """Return the fingerprint of the directory whose config.yaml is at ``path``.

    Return None if the configuration or the PKI metadata cannot be read.
    """
    with suppress(OpsError, OSError):
        directory = ProjectDir(load_config(path))
        if not (directory.config.backup.include_folder or directory.origin.path):
            return Fingerprint(directory.facts, "")
        with suppress(OpsError):
            return Fingerprint(directory.facts, digest_of(directory.files))
        return Fingerprint(directory.facts, UNKNOWN)  # the comparison reports why
    return None


class Syncer:
    """The sync operations of one run, which also keep ``run.sync`` up to date."""

    def __init__(
        self, run: Run, policy: Sync, *, is_attended: bool, is_dry: bool = False
    ) -> None:
        self._is_dry = is_dry
        self._run = run
        self._policy = policy
        self._is_attended = is_attended
        self._at_start = self._synced = fingerprint_of(run.path)
        self._warned: set[str] = set()
        self._is_unreachable = False
        self._is_checked_under_lock = False
        self.has_compared = False

    @property
    def is_worth_comparing(self) -> bool:
        """Whether to contact the store before the task has validated its arguments."""
        if not self._synced:
            return False  # the task reports or repairs the error
        facts, digest = self._synced
        is_deployed = bool(facts.cas) and Sync.LOCAL not in self._policy
        return bool(digest) or is_deployed or Sync.OBSERVES in self._policy

    @property
    def has_changed(self) -> bool:
        """Whether the directory has changed since it was last synced."""
        return fingerprint_of(self._run.path) != self._synced

    # From the store

    def pull(self) -> None:
        """Fast-forward the directory if possible, then apply the task's policy."""
        with self._sync_lock():
            comparison = self._compare()
            if not comparison:
                return
            stale = self._stale_reason(comparison)
            if not stale and not self._is_dry:
                save.record_store_settings(comparison)
            if not stale and self._is_dry and comparison.state is Relation.BEHIND:
                self._warn(
                    "this plan may be outdated: the store has a newer copy of this"
                    " directory, which the real run fetches;"
                    f" {comparison.update_hint}"
                )
                return
            if not stale and not self._is_dry and comparison.newer_copy:
                try:
                    comparison = self._fast_forward(comparison)
                except (OpsError, OSError) as error:
                    message = f"could not update this directory from the store: {error}"
                    stale = Reason(message, comparison.update_hint)
        self._apply_policy(comparison, stale)

    def check_under_lock(self) -> None:
        """Compare again, since another run may have stored a change after ``pull``."""
        has_copies = self._synced and self._synced.digest
        is_needed = has_copies or not self.has_compared
        if self._is_checked_under_lock or self._is_unreachable or not is_needed:
            return
        with self._sync_lock():
            comparison = self._compare()
        if comparison:
            stale = self._stale_reason(comparison)
            if not stale and comparison.state is Relation.BEHIND:
                # The task has already read the directory, so it is too late to update
                # it.
                stale = self._run.sync.stale or Reason(
                    "the store received a newer copy of this directory while this run"
                    " waited for the lock",
                    "run the same command again",
                )
            self._apply_policy(comparison, stale)
        self._is_checked_under_lock = True

    def _compare(self) -> StoreComparison | None:
        """Compare with the store, or warn and return None if that is not possible."""
        try:
            config = load_config(self._run.path)
        except OpsError:
            return None  # the task reports or repairs the error
        has_copies = bool(config.backup.include_folder)
        try:
            reading = in_background(lambda: _read_comparison(self._run, config))
            comparison = wait_for_store(self._run, reading, STORE_TIMEOUT)
        except (OpsError, OSError) as error:
            self._warn(f"could not compare this directory with the store: {error}")
            self._is_unreachable = True
            self._run.sync.is_unverified = has_copies
            return None
        self.has_compared = True
        self._is_unreachable = False
        is_empty = has_copies and not comparison.history.number
        self._run.sync.is_unverified = is_empty and bool(
            comparison.directory.origin.path
        )
        if self._run.sync.is_unverified:
            self._warn(
                "could not compare this directory with the store, which has no record"
                " of it; its disk may not be mounted"
            )
        return comparison

    def _stale_reason(self, comparison: StoreComparison) -> Reason | None:
        if Sync.LOCAL in self._policy and comparison.is_second_machine:
            return None
        if Sync.NEW_CAS in self._policy and comparison.has_unrelated_cas:
            return None
        stale = comparison.stale_reason(is_attended=self._is_attended)
        works_without_pki = self._policy & (Sync.LOCAL | Sync.REPORTS_STALE)
        return stale if stale or works_without_pki else comparison.missing_pki_reason

    def _fast_forward(self, comparison: StoreComparison) -> StoreComparison:
        """Apply the store's newer copy if that is safe, and return the comparison."""
        run = self._run
        directory = comparison.directory
        copy = comparison.newer_copy
        update = comparison.update
        state = comparison.state
        assert copy
        if directory.is_missing_pki or state not in (Relation.SAME, Relation.BEHIND):
            return comparison
        if not update or not comparison.is_authentic:
            if state is Relation.SAME:
                save.record_origin(comparison, copy.path, copy.number)
            return comparison
        if state is Relation.BEHIND and comparison.stale_reason(
            is_attended=self._is_attended
        ):
            return comparison  # the policy lets the task run without this copy
        aside = update.apply(directory.config.resolve(LOCAL))
        if state is Relation.BEHIND:
            kept = f"; the previous files are in {aside}" if aside else ""
            run.ui.line(
                f"updated this directory from the store's {copy.path}:"
                f" {describe(update.incoming)}{kept}"
            )
        for warning in update.warnings(aside):
            run.ui.warn(warning)
        run.reload_config()
        self._at_start = self._synced = fingerprint_of(run.path)
        return StoreComparison(ProjectDir(run.config), comparison.history)

    def _apply_policy(self, comparison: StoreComparison, stale: Reason | None) -> None:
        run = self._run
        run.sync.stale = stale
        run.sync.has_removed_recipient = (
            bool(stale) and comparison.has_removed_recipient
        )
        if comparison.history.intact:
            issued = comparison.stored_facts.applications
            run.sync.issued = {int(serial, 16): issued[serial] for serial in issued}
        if stale and (Sync.NEVER_BLOCKED in self._policy or self._is_dry):
            self._warn(stale.text)
        elif Sync.REPORTS_STALE not in self._policy:
            run.sync.require_current()
        if outdated := comparison.outdated_reason:
            self._warn(outdated.message if stale else outdated.text)

    # To the store

    def checkpoint(self) -> None:
        """Store changes before they reach a host, in case the run is killed."""
        if not self._is_unreachable and self.has_changed:
            self.push()

    def push(self, *, observes: bool = False, has_succeeded: bool = False) -> bool:
        """Store any changes, and return False if they could not be stored yet.

        Args:
            observes: Also record the hosts' timers, CAs and revocations.
            has_succeeded: The task has completed successfully.
        """
        run = self._run
        if self._is_dry:
            return False
        try:
            config = load_config(run.path)  # the task may have changed it
            with open_repository(run.fresh(config)) as repository:
                if not save.has_backup(config, repository.store):
                    return False
                observed = self._observe(config) if observes else {}
                with self._sync_lock():
                    comparison = StoreComparison.read(config, repository.store)
                    if has_succeeded and self._advance_password_counts(comparison):
                        comparison = StoreComparison(
                            ProjectDir(config), comparison.history
                        )
                    if comparison.directory.is_missing_pki:
                        return True
                    replaces_cas = has_succeeded and self._has_chosen_cas(comparison)
                    save.save(
                        repository,
                        comparison,
                        observed,
                        with_copy=self._may_store_copy(comparison, replaces_cas),
                        replaces_cas=replaces_cas,
                    )
        except (OpsError, OSError) as error:
            self._is_unreachable = True
            self._warn(
                "could not record this directory's current state in the store:"
                f" {error}; retry: `inv backup`"
            )
            return False
        self._synced = fingerprint_of(run.path)
        return True

    def _observe(self, config: Config) -> dict[str, Any]:
        run = self._run
        if run.operation and not run.operation.lock.hosts:
            return {}
        return save.observe_hosts(run, config)

    def _may_store_copy(self, comparison: StoreComparison, replaces_cas: bool) -> bool:
        if Sync.NEW_CAS in self._policy and comparison.has_unrelated_cas:
            return replaces_cas
        has_changed = fingerprint_of(self._run.path) != self._at_start
        if comparison.is_second_machine:
            has_changed_cluster = has_changed and self._run.interrupts.has_touched_hosts
            if not (has_changed_cluster or Sync.DEPLOYS in self._policy):
                if has_changed:
                    self._run.ui.line(
                        "this change is not stored, because the machine that stores"
                        " the directory has no secret age key and could not fetch it"
                    )
                return False
        if stale := comparison.stale_reason(is_attended=True):
            if has_changed:
                self._warn(f"this change is not stored yet: {stale.text}")
            return False
        return comparison.state is Relation.AHEAD

    def _has_chosen_cas(self, comparison: StoreComparison) -> bool:
        """Return whether the CAs that the task deployed supersede those in the store.

        After a deploy they normally do, since the operator may have renewed a CA
        manually. There are two exceptions: the directory still uses retired CAs, or the
        store has a newer copy. In the second case, CAs generated to replace lost ones
        must not hide the copy that still has the originals.
        """
        if Sync.NEW_CAS in self._policy:
            return True
        own = comparison.directory.facts
        is_old = (
            own.trusts_retired_cas_of(comparison.stored_facts) or comparison.newer_copy
        )
        return Sync.DEPLOYS in self._policy and not is_old

    def _advance_password_counts(self, comparison: StoreComparison) -> bool:
        """Mark each password that the task set as newer than any the store knows of.

        If the store keeps no copies, another directory may have set passwords that this
        one never saw. Return whether the task set any password.
        """
        before = self._at_start.facts.passwords if self._at_start else {}
        current = comparison.directory.facts.passwords
        names = [name for name in current if current[name] != before.get(name)]
        for name in names:
            known = comparison.stored_facts.passwords.get(name, 0)
            passwords.record_predecessors(comparison.directory.pki, name, known)
        return bool(names)

    def _sync_lock(self) -> AbstractContextManager[None]:
        return nullcontext() if self._is_dry else sync_lock(self._run.path)

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            self._run.ui.warn(text)


def _read_comparison(run: Run, config: Config) -> StoreComparison:
    comparison = StoreComparison.read(config, store_of(run, config))
    # Read the local files now, so that their errors reach the same handler.
    comparison.stale_reason(is_attended=True)
    return comparison
