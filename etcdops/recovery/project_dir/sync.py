"""Sync the project directory with the store and the hosts while a task runs.

Before the task, the store's changes are merged into the directory. If a conflict or an
unusable copy remains, the directory is stale and the task is refused, unless its policy
(see policy.py) allows it to continue. The same applies if the hosts, once locked, have
received changes that the directory has not seen.

The directory is stored before the hosts change, and again after the task. A failure to
store it is only a warning, because the hosts record its version too. Drafts (see
update.py) are stored only after the task, since it may yet roll them back. Its
``Outcome`` decides which of them are shared.
"""

import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import (
    ExitStack,
    contextmanager,
    nullcontext,
)
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from etcdops import atomic_file
from etcdops.config.keys import full_key
from etcdops.config.load import load_config
from etcdops.config.values import is_within
from etcdops.errors import OpsError, Reason
from etcdops.extras import MissingExtra
from etcdops.pki import passwords
from etcdops.recovery.project_dir import applied, received, save, versions
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import ORIGIN, ProjectDir, store_settings
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import Files
from etcdops.recovery.project_dir.update import (
    DELETION_HINT,
    Copy,
    Update,
    values_of,
)
from etcdops.recovery.project_dir.versions import (
    Decisions,
    Version,
    describe,
    is_file,
)
from etcdops.recovery.store.factory import store_of, wait_for_store
from etcdops.remote.runs.outcome import Outcome
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.background import in_background
from etcdops.tolerated import report_tolerated, tolerate

# Seconds of silence. An unresponsive store must not delay a repair for long.
STORE_TIMEOUT = 20.0
LOCAL = ".etcdops"
NOT_STORED = (
    "this directory's changes are not stored; once the store works: `inv backup`"
)
MERGE_HINT = "correct that, for example by making the directory writable, and try again"
NO_OUTCOME = Outcome()


class Fingerprint(NamedTuple):
    """A summary of a project directory, used to detect local changes."""

    facts: PkiMetadata
    files: Files | None  # None if the store keeps no copy of them


@contextmanager
def syncing(
    run: Run, policy: Sync, *, is_dry: bool = False, setting: str = ""
) -> Iterator[None]:
    """Sync before and after the block; in a dry run, only compare and warn.

    ``setting`` is a key or section that the block sets on the operator's request, which
    decides any conflict in it.
    """
    syncer = Syncer(
        run, policy, is_attended=sys.stdin.isatty(), is_dry=is_dry, setting=setting
    )
    run.sync.refresh = syncer.pull
    run.sync.on_lock = syncer.check_hosts
    run.sync.checkpoint = syncer.checkpoint
    if syncer.is_worth_comparing:
        syncer.pull()
    try:
        yield
    except BaseException as error:
        stale = run.sync.stale
        if stale and Sync.REPORTS_STALE in policy and stale.message not in str(error):
            run.ui.warn(stale.text)  # this may be why the task failed
        syncer.finish(Outcome.of(run, error))
        raise
    syncer.finish(Outcome.of(run))


@contextmanager
def sync_lock(config: Path) -> Iterator[None]:
    """Prevent the archiver and a task from syncing the same directory at once."""
    lock = config.absolute().parent / LOCAL / "sync.lock"
    with ExitStack() as stack:
        # The directory may be read-only, so continue without the lock if it cannot be
        # taken. That includes a timeout.
        with tolerate(OpsError, OSError):
            atomic_file.create_secret_dir(lock.parent)
            stack.enter_context(atomic_file.file_lock(lock, 3 * STORE_TIMEOUT, ""))
        yield


def fingerprint_of(path: Path) -> Fingerprint | None:
    """Return the fingerprint of the directory whose config.yaml is at ``path``.

    Return None if the configuration or the PKI metadata cannot be read.
    """
    with tolerate(OpsError, OSError):
        directory = ProjectDir(load_config(path))
        files: Files | None = None
        if directory.config.backup.include_folder or directory.origin.path:
            files = {}
            with tolerate(OpsError):  # the comparison reports why
                files = directory.files
        return Fingerprint(directory.facts, files)
    return None


