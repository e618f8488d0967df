"""Compare a project directory with the store, and explain the result.

This module only reads. See "Syncing the project directory" in DESIGN.md for the
possible states and what a task does in each.
"""

from __future__ import annotations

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
from etcdops.recovery.project_dir.records import (
    CONFIG,
    StoredRecord,
    digest_of,
    digests,
)
from etcdops.recovery.project_dir.three_way import (
    UNKNOWN,
    Relation,
    compare,
    describe,
    entries_of,
)
from etcdops.recovery.project_dir.update import Update
from etcdops.recovery.store.address import init_command, store_address
from etcdops.recovery.store.store import Store

USE_NEWEST_HINT = (
    "use the newest copy: docs/certificates.md#keep-several-copies-of-pki-current"
)


@dataclass(frozen=True)
class StoreComparison:
    """A project directory, compared with the records that were read from the store."""

    directory: ProjectDir
    history: History

    @classmethod
    def read(cls, config: Config, store: Store) -> Self:
        directory = ProjectDir(config)
        return cls(directory, History.read(directory, store))

    # The newest copy and how the directory relates to it

    @property
    def copy(self) -> StoredRecord | None:
        """The newest copy in the store."""
        return next(iter(self.history.copies), None)

    @cached_property
    def newer_copy(self) -> StoredRecord | None:
        """The newest copy, if the directory uses copies and has yet to merge it."""
        copy = self.copy
        origin = self.directory.origin
        if not copy or copy.number < origin.number:
            return None
        is_included = self.directory.config.backup.include_folder
        if is_included is None:  # not set here, but a colleague may have enabled it
            is_included = copy.record.parent is not None and not self.have_copies_ended
        is_unsettled = bool(origin.kept_config) and (
            origin.kept_config == digests(self.directory.files).get(CONFIG)
        )
        return (
            copy if is_included and (copy.path != origin.path or is_unsettled) else None
        )

    @property
    def _records_after_copy(self) -> list[StoredRecord]:
        number = self.copy.number if self.copy else 0
        return [stored for stored in self.history.intact if stored.number > number]

    @property
    def have_copies_ended(self) -> bool:
        """Whether backup.include_folder was disabled after the newest copy."""
        return any(stored.record.ends_copies for stored in self._records_after_copy)

    @property
    def update(self) -> Update | None:
        """The plan for merging ``newer_copy``, or None if it is absent or unusable."""
        return self._plan if isinstance(self._plan, Update) else None

    @cached_property
    def _plan(self) -> Update | OpsError | None:
        directory = self.directory
        copy = self.newer_copy
        if not copy:
            return None
        try:
            update = Update.plan(directory, self.history, copy, directory.keys)
            return update if update.stored_config else None  # raises if it is invalid
        except OpsError as error:
            return error

    @cached_property
    def state(self) -> Relation:
        """How the directory relates to the newest copy."""
        directory = self.directory
        copy = self.copy
        if not self.newer_copy and not directory.is_included:
            return Relation.SAME  # only the PKI metadata is compared
        if self.update and directory.is_missing_pki:
            return Relation.DIVERGED if self.update.incoming_settings else Relation.SAME
        if self.update:
            return self.update.state
        if directory.is_missing_pki or (
            copy and copy.record.digest == digest_of(directory.files)
        ):
            return Relation.SAME
        if not copy or not (self.newer_copy or copy.path == directory.origin.path):
            return Relation.AHEAD  # the store does not have our origin
        ours = entries_of(digests(directory.files))
        base = entries_of(directory.origin.files)
        theirs = {**base, (CONFIG,): UNKNOWN} if self.newer_copy else base
        return compare(ours, base, theirs)

    @cached_property
    def _authentic(self) -> set[str]:
        directory = self.directory
        recipients = directory.keys.public_keys
        return self.history.authentic_since(directory.origin, recipients)

    @property
    def is_authentic(self) -> bool:
        """Whether the newest copy is our origin or was sealed by a trusted key."""
        return bool(self.copy and self.copy.path in self._authentic)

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
        own = self.directory.facts
        copied = self.copy.record.facts if self.copy else own
        return bool(own.cas and copied.cas) and not own.is_related_to(copied)

    @property
    def has_removed_recipient(self) -> bool:
        """Whether our settings let a key read backups that the newer copy excludes."""
        theirs = self.newer_copy.record.recipients if self.newer_copy else None
        if theirs is None and self.update:  # 0.2.0 recorded them only in the copy
            age = self.update.stored_config.backup.age
            theirs = tuple(age.recipients) if age else None
        base = self.history.find(self.directory.origin.path)
        if not theirs or (base and base.record.recipients == theirs):
            return False
        ours = self.directory.keys.public_keys
        return not ours or not {*ours} <= {*theirs}

    # Reasons to refuse a task

    def stale_reason(self, *, is_attended: bool) -> Reason | None:
        """Return why the directory is out of date and cannot be fast-forwarded.

        Return None if it is current, is ahead of the store, or can be fast-forwarded.
        ``is_attended`` means that a person is running the task at a terminal.
        """
        if reason := self._interruption_reason:
            return reason
        try:
            if self.state in (Relation.SAME, Relation.AHEAD):
                return None
        except OpsError as error:  # a local file is unreadable
            if not self.newer_copy:
                raise
            message = f"could not update this directory from the store: {error}"
            return Reason(message, error.hint)
        assert self.copy
        newer = f"the store has a newer copy of this directory, {self.copy.path}"
        update = self.update
        if self.has_unrelated_cas:
            return Reason(
                f"{newer}, with different CAs",
                f"{self.update_hint}; only if those CAs are no longer needed,"
                " replace them and store this directory: `inv rotate-ca`",
            )
        if not update and not isinstance(self._plan, ConfigError):
            return Reason(
                f"{newer}, which cannot be read with the age keys on this machine",
                "copy the directory from the machine that changed it; or obtain a"
                " current secret key, then:"
                f" `inv {init_command(self.directory.config)}`",
            )
        if not self.is_authentic:
            return Reason(
                f"{self.copy.path} is not sealed with the key of a current recipient,"
                " so it may be forged",
                f"to check it: `inv {init_command(self.directory.config)}`",
            )
        if not update:
            return Reason(
                f"{newer}, whose {CONFIG} is not valid for this release",
                "upgrade etcdops on this machine",
            )
        blocker = self._fast_forward_blocker(update, is_attended=is_attended)
        return blocker and Reason(
            f"{newer}, {blocker.message}", blocker.hint or self.update_hint
        )

    def _fast_forward_blocker(
        self, update: Update, *, is_attended: bool
    ) -> Reason | None:
        config = self.directory.config
        theirs = update.stored_config.peer_hosts
        if theirs.isdisjoint(config.peer_hosts):
            # Following the copy could point a task at the hosts of a rehearsal.
            addresses = " ".join(member.address for member in config.members)
            return Reason(
                f"for different hosts ({', '.join(sorted(theirs))})",
                f"{self.update_hint}; to keep your hosts, append {addresses}",
            )
        if self.state is Relation.DIVERGED:
            keys = (
                update.incoming_settings
                if self.directory.is_missing_pki
                else update.own_changes
            )
            return Reason(f"and this directory has its own version of {describe(keys)}")
        if update.incoming_settings and update.is_config_tracked:
            return Reason(
                f"which changes {describe(update.incoming_settings)}, but git tracks"
                f" {config.path.name}",
                f"pull that change with git; or {self.update_hint}",
            )
        if update.new_executables and not is_attended:
            return Reason(
                f"which sets {describe(update.new_executables)}, and an unattended run"
                " does not accept new commands, binaries or downloads"
            )
        return None

    @property
    def _interruption_reason(self) -> Reason | None:
        """The reason, if any, that the newest intact copy may have been superseded.

        A later record may be damaged, announce that the store has moved, or announce
        that backup.include_folder was disabled.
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
            if stored.path not in self._authentic:
                continue
            if (address := stored.record.moved_to) and not self._has_followed(address):
                command = init_command(directory.config, address)
                return Reason(
                    f"the cluster's store has moved to {printable(address)}",
                    f"to follow it: `inv {command}`",
                )
            if stored.record.ends_copies and not self.newer_copy:
                return Reason(
                    "backup.include_folder was disabled in another project directory",
                    "to do the same: `inv config backup.include_folder false`",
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
        update = self.update
        if not (
            update and update.copy.record.facts.cas and self.directory.is_missing_pki
        ):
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
        if self.state is Relation.BEHIND:
            return Reason(
                "the store has a newer copy of this directory, which the next task that"
                " changes something will fetch",
                self.update_hint,
            )
        return self.outdated_reason or self._unsaved_reason

    @property
    def _unsaved_reason(self) -> Reason | None:
        if self.state is not Relation.AHEAD or not self.directory.is_included:
            return None
        origin = self.directory.origin.path
        what = f"config.yaml and {self.directory.config.pki.dir}"
        task = "deploy" if self.is_second_machine else "backup"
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
