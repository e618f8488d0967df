"""Brings the changes of a stored copy into a project directory.

Every file that is replaced or deleted is copied to a ``replaced-TIME`` directory first.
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
    """The plan that merges a stored copy into a directory.

    Attributes:
        own: The directory's files.
        stored: The copy's files.
        base_config: The config.yaml that both descend from, or None if unknown.
        base_digests: The digests of the files in pki.dir that both descend from, or
            None if unknown. Without an ancestor, every difference is a conflict.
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
            with suppress(OpsError):  # its key may be gone
                base_config = records.decrypt(base, keys)[CONFIG]
        return cls(directory, copy, own, stored, base_config, origin.files)

    @cached_property
    def _versions(self) -> tuple[Version, Version, Version]:
        """Ours, the ancestor and theirs."""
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
        """The directory's changes that the copy overrides. Revocations never are."""
        return self._merge.conflicts - {key_of(REVOCATION_LIST)}

    @property
    def new_executables(self) -> set[Key]:
        """The incoming settings that name a command, a program or a download.

        Deleting a key of ``release`` counts: it changes the source or drops a checksum.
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
        """The files that the directory has after the update."""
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
        """Start from the stored text to get its comments, unless ours has its own."""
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
        """Write the result, and return the directory with the previous files, if any.

        The origin is written last. After a crash, each file equals either the ancestor
        or the copy, so the next comparison finds the same update.

        Args:
            aside_in: Where to create the directory for the previous files.
            config: A config.yaml to write instead of the merged one.
            number: The directory has dealt with all records below this number.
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
        """Report each CA key that is now only in the directory that was set aside."""
        for name in CA_KEYS:
            if aside and name in self.own and name not in self.files:
                yield f"the store's copy has no {name}; yours is kept in {aside / name}"

    def _set_aside(self, files: Files, parent: Path) -> Path | None:
        """Copy the whole directory: a certificate is useless without its key and CA."""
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
        """Return the serial numbers of our certificates that lose a conflict."""
        pki = self.directory.pki
        owners = [key for key in self.conflicts if key[1] in (CLIENTS, MEMBERS)]
        paths = (pki.joinpath(*key[1:]) for key in owners)
        return {path: revocation.serials_in(path) for path in paths}

    def _keep_revocable(self, overridden: Mapping[Path, frozenset[int]]) -> None:
        """Keep track of the certificates on both sides of a conflict.

        They stay valid whichever files win. If one side revoked an application and the
        other renewed it, the renewed certificate is revoked as well.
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
    """Omit config.yaml, which is compared by its settings."""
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
            with suppress(OSError):  # it has other files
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