def ask_about_conflicts(run: Run, update: Update) -> Update:
    """Let a person at a terminal decide each conflict. --yes never picks a side."""
    for name in sorted(update.merge.conflicts):
        answers = "mine/theirs/stop" if update.stored else "mine/stop"
        answer = _ask(run, f"{update.describe_conflict(name)}. Keep? [{answers}]")
        if answer == "mine":
            update = update.keeping(ours={name})
        elif answer == "theirs" and update.stored:
            update = update.keeping(theirs={name})
        else:
            break
    return update


def _ask(run: Run, question: str) -> str:
    if run.yes or not sys.stdin.isatty():
        return ""
    with run.interrupts.prompting():
        return (run.ui.ask(question) or "").strip().lower()


class Syncer:
    """The sync operations of one run, which also keep ``run.sync`` up to date."""

    def __init__(
        self,
        run: Run,
        policy: Sync,
        *,
        is_attended: bool,
        is_dry: bool = False,
        setting: str = "",
    ) -> None:
        self._is_dry = is_dry
        self._run = run
        self._policy = policy
        self._is_attended = is_attended
        # Only the hosts can confirm a new member list.
        self._requested = {full_key(setting)} - {"", versions.MEMBERS}
        self._at_start = self._synced = fingerprint_of(run.path)
        self._warned: set[str] = set()
        self._version: Version = {}
        self._pulled: Update | None = None  # the merge before the task
        self._drafts: set[str] = set()  # as they were at that time
        self._is_changing_hosts = False
        self._supersedes_store = False
        self._has_compared = False

    @property
    def is_worth_comparing(self) -> bool:
        """Whether to contact the store before the task has validated its arguments."""
        if not self._synced:
            return False  # the task reports or repairs the error
        is_deployed = bool(self._synced.facts.cas) and Sync.LOCAL not in self._policy
        return self.has_copies or is_deployed or Sync.OBSERVES in self._policy

    @property
    def has_copies(self) -> bool:
        return bool(self._synced and self._synced.files is not None)

    @property
    def has_changed(self) -> bool:
        """Whether the directory has changed since it was last synced."""
        return fingerprint_of(self._run.path) != self._synced

    @property
    def _is_blocking(self) -> bool:
        """Whether a stale directory stops the task."""
        goes_on = self._policy & (Sync.NEVER_BLOCKED | Sync.REPORTS_STALE)
        return not (goes_on or self._is_dry)

    # From the store

    def pull(self) -> None:
        """Merge the store's changes if possible, then apply the task's policy."""
        run = self._run
        with nullcontext() if self._is_dry else sync_lock(run.path):
            comparison = self._compare()
            if not comparison:
                return
            stale = None
            try:
                if self._is_blocking and comparison.conflicts:
                    decisions = ask_about_conflicts(run, comparison.update).decisions
                    comparison = replace(comparison, decisions=decisions)
                stale = self._stale_reason(comparison)
                if not (stale and self._is_blocking):
                    self._inspect_edits(comparison)
                    # An edit is normally recorded when it is stored, so that it can
                    # simply be undone if the task stops before that.
                    records = bool(comparison.decisions.ours or run.sync.store_error)
                    comparison = self._merge(comparison, records_edits=records)
                run.sync.has_removed_recipient = (
                    bool(stale) and comparison.has_removed_recipient
                )
            except (OpsError, OSError) as error:
                message = f"could not merge this directory with the store: {error}"
                if comparison.newer_copy:
                    stale = Reason(message, MERGE_HINT)
                else:
                    self._warn(message, error)
        if comparison.history.intact:
            issued = comparison.stored_facts.applications
            run.sync.issued = {int(serial, 16): issued[serial] for serial in issued}
        self._set_stale(stale)
        if outdated := comparison.outdated_reason:
            self._warn(outdated.message if stale else outdated.text)

    def _inspect_edits(self, comparison: StoreComparison) -> None:
        """Note the drafts and lost files, and warn about what cannot be synced."""
        if not comparison.is_synced:
            return
        update = self._pulled = comparison.update
        self._drafts = {name for name in update.pending if not is_file(name)}
        self._run.sync.lost = {*map(comparison.directory.path_of, update.lost)}
        if update.git_error and not update.merge.conflicts:
            self._warn(update.git_error)
        if any(map(is_file, update.pending)):
            remedy = "copy it back"
            if not comparison.directory.keys.identity_public_keys:
                remedy += " or unset backup.age.identity"
            self._warn(
                f"could not fetch the missing {describe(update.lost)} again, so this"
                f" directory may not be stored until you {remedy}; {DELETION_HINT}"
            )
        elif update.lost and not comparison.directory.has_identity_setting:
            self._warn(
                f"new copies of this directory omit the missing {describe(update.lost)}"
                "; only a machine with an age identity can read the earlier copies"
            )

    def _compare(self, *, reads_store: bool = True) -> StoreComparison | None:
        """Compare with the store, which counts as empty if it cannot be read."""
        try:
            directory = ProjectDir(load_config(self._run.path))
        except OpsError as error:
            report_tolerated(error)
            return None  # the task reports or repairs the error
        if directory.origin.is_damaged:
            self._warn(
                f"{directory.pki / ORIGIN} is damaged, so it is ignored; any difference"
                " from the store may count as a conflict"
            )
        self._version = self._version or directory.origin.version
        history = self._read_history(directory) if reads_store else History()
        made = {versions.MEMBERS} if Sync.NEW_MEMBERS in self._policy else set()
        comparison = StoreComparison(directory, history, Decisions(made))
        if Sync.NEW_CAS in self._policy and comparison.has_unrelated_cas:
            self._supersedes_store = True
        return comparison

    def _read_history(self, directory: ProjectDir) -> History:
        """Return the store's records, or none if it cannot be read."""
        run = self._run
        run.sync.store_error = ""
        try:
            reading = in_background(
                lambda: History.read(directory, store_of(run, directory.config))
            )
            history = wait_for_store(run, reading, STORE_TIMEOUT)
        except (OpsError, OSError) as error:
            self._fail(
                f"could not compare this directory with the store: {error}", error
            )
            return History()
        self._has_compared = True
        if directory.is_included and directory.origin.path and not history.number:
            self._warn(
                "could not compare this directory with the store, which has no record"
                " of it; its disk may not be mounted"
            )
        return history

    def _stale_reason(self, comparison: StoreComparison) -> Reason | None:
        is_second_machine = Sync.LOCAL in self._policy and comparison.is_second_machine
        if is_second_machine or self._supersedes_store:
            return None
        conflicts = comparison.conflicts
        if conflicts and conflicts == _within(conflicts, self._requested):
            return None  # the task decides them by setting a new value
        stale = comparison.stale_reason(is_attended=self._is_attended)
        works_without_pki = self._policy & (Sync.LOCAL | Sync.REPORTS_STALE)
        return stale if stale or works_without_pki else comparison.missing_pki_reason

    def _set_stale(self, stale: Reason | None) -> None:
        self._run.sync.stale = stale
        if self._is_blocking:
            self._run.sync.require_current()
        elif stale and (Sync.NEVER_BLOCKED in self._policy or self._is_dry):
            self._warn(stale.text)

    def _merge(
        self,
        comparison: StoreComparison,
        *,
        changes_files: bool = True,
        records_edits: bool = True,
    ) -> StoreComparison:
        """Record the local changes, fetch the store's, and return a new comparison."""
        run = self._run
        directory = comparison.directory
        if not comparison.is_synced:
            return comparison
        update = comparison.update
        self._version = update.own_version
        if directory.is_missing_pki:
            return comparison
        if self._is_dry:
            if update.changed:
                self._warn(
                    "this plan may be outdated: the store has a newer copy of this"
                    f" directory, which the real run fetches; {comparison.update_hint}"
                )
            return comparison
        is_unsafe = update.new_executables and not self._is_attended
        if changes_files and not is_unsafe and (update.changed or update.is_unmerged):
            aside = update.apply(directory.config.resolve(LOCAL))
            self._version = update.merge.version
            if update.changed:
                kept = f"; the previous files are in {aside}" if aside else ""
                run.ui.line(
                    f"updated this directory from the store: {describe(update.changed)}"
                    f"{kept}"
                )
            for warning in update.warnings(aside):
                run.ui.warn(warning)
            run.reload_config()
            self._at_start = self._synced = fingerprint_of(run.path)
        elif records_edits or directory.origin.store is None:
            # Without the store's settings, a later move would go unnoticed.
            store = directory.origin.store or store_settings(directory.config)
            with tolerate(OpsError, OSError):  # the directory may be read-only
                update.write_origin(self._version, store=store)
        return replace(comparison, directory=ProjectDir(load_config(run.path)))

    # The hosts

    def check_hosts(self) -> None:
        """Treat the directory as stale if the hosts have changes that it lacks."""
        run = self._run
        is_unreadable = not self._synced  # which must not block a repair
        if self._supersedes_store or (is_unreadable and not self._is_blocking):
            return
        directory = ProjectDir(run.config)
        version, unseen = received.compare(run, self._version)
        if self._pulled and self._drafts:
            for name in unseen.keys() & self._drafts:  # it may be deployed already
                if versions.latest(unseen[name]) == self._pulled.pending[name]:
                    version = {**version, name: version[name] | unseen.pop(name)}
            # Even a change that left the value alone can show that a draft comes from
            # an outdated commit. Ask now, before the task has begun.
            conflicts = replace(self._pulled, base=version).merge.conflicts
            for name in conflicts & self._drafts:
                unseen.setdefault(name, version[name])
        if unseen and directory.is_missing_pki:  # it has no files to send
            unseen = {name: unseen[name] for name in unseen if not is_file(name)}
        if unseen:
            is_new = not directory.origin.path
            stale = received.stale_reason(unseen, is_new=is_new)
            if run.sync.stale:  # the reason from the store has the better hint
                self._warn(stale.message)
                return
            join = f"; {received.JOIN_HINT}\n" if is_new else ". "
            question = f"{stale.message}{join}Overwrite them? [mine/stop]"
            if not self._is_blocking or _ask(run, question) != "mine":
                self._set_stale(stale)
                return
            version = versions.including(version, unseen, unseen)
        if version == self._version or run.sync.stale:
            return
        self._version = version
        if directory.is_included:
            with sync_lock(run.path), tolerate(OpsError, OSError):
                origin = directory.origin.model_copy(update={"version": version})
                origin.write(directory.pki)

    def checkpoint(self) -> None:
        """Store the directory, and record its version on the hosts about to change."""
        is_first = not self._is_changing_hosts
        self._is_changing_hosts = True
        if (is_first and self.has_copies) or self.has_changed:
            so_far = Outcome(has_acted=True, written=self._run.sync.written)
            self.push(so_far, is_final=False)
        self.record_on_hosts()

    def record_on_hosts(self) -> None:
        if not self._version:
            return
        version, unseen = received.compare(self._run, self._version)
        if unseen and not self._supersedes_store:
            version = {**version, **unseen}  # the hosts keep asking for these
        elif not self._run.config.backup.include_folder:
            version = {}
        received.record(self._run, version)

    # To the store

    def finish(self, outcome: Outcome) -> None:
        """Store what the task has observed, or has changed and left in effect."""
        outcome = replace(outcome, applied=self._applied_drafts(outcome))
        observes = Sync.OBSERVES in self._policy and not outcome.is_canceled
        if outcome.has_succeeded:
            observes |= outcome.has_acted
            # Without news, do not wait a second time for a store that is down.
            is_due = self._has_compared or (self._requested and self.has_copies)
        else:
            is_due = observes or outcome.has_acted or self._is_changing_hosts
        if is_due or outcome.applied or self.has_changed:
            self.push(outcome, observes=observes)
        # A task such as upgrade edits config.yaml after it has changed the hosts.
        has_sent = Sync.DEPLOYS in self._policy or self._is_changing_hosts
        if outcome.applied or (outcome.has_succeeded and has_sent):
            with tolerate(OpsError):
                self.record_on_hosts()

    def push(
        self,
        outcome: Outcome = NO_OUTCOME,
        *,
        observes: bool = False,
        is_final: bool = True,
    ) -> bool:
        """Store any changes, and return False if they could not be stored yet.

        Args:
            observes: Also record the hosts' timers, CAs and revocations.
            is_final: The task no longer depends on the directory, which may therefore
                receive the store's changes. Otherwise a conflict stops the task.
        """
        run = self._run
        if self._is_dry:
            return False
        conflict = None
        try:
            with sync_lock(run.path):
                comparison = self._compare(
                    reads_store=is_final or not run.sync.store_error
                )
                if not comparison:
                    return False
                if outcome.has_succeeded and self._advance_password_counts(comparison):
                    directory = ProjectDir(comparison.directory.config)
                    comparison = replace(comparison, directory=directory)
                comparison = self._with_decisions(comparison, outcome)
                has_changed = fingerprint_of(run.path) != self._at_start
                comparison = self._merge(comparison, changes_files=is_final)
                self._synced = fingerprint_of(run.path)
                if comparison.conflicts and self._is_blocking and not is_final:
                    conflict = comparison.stale_reason(is_attended=True)
                if run.sync.store_error:
                    if comparison.is_synced and (has_changed or not is_final):
                        self._warn(NOT_STORED)
                    return False
                if comparison.directory.is_missing_pki:
                    return True
                copy = self._new_copy(comparison, has_changed, outcome)
                return self._save(comparison, copy, observes, outcome.has_succeeded)
        except (OpsError, OSError) as error:
            if isinstance(error, save.OtherHosts) and not is_final:
                return False  # a restore is about to move the cluster to these hosts
            self._fail(
                "could not record this directory's current state in the store:"
                f" {error}; retry: `inv backup`",
                error,
            )
            return False
        finally:
            if conflict:
                self._set_stale(conflict)

    def _applied_drafts(self, outcome: Outcome) -> set[str]:
        """Return the hand edits that the finished task has applied."""
        if Sync.REPORTS_STALE in self._policy or not outcome.is_in_effect:
            return set()
        drafts = self._drafts
        if outcome.has_succeeded and self._policy == Sync.DEPLOYS:
            return drafts
        accepted = _within(drafts, outcome.applied)
        members = drafts & {versions.MEMBERS}
        # A task compares the member list with the cluster before it changes any host.
        checks_members = Sync.NEW_MEMBERS in self._policy
        if self._is_changing_hosts or (outcome.has_succeeded and checks_members):
            accepted |= members
        others = drafts - accepted - members
        if others and outcome.has_acted and applied.is_in_use(self._run):
            accepted |= others
        return accepted

    def _with_decisions(
        self, comparison: StoreComparison, outcome: Outcome
    ) -> StoreComparison:
        """Add what the task has decided, as opposed to what someone did meanwhile."""
        if not comparison.is_synced or Sync.REPORTS_STALE in self._policy:
            return comparison  # a routine task decides nothing
        before = self._at_start and self._at_start.files
        files = comparison.directory.files
        changed = _differences(before or files, files, self._run.path)
        entries = comparison.update.merge.version
        chosen = _within(entries, self._requested if outcome.has_succeeded else ())
        accepted = chosen | _within(entries, outcome.written)
        # The task has not used a setting that someone saved while it was running.
        accepted |= outcome.applied - changed
        made = accepted.union(
            comparison.decisions.made,
            filter(is_file, changed),
            self._drafts - changed,  # already checked before the task
        )
        decisions = Decisions(made, chosen & comparison.conflicts, accepted=accepted)
        return replace(comparison, decisions=decisions)

    def _new_copy(
        self, comparison: StoreComparison, has_changed: bool, outcome: Outcome
    ) -> Copy | None:
        if not comparison.is_synced:
            return None
        if self._supersedes_store:
            return comparison.update.new_copy() if outcome.has_succeeded else None
        if comparison.is_second_machine:
            has_changed_cluster = has_changed and outcome.has_acted
            if not (has_changed_cluster or Sync.DEPLOYS in self._policy):
                if has_changed:
                    self._run.ui.line(
                        "this change is not stored, because the machine that stores"
                        " the directory has no secret age key and could not fetch it"
                    )
                return None
        stale = comparison.stale_reason(is_attended=True)
        if stale and has_changed and stale != self._run.sync.stale:
            self._warn(f"this change may not be stored yet: {stale.text}")
        if comparison.blocker or not comparison.directory.keys.recipients:
            return None
        if comparison.is_stored and not comparison.update.has_new_commits:
            return None
        return comparison.update.new_copy()

    def _save(
        self,
        comparison: StoreComparison,
        copy: Copy | None,
        observes: bool,
        has_succeeded: bool,
    ) -> bool:
        config = comparison.directory.config
        run = self._run.fresh(config)
        if not (comparison.history.number or save.has_backup(config, store_of(run))):
            return False
        observed = save.observe_hosts(self._run, config) if observes else {}
        replaces_cas = has_succeeded and self._has_chosen_cas(comparison)
        if path := save.save(
            run, comparison, observed, copy, replaces_cas=replaces_cas
        ):
            self._merge_rival(run, comparison, path)
        return True

    def _merge_rival(self, run: Run, comparison: StoreComparison, path: str) -> None:
        """Store a merged copy if another directory stored one at the same time.

        This can happen because not every run holds the cluster lock. Of two concurrent
        writers, at least the later one sees the other's copy.
        """
        history = History.read(comparison.directory, store_of(run))
        history = replace(
            history, intact=[other for other in history.intact if other.path != path]
        )
        rival = next(iter(history.copies), None)
        if (
            rival
            and rival.record.parent != path
            and not comparison.history.find(rival.path)
        ):
            directory = ProjectDir(comparison.directory.config)
            merged = replace(comparison, directory=directory, history=history)
            if not merged.blocker:
                save.save(run, merged, {}, merged.update.new_copy())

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

    def _fail(self, text: str, error: Exception) -> None:
        self._run.sync.store_error = text
        self._warn(text, error)

    def _warn(self, text: str, error: Exception | None = None) -> None:
        if isinstance(error, MissingExtra):  # every step of the sync fails with it
            self._run.ui.warn_once(Reason(error.message, error.hint).text)
            text = "this directory is not synced with the store without that package"
        if text not in self._warned:
            self._warned.add(text)
            self._run.ui.warn(text)


def _within(entries: Iterable[str], keys: Collection[str]) -> set[str]:
    """Return the entries that overlap any of these settings or sections."""
    return {
        name
        for name in entries
        for key in keys
        if is_within(name, key) or is_within(key, name)
    }


def _differences(old: Files, new: Files, path: Path) -> set[str]:
    """Return the entries whose values differ; none if either side is not valid YAML."""
    with tolerate(OpsError):
        pairs = values_of(old, path).items() ^ values_of(new, path).items()
        return {name for name, _ in pairs}
    return set()
