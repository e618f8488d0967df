"""Compare a project directory with the store, and explain the result.

This module only reads. It decides whether the store's newest copy may be merged at all,
and leaves the merge to update.py.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import Self

from etcdops.config.load import ConfigError
from etcdops.config.settings import Config
from etcdops.errors import OpsError, Reason
from etcdops.output import printable
from etcdops.pki.layout import CLIENTS
from etcdops.recovery.project_dir.directory import ProjectDir
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import CONFIG, StoredRecord, digest_of
from etcdops.recovery.project_dir.update import RECIPIENTS, Update
from etcdops.recovery.project_dir.versions import (
    INCLUDE,
    MEMBERS,
    NO_DECISIONS,
    Decisions,
    changes_of,
    describe,
    latest,
    values_of,
)
from etcdops.recovery.store.address import init_command, store_address
from etcdops.recovery.store.store import Store

USE_NEWEST_HINT = "use the newest copy: docs/team.md#copy-pki-yourself"
INCLUDED = values_of({(CONFIG, "backup", "include_folder"): "true"})[INCLUDE]


@dataclass(frozen=True)
class StoreComparison:
    """A project directory, compared with the records that were read from the store."""

    directory: ProjectDir
    history: History
    decisions: Decisions = NO_DECISIONS

    @classmethod
    def read(cls, config: Config, store: Store) -> Self:
        directory = ProjectDir(config)
        return cls(directory, History.read(directory, store))

    # The newest copy and how the directory relates to it

    @property
    def copy(self) -> StoredRecord | None:
        """The newest copy in the store."""
        return next(iter(self.history.copies), None)

    @property
    def _records_after_copy(self) -> list[StoredRecord]:
        number = self.copy.number if self.copy else 0
        return [stored for stored in self.history.intact if stored.number > number]

    @cached_property
    def is_synced(self) -> bool:
        """Whether backup.include_folder is on, or a change to it is not merged yet."""
        directory = self.directory
        origin = directory.origin
        setting = directory.config.backup.include_folder
        copy = self.copy
        if setting:
            return True
        if not copy:
            return latest(changes_of(origin.version, INCLUDE)) == INCLUDED
        if any(
            stored.record.ends_copies for stored in (copy, *self._records_after_copy)
        ):
            return bool(origin.path) and copy.path != origin.path
        is_enabled_elsewhere = setting is None and copy.enables_sync
        return bool(origin.path) or is_enabled_elsewhere

    @cached_property
    def _authentic(self) -> set[str]:
        directory = self.directory
        recipients = directory.keys.public_keys
        return self.history.authentic_since(directory.origin, recipients)

    @cached_property
    def _candidate(self) -> StoredRecord | None:
        """The newest copy that the directory must merge, which may be its origin."""
        origin = self.directory.origin
        for copy in self.history.copies if self.is_synced else ():
            # A lower number means that the operator has rejected the copy, or that the
            # store was rolled back. Only a version can show what is new in it.
            is_current = copy.number >= origin.number or copy.path == origin.path
            if copy.path in self._authentic:
                if is_current or copy.record.version:
                    return copy
            # An unsealed copy of these very files is from a run that was killed.
            elif is_current and copy.record.digest != digest_of(self.directory.files):
                return copy
        return None

    @property
    def newer_copy(self) -> StoredRecord | None:
        """The newest copy, if the directory has yet to merge it."""
        copy = self._candidate
        return copy if copy and copy.path != self.directory.origin.path else None

    def _plan(self, copy: StoredRecord | None) -> Update:
        directory = self.directory
        return Update.plan(
            directory, self.history, copy, directory.keys, self.decisions
        )

    @cached_property
    def _merge(self) -> Update | OpsError:
        try:
            update = self._plan(self._candidate)
            _ = update.stored and update.stored_config  # raises if it is invalid
        except OpsError as error:
            return error
        return update

    @cached_property
    def update(self) -> Update:
        """The merge, which covers only local edits if the copy cannot be merged."""
        if isinstance(self._merge, Update) and not self.blocker:
            return self._merge
        return self._plan(None)

    @property
    def is_stored(self) -> bool:
        """Whether the store's newest copy has everything that the directory shares."""
        return self.update.copy is self.copy and self.update.is_stored

    @property
    def is_second_machine(self) -> bool:
        """Whether this machine has a secret age key, but the copy's writer did not.

        That writer cannot decrypt copies. If this machine stored one, the writer's
        directory would become stale and its tasks would be refused.
        """
        base = self.newer_copy or self.history.find(self.directory.origin.path)
        return bool(
            base and base.is_keyless and self.directory.keys.identity_public_keys
        )

    @property
    def has_unrelated_cas(self) -> bool:
        """Whether the directory and the copy have no CA in common."""
        copy = self.copy
        return bool(copy and self.directory.facts.is_unrelated_to(copy.record.facts))

    @property
    def has_removed_recipient(self) -> bool:
        """Whether our settings let a key read backups that the store excludes."""
        theirs = self._candidate.record.recipients if self._candidate else None
        if theirs is None and isinstance(self._merge, Update) and self._merge.stored:
            age = self._merge.stored_config.backup.age  # 0.2.0 did not record them
            theirs = tuple(age.recipients) if age else None
        base = self.history.find(self.directory.origin.path)
        is_own_change = base and base.record.recipients == theirs
        is_doubted = RECIPIENTS in self.conflicts
        if is_doubted and self.update.git_error:  # that alone must not stop backups
            is_doubted = RECIPIENTS in self.update.returning()
        if not theirs or (is_own_change and not is_doubted):
            return False
        ours = self.directory.keys.public_keys
        return not ours or not {*ours} <= {*theirs}

    # Reasons to refuse a task

    @property
    def conflicts(self) -> set[str]:
        return self.update.merge.conflicts if self.is_synced else set()

    def stale_reason(self, *, is_attended: bool) -> Reason | None:
        """Return why the directory cannot be brought up to date automatically.

        ``is_attended`` means that a person is running the task at a terminal.
        """
        if self.blocker or not self.is_synced:
            return self.blocker
        update = self.update
        if update.merge.conflicts:
            return conflict_reason(update, init_command(self.directory.config))
        if update.new_executables and not is_attended:
            return Reason(
                "the store has a newer copy of this directory, which sets"
                f" {describe(update.new_executables)}, and an unattended run does not"
                " accept new commands, binaries or downloads",
                self.update_hint,
            )
        return None

    @cached_property
    def blocker(self) -> Reason | None:
        """Why nothing may be merged, in either direction, until a person has looked."""
        copy = self._candidate
        if self._interruption_reason or not copy:
            return self._interruption_reason
        config = self.directory.config
        newer = f"the store has a newer copy of this directory, {copy.path}"
        if self.newer_copy and self.has_unrelated_cas:
            return Reason(
                f"{newer}, with different CAs",
                f"{self.update_hint}; only if those CAs are no longer needed,"
                " replace them and store this directory: `inv rotate-ca`",
            )
        if not isinstance(self._merge, Update | ConfigError):
            _ = self.directory.files  # raises if the problem is a local file
            return Reason(
                f"{newer}, which cannot be read with the age keys on this machine",
                "copy the directory from the machine that changed it; or obtain a"
                f" current secret key, then: `inv {init_command(config)}`",
            )
        if copy.path not in self._authentic:
            return Reason(
                f"{copy.path} is not sealed with the key of a current recipient, so it"
                " may be forged",
                f"to check it: `inv {init_command(config)}`",
            )
        if not isinstance(self._merge, Update):
            return Reason(
                f"{newer}, whose {CONFIG} is not valid for this release",
                "upgrade etcdops on this machine",
            )
        is_moved = MEMBERS in self._merge.merge.incoming
        theirs = is_moved and self._merge.stored_config.peer_hosts
        if theirs and theirs.isdisjoint(config.peer_hosts):
            # Following the copy could point a task at the hosts of a rehearsal.
            addresses = " ".join(member.address for member in config.members)
            return Reason(
                f"{newer}, for different hosts ({', '.join(sorted(theirs))})",
                f"{self.update_hint}; to keep your hosts, append {addresses}",
            )
        return None

    @property
    def _interruption_reason(self) -> Reason | None:
        """The reason, if any, that the newest intact copy may have been superseded.

        A later record may be damaged, or announce that the store has moved.
        """
        directory = self.directory
        origin = directory.origin
        if not directory.is_included:
            return None
        since = max(origin.number, self.copy.number if self.copy else 0)
        for broken in self.history.broken:
            if self.copy and broken.number >= since:
                return Reason(
                    f"{broken.path} is damaged or forged, and may be a newer copy of"
                    " this directory",
                    f"to continue without it: `inv {init_command(directory.config)}`",
                )
        for stored in self._records_after_copy:
            address = stored.record.moved_to if stored.path in self._authentic else ""
            if address and not self._has_followed(address):
                command = init_command(directory.config, address)
                return Reason(
                    f"the cluster's store has moved to {printable(address)}",
                    f"to follow it: `inv {command}`",
                )
        return None

    def _has_followed(self, address: str) -> bool:
        """Return whether a notice that the store moved to ``address`` is obsolete.

        It is obsolete if this is the new store, which contains the notice if the old
        store's files were copied there. It is also obsolete if the directory has
        switched back from the new store, so that its origin is not in this one.
        """
        origin = self.directory.origin.path
        has_returned = bool(origin) and not self.history.find(origin)
        return has_returned or address == store_address(self.directory.config)

    @property
    def missing_pki_reason(self) -> Reason | None:
        """The reason to refuse a task if only the store's copy has the cluster's CAs.

        Without the refusal, a task in a fresh clone would generate new CAs. The keys
        are not fetched automatically, because pki.dir may be on an unmounted disk.
        """
        copy = self.newer_copy
        if not (copy and copy.record.facts.cas and self.directory.is_missing_pki):
            return None
        pki = self.directory.config.pki.dir
        message = f"{pki} has no CAs, but the store has a copy with the cluster's CAs"
        return Reason(message, self.update_hint)

    # PKI metadata, which the store has even without a copy

    @cached_property
    def stored_facts(self) -> PkiMetadata:
        return self.history.facts_for(self.directory.facts)

    @property
    def outdated_reason(self) -> Reason | None:
        """A warning if the stored PKI metadata shows that pki.dir is out of date."""
        directory = self.directory
        pki = directory.config.pki.dir
        if directory.is_missing_pki:
            return None
        if outdated := directory.facts.describe_outdated(self.stored_facts, "it"):
            return Reason(f"{pki} is out of date: {outdated}", self.update_hint)
        if names := directory.facts.missing_applications(self.stored_facts):
            return Reason(
                f"{pki}/{CLIENTS} is missing {', '.join(names)}, so this directory may"
                " be out of date",
                "if you moved the files, copy them back; otherwise,"
                f" {self.update_hint}; if they are lost, recreate them with a new"
                " password: `inv client.add NAME --prefix=PREFIX`",
            )
        return None

    # For tasks that only report

    @property
    def update_hint(self) -> str:
        """A hint on how to bring the directory up to date."""
        if not self.copy or (
            self.copy.path == self.directory.origin.path and not self.newer_copy
        ):
            return USE_NEWEST_HINT
        return f"to update this directory: `inv {init_command(self.directory.config)}`"

    @property
    def warning(self) -> Reason | None:
        """A warning if the directory and the store are out of sync."""
        if stale := self.stale_reason(is_attended=True):
            outdated = self.outdated_reason
            missing = f"{outdated.message}; " if outdated else ""
            return Reason(missing + stale.message, stale.hint)
        can_fetch = self.is_synced and self.directory.has_identity_setting
        if can_fetch and (lost := self.update.lost):
            return Reason(
                f"this directory is missing {describe(lost)}",
                f"to fetch that again: `inv {init_command(self.directory.config)}`",
            )
        if self.outdated_reason or not self.is_synced or self.directory.is_missing_pki:
            return self.outdated_reason
        if self.update.changed:
            return Reason(
                "the store has a newer copy of this directory, which the next task that"
                " changes something will fetch",
                self.update_hint,
            )
        return self._unsaved_reason

    @property
    def _unsaved_reason(self) -> Reason | None:
        is_pending = self.update.merge.pending
        if (self.is_stored and not is_pending) or not self.directory.is_included:
            return None
        what = f"config.yaml and {self.directory.config.pki.dir}"
        task = "deploy" if self.is_second_machine or is_pending else "backup"
        origin = self.directory.origin.path
        if not self.copy:
            message = f"the store has no copy of {what}"
        else:
            message = f"the store's copy of {what} is older than this directory"
        if origin and not self.history.find(origin):
            message = f"{origin} was deleted from the store or damaged, so {message}"
        return Reason(message, f"to store them: `inv {task}`")

    @property
    def recovery_hint(self) -> str:
        """The line in ``inv status`` that shows how to start over from the store."""
        command = f"`etcdops {init_command(self.directory.config)}`"
        if self.copy:
            return f"if this directory is also lost: {command}"
        return (
            "the store has no copy of this directory; to use the store from another"
            f" machine: {command}"
        )


