"""Compares the cluster's folder with what the store knows of it, and stores what is
new. An old copy of the folder never replaces a newer one."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Self

from etcdops.config.settings import Config
from etcdops.errors import OpsError, Reason
from etcdops.pki.folder import CLIENTS, PkiFolder
from etcdops.pki.public_facts import PublicFacts
from etcdops.recovery.repository.folder_files import Origin, files_to_store
from etcdops.recovery.store import folder_record
from etcdops.recovery.store.address import address_of
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.folder_record import (
    Files,
    FolderRecord,
    StoredRecord,
    digest_of,
    digests,
)
from etcdops.recovery.store.store import Store

NO_FACTS = PublicFacts()
USE_NEWEST = "use the newest copy: docs/certificates.md#several-copies-of-pki"
REPLACE_COPY = (
    "only if nobody needs those CAs, replace them and store this folder:"
    " `inv rotate-ca`"
)


@dataclass(frozen=True)
class StoredFolder:
    """``own_facts``: of pki.dir. ``facts``: the last ones in the store that are related
    to them; a folder with new CAs, as after a rehearsal, says nothing about this one.

    ``newest``: the last record that is whole. ``copy``: the last one with files.
    ``number``: the highest in the store, also of a record that is broken.
    """

    config: Config
    own_facts: PublicFacts = NO_FACTS
    facts: PublicFacts = NO_FACTS
    newest: FolderRecord | None = None
    copy: StoredRecord | None = None
    number: int = 0

    @classmethod
    def read(cls, config: Config, store: Store) -> Self:
        own = PublicFacts.of(PkiFolder(config.resolve(config.pki.dir)))
        keys = AgeKeys(config.backup.age, config.resolve)
        facts = newest = copy = None
        number = 0
        for stored in folder_record.read_records(store, config.cluster.name, keys):
            number = max(number, stored.number)
            if record := stored.record:
                newest = newest or record
                copy = copy or (stored if record.encrypted else None)
                if not own.cas or own.is_related_to(record.facts):
                    facts = facts or record.facts
            if facts and (copy or not config.backup.age):  # only age opens a copy
                break
        return cls(config, own, facts or NO_FACTS, newest, copy, number)

    @property
    def timers(self) -> tuple[str, ...] | None:
        return self.newest.timers if self.newest else None

    @property
    def way_to_newest(self) -> str:
        if not self.has_other_copy:
            return USE_NEWEST
        return f"to get the present one: `inv {init_command(self.config)}`"

    @property
    def why_outdated(self) -> Reason | None:
        """Why this folder is older than the store's. One without pki.dir is no copy."""
        if self._lacks_pki:
            return None
        return self._why_older_than(self.facts) or self._why_incomplete

    @property
    def _why_incomplete(self) -> Reason | None:
        """Such a folder is stored all the same, because somebody may have moved the
        files of an application to its host."""
        names = self.own_facts.lacks_applications_of(self.facts)
        if not names:
            return None
        clients = f"{self.config.pki.dir}/{CLIENTS}"
        return Reason(
            f"{clients} lacks {', '.join(names)}, so this may be an old copy",
            f"if you have moved the files, copy them back; else {self.way_to_newest};"
            " if they are lost, make new ones, with another password:"
            " `inv client.add NAME --prefix=PREFIX`",
        )

    def _why_older_than(self, known: PublicFacts) -> Reason | None:
        pki = self.config.pki.dir
        if parts := " and ".join(self.own_facts.outdated_parts(known)):
            return Reason(f"{pki} is an old copy: it {parts}", self.way_to_newest)
        if self.copy and self._is_behind:
            message = f"the store has a newer copy of this folder, {self.copy.path}"
            if self._has_other_cas_than_copy:
                hint = f"{self.way_to_newest}; {REPLACE_COPY}"
                return Reason(f"{message}, with other CAs", hint)
            return Reason(message, self.way_to_newest)
        return None

    @property
    def _has_other_cas_than_copy(self) -> bool:
        """As in a folder that was made anew, for a cluster of the same name."""
        own = self.own_facts
        copied = self.copy.record.facts if self.copy and self.copy.record else own
        return bool(own.cas and copied.cas) and not own.is_related_to(copied)

    @property
    def why_unstored(self) -> Reason | None:
        """Why the store would not bring this folder back as it is now."""
        if not self._is_included or not self._has_changed:
            return None
        what = f"config.yaml and {self.config.pki.dir}"
        message = f"the store has no copy of {what} yet"
        if self.copy:
            message = f"the store's copy of {what} is older than this folder"
        return Reason(message, "to store them: `inv backup`")

    @property
    def warning(self) -> Reason | None:
        return self.why_outdated or self.why_unstored

    @property
    def way_back(self) -> str:
        """For `status`: the command that leads from an empty folder to the store."""
        command = f"`etcdops {init_command(self.config)}`"
        if self.copy:
            return f"if this folder is lost, too: {command}"
        return f"the store has no copy of this folder; to use it elsewhere: {command}"

    def save(
        self,
        store: Store,
        timers: tuple[str, ...] | None = None,
        *,
        with_other_cas: bool = False,
        before_adding: Callable[[], None],
    ) -> Reason | None:
        """Add a record if anything is new. Returns why this folder is outdated.

        ``with_other_cas``: the cluster has just got its CAs from this folder, so they
        are the newest, whatever the store knows.
        ``timers``: those of the hosts, if they are known. ``before_adding`` may raise
        an error to prevent a new record.
        """
        if self._lacks_pki:
            return None
        known = self.facts
        outdated = self._why_older_than(known)
        of_copy = self.copy.record.facts if self.copy and self.copy.record else known
        if with_other_cas and any(map(self.own_facts.lacks_cas_of, (known, of_copy))):
            known = NO_FACTS
            outdated = None
        is_copied = self._is_included and not outdated
        record = FolderRecord(
            cluster=self.config.cluster.name,
            number=max(self.number, self._origin.number) + 1,
            facts=self.own_facts.added_to(known),
            timers=self.timers if timers is None else timers,
        )
        keys = AgeKeys(self.config.backup.age, self.config.resolve)
        if is_copied and self._has_changed:
            before_adding()
            files = self._files
            copy = {
                "digest": digest_of(files),
                "encrypted": folder_record.encrypt(files, keys),
            }
            path = folder_record.add_record(store, record.model_copy(update=copy), keys)
            self._note_origin(path, record.number)
            return None
        if (record.facts, record.timers) != (self.facts, self.timers):
            before_adding()
            folder_record.add_record(store, record, keys)
        if is_copied and self.copy and self._is_same:
            self._note_origin(self.copy.path, self.copy.number)
        return outdated

    def _note_origin(self, path: str, number: int) -> None:
        new = {"path": path, "number": number, "files": digests(self._files)}
        origin = self._origin.model_copy(update=new)
        if origin != self._origin and number >= self._origin.number:
            origin.write(self._pki)

    @property
    def _is_included(self) -> bool:
        return bool(self.config.backup.include_folder) and not self._lacks_pki

    @property
    def _lacks_pki(self) -> bool:
        """As in a clone of a repository that has only config.yaml."""
        if self.own_facts.cas:
            return False
        return self.config.cluster.tls or not self.config.backup.include_folder

    @property
    def _is_same(self) -> bool:
        record = self.copy.record if self.copy else None
        return record is not None and record.digest == digest_of(self._files)

    @property
    def _is_behind(self) -> bool:
        """Whether somebody has stored files that this folder has never had."""
        if not self.copy or not self._is_included or self._is_same:
            return False
        return self.has_other_copy and self.copy.number >= self._origin.number

    @property
    def has_other_copy(self) -> bool:
        """Whether the store has a copy that this folder does not come from."""
        return self.copy is not None and self.copy.path != self._origin.path

    @property
    def _has_changed(self) -> bool:
        """What `init --from` has adapted to this machine is no change."""
        if not self.copy or self.has_other_copy:
            return not self._is_same
        return not self._is_same and self._origin.files != digests(self._files)

    @cached_property
    def _files(self) -> Files:
        return files_to_store(self.config, self._origin)

    @cached_property
    def _origin(self) -> Origin:
        return Origin.read(self._pki)

    @property
    def _pki(self) -> Path:
        return self.config.resolve(self.config.pki.dir)


def look_at_folder(config: Config, store: Store) -> tuple[str, Reason | None]:
    """``way_back`` and ``warning``, for a task that only looks."""
    try:
        stored = StoredFolder.read(config, store)
        return stored.way_back, stored.warning
    except (OpsError, OSError) as error:
        unknown = Reason(f"it is not known whether the store has this folder: {error}")
        return "", unknown if config.backup.include_folder else None


def init_command(config: Config) -> str:
    """What brings the folder back, without the name of the program."""
    command = f"init --from={shlex.quote(address_of(config))}"
    age = config.backup.age
    if not age:
        return command
    identity = config.shown(age.identity) if age.identity else "FILE"
    if identity.startswith("~"):  # no shell expands it behind a '='
        identity = str(config.resolve(identity))
    return f"{command} --identity={shlex.quote(identity)}"
