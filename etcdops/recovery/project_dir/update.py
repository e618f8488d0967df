"""Merge a copy from the store into the project directory.

Before any file is replaced or deleted, the directory's files are copied to a
``replaced-TIME`` directory.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Self

from etcdops import atomic_file, file_encoding
from etcdops.atomic_file import NewFile, file_errors
from etcdops.config import edit_config
from etcdops.config.load import parse_config
from etcdops.config.settings import Config
from etcdops.errors import OpsError, Refused
from etcdops.pki import revocation
from etcdops.pki.layout import CLIENTS, MEMBERS, REVOKED
from etcdops.recovery.project_dir import git, records, settings, three_way
from etcdops.recovery.project_dir.directory import (
    Origin,
    ProjectDir,
    read_files,
    store_settings,
)
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.records import (
    CONFIG,
    PKI,
    Files,
    StoredRecord,
    digests,
)
from etcdops.recovery.project_dir.three_way import (
    UNKNOWN,
    Key,
    Relation,
    Version,
    entries_of,
    key_of,
)
from etcdops.recovery.store.age_keys import AgeKeys

REVOCATION_LIST = f"{PKI}{REVOKED}"
CA_KEYS = (f"{PKI}ca-key.pem", f"{PKI}peer-ca-key.pem")


@dataclass(frozen=True)
class Update:
    """A plan for merging a stored copy into a project directory.

    Attributes:
        own: The directory's files.
        stored: The copy's files.
        base_config: The common ancestor's config.yaml, or None if unknown.
        base_digests: The digests of the common ancestor's files, or None if unknown.
            Without an ancestor, every difference is a conflict.
    """

    directory: ProjectDir
    copy: StoredRecord
    own: Files
    stored: Files
    base_config: bytes | None
    base_digests: Mapping[str, str] | None

    @classmethod
    def plan(
        cls, directory: ProjectDir, history: History, copy: StoredRecord, keys: AgeKeys
    ) -> Self:
        """Decrypt ``copy`` and find the common ancestor."""
        stored = records.decrypt(copy, keys)
        own = {CONFIG: stored[CONFIG], **directory.files}
        origin = directory.origin
        if not origin.path or not history.descends_from(origin.path):
            has_pki = own.keys() != {CONFIG} and not directory.is_missing_pki
            return cls(directory, copy, own, stored, None, None if has_pki else {})
        base_config = None
        digest = digests(own)[CONFIG]
        if digest == origin.files.get(CONFIG):
            base_config = own[CONFIG]
        elif digest != origin.kept_config and (base := history.find(origin.path)):
            with suppress(OpsError):  # the key for that copy may no longer be here
                base_config = records.decrypt(base, keys)[CONFIG]
        return cls(directory, copy, own, stored, base_config, origin.files)

    @cached_property
    def _versions(self) -> tuple[Version, Version, Version]:
        """The versions to compare: ours, base and theirs."""
        ours = self._settings(self.own[CONFIG]) | _file_entries(digests(self.own))
        theirs = self._settings(self.stored[CONFIG])
        theirs |= _file_entries(digests(self.stored))
        base = _file_entries(self.base_digests or {})
        if self.base_config is not None:
            base |= self._settings(self.base_config)
        for key in {*ours, *theirs}:
            if (self.base_config if key[0] == CONFIG else self.base_digests) is None:
                base[key] = UNKNOWN
        return ours, base, theirs

    def _settings(self, content: bytes) -> dict[Key, str]:
        return settings.shared(content, self.directory.config.path)

    @property
    def state(self) -> Relation:
        return three_way.compare(*self._versions)

    @cached_property
    def _merge(self) -> three_way.Merge:
        return three_way.merge(*self._versions)

    @property
    def incoming(self) -> set[Key]:
        """The settings and files that the update changes."""
        return self._merge.taken

    @property
    def incoming_settings(self) -> set[Key]:
        return {key for key in self.incoming if key[0] == CONFIG}

    @property
    def own_changes(self) -> set[Key]:
        return three_way.changes(*self._versions)

    @property
    def conflicts(self) -> set[Key]:
        """The local changes that the copy overrides.

        The revocation list never conflicts, because both versions are combined.
        """
        return self._merge.conflicts - {key_of(REVOCATION_LIST)}

    @property
    def new_executables(self) -> set[Key]:
        """The incoming settings that specify a command, a binary or a download.

        This includes deleting a ``release`` setting, which changes the download source
        or drops a checksum.
        """
        _, _, theirs = self._versions
        return {
            key
            for key in filter(settings.is_executable, self.incoming)
            if key in theirs or key[:2] == settings.RELEASE
        }

    @cached_property
    def stored_config(self) -> Config:
        text = file_encoding.decode(self.stored[CONFIG])
        return parse_config(text, self.directory.config.path)

    @cached_property
    def is_config_tracked(self) -> bool:
        return git.is_tracked(self.directory.config.path)

    @cached_property
    def files(self) -> Files:
        """The directory's files after the update."""
        files = {CONFIG: self._merged_config()}
        for name in {*self.own, *self.stored} - {CONFIG}:
            source = self.stored if key_of(name) in self.incoming else self.own
            if name in source:
                files[name] = source[name]
        for side in (self.stored, self.own):
            if REVOCATION_LIST in side:
                merged = files.get(REVOCATION_LIST)
                files[REVOCATION_LIST] = revocation.union(merged, side[REVOCATION_LIST])
        return files

    def _merged_config(self) -> bytes:
        """Return config.yaml with the incoming settings applied.

        Start from the stored text, to pick up its comments, unless the local file has
        been edited or is tracked by Git.
        """
        own = self.own[CONFIG]
        is_edited = digests(self.own)[CONFIG] != self.directory.origin.files.get(CONFIG)
        keeps_text = is_edited or self.is_config_tracked
        if keeps_text and not self.incoming_settings:
            return own
        merged = self._settings(own)
        theirs = self._settings(self.stored[CONFIG])
        for key in self.incoming_settings:
            merged.pop(key, None)
        merged |= {key: theirs[key] for key in theirs if key in self.incoming}
        template = own if keeps_text else self.stored[CONFIG]
        return settings.rewritten(template, merged, own, self.directory.config.path)

    def apply(
        self, aside_parent: Path, config: bytes | None = None, number: int = 0
    ) -> Path | None:
        """Write the merged files, and return the directory with the old ones, if any.

        The origin is written last. After a crash, each file is either unchanged or
        fully updated, so the next comparison finds the rest of the same update.

        Args:
            aside_parent: Where to create the directory for the old files.
            config: A config.yaml to write instead of the merged one.
            number: Mark all records below this number as processed.
        """
        directory = self.directory
        files = {**self.files, CONFIG: config or self.files[CONFIG]}
        if read_files(directory.config) != directory.files:
            raise Refused(
                "the project directory changed while it was being updated",
                hint="run the same command again",
                kind="config-changed",
            )
        aside = self._set_aside(files, aside_parent)
        overridden = self._overridden_serials()
        _write_pki(directory, files)
        self._keep_revocable(overridden)
        _write_config(directory, files[CONFIG])
        is_same = self._settings(files[CONFIG]) == self._settings(self.stored[CONFIG])
        matching = {**self.stored, CONFIG: files[CONFIG]} if is_same else self.stored
        written = parse_config(
            file_encoding.decode(files[CONFIG]), directory.config.path
        )
        Origin(
            path=self.copy.path,
            number=max(number, self.copy.number),
            files=digests(matching),
            store=store_settings(written),
        ).write(directory.pki)
        return aside

    def warnings(self, aside: Path | None) -> Iterator[str]:
        """Yield a warning for each CA key that the update removed from pki.dir."""
        for name in CA_KEYS:
            if aside and name in self.own and name not in self.files:
                yield f"the store's copy has no {name}; yours is kept in {aside / name}"

    def _set_aside(self, files: Files, parent: Path) -> Path | None:
        """Save the current files if any will be replaced or deleted, and return where.

        All files are saved, because a certificate is useless without its key and CA.
        """
        previous = dict(self.directory.files)
        for name in files.keys() - previous.keys():
            path = self.directory.path_of(name)
            if path.is_file():  # a file that is never stored, such as an SSH key
                with file_errors(path, "read"):
                    previous[name] = path.read_bytes()
        if previous.items() <= files.items():
            return None
        aside = parent / f"replaced-{datetime.now(UTC):%Y%m%dT%H%M%S%fZ}"
        atomic_file.create_secret_dir(aside)
        copies = [NewFile(aside / name, previous[name], 0o600) for name in previous]
        atomic_file.write(copies)
        return aside

    def _overridden_serials(self) -> dict[Path, frozenset[int]]:
        """Return the serial numbers of the local certificates that lose a conflict."""
        pki = self.directory.pki
        owners = [key for key in self.conflicts if key[1] in (CLIENTS, MEMBERS)]
        paths = (pki.joinpath(*key[1:]) for key in owners)
        return {path: revocation.serials_in(path) for path in paths}

    def _keep_revocable(self, overridden: Mapping[Path, frozenset[int]]) -> None:
        """Record the certificates that lost a conflict, so they can still be revoked.

        They remain valid even though their files were replaced. If one side revoked an
        application and the other renewed it, revoke the renewed certificate too.
        """
        pki = self.directory.pki
        for path, ours in overridden.items():
            revoked = revocation.read(pki)
            for serials in (ours, revocation.serials_in(path)):
                if path.parent.name == CLIENTS and serials & revoked:
                    unused = serials - revocation.in_use(pki)
                    revocation.add(pki, unused, datetime.now(UTC), for_members=False)
            if path.is_dir() and (valid := ours - revocation.read(pki)):
                with atomic_file.locked(pki):
                    revocation.record_other_serials(path, valid)