def conflict_reason(update: Update, init: str) -> Reason:
    """Describe the conflicts; ``init`` is the ``init --from`` command for the store."""
    conflicts = "; ".join(map(update.describe_conflict, sorted(update.merge.conflicts)))
    if update.git_error:
        return Reason(
            f"cannot tell whether an edit comes from an outdated commit ({conflicts}):"
            f" {update.git_error}",
            "correct Git's error, and try again; or decide in a terminal without --yes",
        )
    hint = "undo the edit; or to keep it, run the task in a terminal without --yes"
    if update.stored:
        hint = (
            f"to keep yours: `inv {init} --keep=mine`; to take the store's:"
            f" `inv {init} --keep=theirs`"
        )
    return Reason(f"this directory conflicts with a later change: {conflicts}", hint)


def check_project_dir(config: Config, store: Store) -> tuple[str, Reason | None]:
    """Return the recovery hint and any warning, for read-only tasks.

    Read errors are not raised. They become the warning if backup.include_folder is set,
    and are ignored otherwise.
    """
    try:
        comparison = StoreComparison.read(config, store)
        return comparison.recovery_hint, comparison.warning
    except (OpsError, OSError) as error:
        unknown = Reason(f"could not compare this directory with the store: {error}")
        return "", unknown if config.backup.include_folder else None