def _file_entries(by_name: Mapping[str, str]) -> dict[Key, str]:
    """Return entries for all files except config.yaml, which is compared by setting."""
    return entries_of({name: by_name[name] for name in by_name if name != CONFIG})


def _write_pki(directory: ProjectDir, files: Files) -> None:
    atomic_file.create_secret_dir(directory.pki)
    new = [
        NewFile(directory.path_of(name), files[name], _mode(name))
        for name in sorted(files.keys() - {CONFIG})
    ]
    with atomic_file.locked(directory.pki):
        atomic_file.write(atomic_file.outdated(new))
        for name in directory.files.keys() - files.keys():
            path = directory.path_of(name)
            atomic_file.remove(path)
            with suppress(OSError):  # the directory is not empty
                os.removedirs(path.parent)


def _write_config(directory: ProjectDir, content: bytes) -> None:
    path = directory.path_of(CONFIG)
    previous = directory.files.get(CONFIG)
    if previous is None:
        atomic_file.write([NewFile(path, content, 0o644)])
    elif previous != content:
        edit_config.replace_file(path, previous, content)


def _mode(name: str) -> int:
    is_public = name.endswith((".pem", ".crl")) and not name.endswith("-key.pem")
    return 0o644 if is_public and name.count("/") == 1 else 0o600
