"""Merge a copy from the store with the project directory, in both directions.

Before any local file is replaced or deleted, the directory's files are copied to a
``replaced-TIME`` directory.
"""

import json
import os
import secrets
from collections.abc import Iterator, Mapping
from collections.abc import Set as Names
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple, Self

from etcdops import atomic_file, file_encoding, local_files
from etcdops.atomic_file import NewFile, file_errors
from etcdops.config import edit_config
from etcdops.config.keys import format_value
from etcdops.config.load import parse_config
from etcdops.config.settings import Config
from etcdops.errors import OpsError, Refused
from etcdops.output.text import one_line
from etcdops.pki import revocation
from etcdops.pki.extra_cas import FOR_CLIENTS, FOR_PEERS
from etcdops.pki.layout import CLIENTS, MEMBERS, REVOKED
from etcdops.recovery.project_dir import git, lost_files, records, settings, versions
from etcdops.recovery.project_dir.directory import (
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
from etcdops.recovery.project_dir.versions import (
    ABSENT,
    Commit,
    Decisions,
    Key,
    Values,
    Version,
    changes_of,
    has_seen,
    is_file,
    latest,
    name_of,
)
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.tolerated import tolerate

REVOCATION_LIST = f"{PKI}{REVOKED}"
CA_KEYS = (f"{PKI}ca-key.pem", f"{PKI}peer-ca-key.pem")
RECIPIENTS = name_of(settings.RECIPIENTS)
TRUSTED = (f"{PKI}{FOR_CLIENTS}/", f"{PKI}{FOR_PEERS}/")
# A hand edit to one of these is a *draft*, which stays local until a task applies it.
DRAFTS = ("cluster.", "release.", versions.MEMBERS)
DELETION_HINT = "to delete a key on purpose, see docs/team.md#take-a-ca-key-offline"
MAX_COMMITS = 50  # how many commits of config.yaml to read


class Copy(NamedTuple):
    """The contents of a new copy."""

    files: Files
    version: Version
    owner: str


@dataclass(frozen=True)
class Update:
    """A plan for merging a stored copy and a project directory.

    Attributes:
        copy: The copy, or None to consider only the directory's own edits.
        own: The directory's files.
        stored: The copy's files; none if it is the origin and cannot be decrypted.
        base: The directory's version when it was last synced.
        theirs: The copy's version.
        lost: The missing files that are in use. ``own`` has those that the copy has.
    """

    directory: ProjectDir
    copy: StoredRecord | None
    own: Files
    stored: Files
    base: Version
    theirs: Version
    decisions: Decisions
    lost: Names[str] = frozenset()

    @classmethod
    def plan(
        cls,
        directory: ProjectDir,
        history: History,
        copy: StoredRecord | None,
        keys: AgeKeys,
        decisions: Decisions,
    ) -> Self:
        """Decrypt ``copy``, and find the versions of both sides."""
        origin = directory.origin
        try:
            stored = records.decrypt(copy, keys) if copy else {}
        except OpsError:
            if copy and copy.path != origin.path:
                raise
            stored = {}
        own = {CONFIG: stored.get(CONFIG, b""), **directory.files}
        if REVOCATION_LIST in stored:  # a revocation is never lost
            revoked = stored[REVOCATION_LIST]
            own[REVOCATION_LIST] = revocation.union(
                revoked, own.get(REVOCATION_LIST, revoked)
            )
        base, by_path = _read_versions(directory, history, keys)
        theirs = by_path[copy.path] if copy else {}
        plan = cls(directory, copy, own, stored, base, theirs, decisions)
        return plan._with_lost_files()

    def _with_lost_files(self) -> Self:
        """Return the plan in which a missing file that is in use is fetched again."""
        stored = digests(self.stored)
        # The origin's digests lag behind while there is a conflict.
        before = self.directory.origin.files | {
            file: digest
            for file, digest in stored.items()
            if self.base.get(entry_of(file)) == self.theirs.get(entry_of(file))
        }
        members = self.directory.config.names
        missing = lost_files.find(before, digests(self.own), members)
        revoked = {
            name
            for name in map(entry_of, missing)
            if name.startswith(f"{PKI}{CLIENTS}/")
            and self._stored_serials(name) & revocation.read(self.directory.pki)
        }
        undecided = self._edited - self.decisions.made - revoked
        lost = {file for file in missing if entry_of(file) in undecided}
        fetched = {
            file: self.stored[file] for file in lost if stored.get(file) == before[file]
        }
        return replace(self, own={**self.own, **fetched}, lost=lost)

    def keeping(self, ours: Names[str] = set(), theirs: Names[str] = set()) -> Self:
        """Return the plan in which each side wins these entries."""
        old = self.decisions
        decisions = replace(old, ours=old.ours | ours, theirs=old.theirs | theirs)
        return replace(self, decisions=decisions)

    @cached_property
    def merge(self) -> versions.Merge:
        nonce = secrets.token_hex(4)
        signed = versions.EntryChange(0, ABSENT, self.directory.name, nonce)
        plan = self.keeping(
            {REVOCATION_LIST} & self.own.keys(), self._outdated_groups()
        )
        chosen = dict(self.directory.origin.chosen.items() & self._values.items())
        return versions.merge(
            self.base,
            self._values,
            self.theirs,
            replace(plan.decisions, made=plan.decisions.made | chosen.keys()),
            versions.Evidence(
                self._held(), self.returning(), self._undoable(), lambda: self._log
            ),
            # Directories that start from the same files get the same first version.
            signed if self.base else versions.ANONYMOUS,
        )

    def _held(self) -> set[str]:
        """Return the entries that can be drafts, and the groups that miss a file."""
        names = self._values.keys() - self.decisions.accepted - self.decisions.theirs
        held = {name for name in names if name.startswith(DRAFTS)}
        # Without an identity, the file can never be fetched. Earlier copies keep it.
        if self.directory.has_identity_setting:
            held.update(map(entry_of, self.lost - self.own.keys()))
        return held

    def returning(self) -> set[str]:
        """Return the entries that add a CA or recipient by reusing an old value."""
        adding = {name for name in self._values if name.startswith(TRUSTED)}
        stored_cas = self.copy.record.facts.cas if self.copy else ()
        if {*self.directory.facts.cas} - {*stored_cas}:
            adding.add(versions.CAS)
        if not self._adds_no_recipient:
            adding.add(RECIPIENTS)
        return {
            name
            for name in adding & self._edited
            for version in (self.base, self.theirs)
            if self._values[name] != ABSENT
            and versions.was_used(changes_of(version, name), self._values[name])
        }

    def _undoable(self) -> set[str]:
        position = self.directory.origin.git_position
        if position and position == self._git.position:
            return self._edited  # Git has brought nothing since the last sync
        return {RECIPIENTS} if self._adds_no_recipient else set()

    @property
    def _adds_no_recipient(self) -> bool:
        age = self.directory.config.backup.age
        text = self._settings_in(self.base).get(RECIPIENTS)
        before = json.loads(text) if text else self.copy and self.copy.record.recipients
        return bool(age and before and {*age.recipients} <= {*before})

    def _outdated_groups(self) -> set[str]:
        """Return the groups in which each file is from either the origin or the copy.

        An interrupted update leaves such a mixture, which is not a local edit.
        """
        ours = digests(self.own)
        theirs = digests(self.stored)
        outdated = set()
        edited = set()
        for file in {*ours, *theirs} - {CONFIG, REVOCATION_LIST}:
            name = entry_of(file)
            known = changes_of(self.base, name)
            other = changes_of(self.theirs, name)
            if ours.get(file) == theirs.get(file) or has_seen(known, other):
                continue
            outdated.add(name)
            is_same = ours.get(file) == self.directory.origin.files.get(file)
            if not ((is_same or file in self.lost) and has_seen(other, known)):
                edited.add(name)
        return outdated - edited

    @cached_property
    def _values(self) -> Values:
        """The local value of every entry that either side knows."""
        absent = dict.fromkeys({*self.base, *self.theirs}, ABSENT)
        return {**absent, **values_of(self.own, self._path)}

    @cached_property
    def _edited(self) -> set[str]:
        return {
            name
            for name, value in self._values.items()
            if value != latest(changes_of(self.base, name))
        }

    @property
    def _path(self) -> Path:
        return self.directory.path_of(CONFIG)

    def _settings(self, files: Files) -> dict[Key, str]:
        return settings.shared(files.get(CONFIG, b""), self._path)

    def _settings_in(self, version: Version) -> dict[str, str]:
        """Return the ``Origin.settings`` for ``version``, as far as they are known."""
        remembered = self.directory.origin.settings
        candidates = [
            *((_setting_key(name), text) for name, text in remembered.items()),
            *self._settings(self.stored).items(),
            *self._settings(self.own).items(),
        ]
        return {
            name: text
            for key, text in candidates
            for name, value in versions.values_of({key: text}).items()
            if name.startswith((*DRAFTS, RECIPIENTS))
            and value == latest(changes_of(version, name))
        }

    def _config(self, files: Files) -> Config:
        text = file_encoding.decode(files[CONFIG])
        return parse_config(text, self.directory.config.path)

    # Git

    @cached_property
    def _git(self) -> git.FileHistory:
        return git.FileHistory(self._path)

    @property
    def git_error(self) -> str:
        """Why Git could not answer the merge's queries, or ''."""
        _ = self.merge, self._git.position
        error = one_line(self._git.error)
        return error and f"could not read the Git history of {self._path.name}: {error}"

    @property
    def _synced_commits(self) -> frozenset[str]:
        stored = self.copy.record.commits if self.copy else ()
        return self.directory.origin.commits.union(stored)

    @cached_property
    def _log(self) -> list[Commit] | None:
        log = []
        for commit, time in islice(self._git.commits.items(), MAX_COMMITS):
            is_new = commit not in self._synced_commits
            is_recent = time >= self.directory.synced_at
            with tolerate(OpsError):  # an old commit may not be valid YAML
                values = self._values_at(commit)
                before: Values = {}
                with tolerate(OpsError):
                    before = self._values_at(f"{commit}^")
                log.append(Commit(values, before, is_new, is_recent))
            if log and not log[0].is_new:
                break  # no older commit can decide anything
        return None if self._git.error else log

    def _values_at(self, commit: str) -> Values:
        return values_of({CONFIG: self._git.content(commit)}, self._path)

    @property
    def commits(self) -> frozenset[str]:
        """The commits that are synced after this merge."""
        is_complete = not self.merge.conflicts and not self.merge.pending
        return self._synced_commits.union(self._git.commits if is_complete else ())

    # What the merge means

    def describe_conflict(self, name: str) -> str:
        """Return a sentence that shows both values of an entry."""
        text = f"{name} is {self._show(name, self.own)} here"
        theirs = changes_of(self.theirs, name)
        if self.stored and latest(theirs) != self._values[name]:
            return one_line(f"{text}, but {self._show(name, self.stored)} in the store")
        return one_line(f"{text}, which undoes a later change")

    def _show(self, name: str, files: Files) -> str:
        if is_file(name):
            value = values_of(files, self._path).get(name)
            return f"version {value[:8]}" if value else "deleted"
        shared = self._settings(files)
        text = next((shared[key] for key in shared if name_of(key) == name), "null")
        return format_value(name, json.loads(text))

    @property
    def changed(self) -> set[str]:
        """The entries and files that ``apply`` changes."""
        repaired = dict(self.own.items() - self.directory.files.items())
        return self.merge.incoming | (repaired.keys() - {CONFIG})

    @property
    def pending(self) -> Values:
        """The values of the edits that stay local."""
        return {name: self._values[name] for name in self.merge.pending}

    @property
    def new_executables(self) -> set[str]:
        """The incoming settings that specify a command, a binary or a download.

        This includes deleting a ``release`` setting, which changes the download source
        or drops a checksum.
        """
        releases = (key for key in self._settings(self.own) if key[1] == "release")
        keys = [*self._settings(self.stored), *releases]
        names = {name_of(key) for key in keys if settings.is_executable(key)}
        return names & self.merge.incoming

    @cached_property
    def stored_config(self) -> Config:
        return self._config(self.stored)

    @property
    def _is_text_edited(self) -> bool:
        return digests(self.own)[CONFIG] != self.directory.origin.files.get(CONFIG)

    def _combine(
        self, taken: Names[str], machine: bytes, undone: Names[str] = set()
    ) -> Files:
        """Return our files with the entries ``taken`` from the copy.

        config.yaml gets its per-machine settings from ``machine``. It has a newer
        copy's comments, unless the local file has been edited or is tracked by Git.
        The drafts in ``undone`` get their last accepted values.
        """
        files = {}
        shared = {}
        for side, is_taken in ((self.own, False), (self.stored, True)):
            for name, content in side.items():
                if (entry_of(name) in taken) == is_taken:
                    files[name] = content
            for key, value in self._settings(side).items():
                if (name_of(key) in taken) == is_taken:
                    shared[key] = value
        for name in undone:
            shared.pop(_setting_key(name), None)
            if text := self._settings_in(self.merge.version).get(name):
                shared[_setting_key(name)] = text
        is_newer = self.copy and self.copy.number > self.directory.origin.number
        is_tracked = self._git.commits or self._git.error
        keeps_text = self._is_text_edited or is_tracked or not is_newer
        template = (self.own if keeps_text else self.stored)[CONFIG]
        files[CONFIG] = settings.rewritten(template, shared, machine, self._path)
        return files

    @property
    def is_unmerged(self) -> bool:
        return bool(self.copy and self.copy.path != self.directory.origin.path)

    # To the store

    @property
    def _withheld(self) -> set[str]:
        """The entries for which a new copy repeats the previous one."""
        merge = self.merge
        # A draft needs no previous copy if we know the value that it replaces.
        names = merge.conflicts | {
            name
            for name in merge.pending
            if latest(merge.version[name]) != ABSENT
            and name not in self._settings_in(merge.version)
        }
        if not self.directory.is_included:  # the last copy gets no new keys
            names |= {*filter(is_file, versions.unseen(self.theirs, merge.version))}
        return names

    @property
    def _new_version(self) -> Version:
        withheld = {name: changes_of(self.theirs, name) for name in self._withheld}
        return self.merge.version | withheld

    @property
    def is_stored(self) -> bool:
        """Whether a new copy would add nothing to this one."""
        has_new_text = self._is_text_edited and not (
            self.merge.incoming or self.merge.conflicts
        )
        stored = self.copy and self.copy.record.version
        return stored == self._new_version and not has_new_text

    @property
    def has_new_commits(self) -> bool:
        """Whether the other clones have yet to learn that some commits are synced."""
        return bool(self.copy and self.commits - self.copy.record.commits)

    def new_copy(self) -> Copy | None:
        """Return the merged copy, or None if this machine cannot create it.

        Only the directory that stored the first copy updates its per-machine settings,
        so that what a new machine starts from does not depend on who wrote last.
        """
        taken = self.merge.incoming | self._withheld
        if RECIPIENTS in taken or (taken and not self.stored):
            return None
        name = self.directory.name
        owner = (self.copy and self.stored and self.copy.record.owner) or name
        machine = self.own if owner == name else self.stored
        files = self._combine(taken, machine[CONFIG], self.merge.pending - taken)
        return Copy(files, self._new_version, owner)

    # To the directory

    @cached_property
    def files(self) -> Files:
        """The directory's files after the update."""
        return self._combine(self.merge.incoming, self.own[CONFIG])

    @property
    def own_version(self) -> Version:
        """The directory's version without the incoming values."""
        incoming = {name: changes_of(self.base, name) for name in self.merge.incoming}
        return self.merge.version | incoming

    def write_origin(self, version: Version, **fields: object) -> None:
        """Save the directory's version, and any other ``fields`` of its origin."""
        origin = self.directory.origin
        fields |= {"version": version, "commits": self.commits}
        fields["settings"] = self._settings_in(version)
        fields["chosen"] = {
            name: value
            for name, value in self.pending.items()
            if name in self.decisions.ours or origin.chosen.get(name) == value
        }
        if not (self.merge.conflicts or self.git_error):
            fields["git_position"] = self._git.position
        if (new := origin.model_copy(update=fields)) != origin:
            new.write(self.directory.pki)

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
        contested = self._contested_serials()
        _write_pki(directory, files)
        self._keep_revocable(contested)
        _write_config(directory, files[CONFIG])
        fields = {}
        # With conflicts left, the copy may hold recipients that we have yet to accept.
        is_merged = (self.is_unmerged or config) and not self.merge.conflicts
        number = max(number, self.copy.number if self.copy else 0)
        if self.copy and is_merged and number >= directory.origin.number:
            matching = {**self.stored}
            if self._settings(files) == self._settings(self.stored):
                matching[CONFIG] = files[CONFIG]
            fields = origin_fields(self.copy, matching, self._config(files))
            fields["number"] = number
        self.write_origin(self.merge.version, **fields)
        return aside

    def warnings(self, aside: Path | None) -> Iterator[str]:
        """Yield warnings about files that were fetched again, and removed CA keys."""
        if fetched := self.lost & self.files.keys():
            yield (
                "fetched missing files again, because they are still in use:"
                f" {versions.describe(fetched)}; {DELETION_HINT}"
            )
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
            if local_files.is_file(path):  # a file that is never stored, like ssh.key
                with file_errors(path, "read"):
                    previous[name] = path.read_bytes()
        if previous.items() <= files.items():
            return None
        aside = parent / f"replaced-{datetime.now(UTC):%Y%m%dT%H%M%S%fZ}"
        atomic_file.create_secret_dir(aside)
        copies = [NewFile(aside / name, previous[name], 0o600) for name in previous]
        atomic_file.write(copies)
        return aside

    def _contested_serials(self) -> dict[Path, list[frozenset[int]]]:
        """Return each side's serial numbers for the conflicts that were decided."""
        serials = {}
        for name in self.decisions.ours | self.decisions.theirs:
            if name.startswith((f"{PKI}{CLIENTS}/", f"{PKI}{MEMBERS}/")):
                path = self.directory.path_of(name)
                serials[path] = [
                    revocation.serials_in(path),
                    self._stored_serials(name),
                ]
        return serials

    def _stored_serials(self, name: str) -> frozenset[int]:
        """Return the serial numbers that the copy has for an application or member."""
        former = self.stored.get(f"{name}/{revocation.SERIALS}", b"").split()
        serials = {int(serial, 16) for serial in former}
        for leaf in revocation.LEAVES:
            pem = self.stored.get(f"{name}/{leaf}", b"")
            serials.update(revocation.serials_of(pem))
        return frozenset(serials)

    def _keep_revocable(self, contested: Mapping[Path, list[frozenset[int]]]) -> None:
        """Record the certificates that lost a conflict, so they can still be revoked.

        They remain valid even though their files were replaced. If one side revoked an
        application and the other renewed it, revoke the renewed certificate too.
        """
        pki = self.directory.pki
        for path, (ours, theirs) in contested.items():
            revoked = revocation.read(pki)
            kept = revocation.serials_in(path)
            for serials in (ours, theirs):
                if path.parent.name == CLIENTS and serials & revoked:
                    unused = serials - revocation.in_use(pki)
                    revocation.add(pki, unused, datetime.now(UTC), for_members=False)
            if kept and (valid := (ours | theirs) - kept - revocation.read(pki)):
                with atomic_file.locked(pki):
                    revocation.record_other_serials(path, valid)


def origin_fields(copy: StoredRecord, files: Files, config: Config) -> dict[str, Any]:
    """Return the fields of an ``Origin`` whose directory matches ``copy``."""
    return {
        "path": copy.path,
        "number": copy.number,
        "checksum": copy.checksum,
        "files": digests(files),
        "store": store_settings(config),
        "kept_config": "",
    }


def values_of(files: Files, path: Path) -> Values:
    contents = {_key_of(name): digest for name, digest in digests(files).items()}
    del contents[(CONFIG,)]
    return versions.values_of(contents | settings.shared(files[CONFIG], path))


def entry_of(file: str) -> str:
    return name_of(_key_of(file))


def _setting_key(name: str) -> Key:
    return (CONFIG, *name.split("."))


def _key_of(name: str) -> Key:
    return tuple(name.split("/"))


def _read_versions(
    directory: ProjectDir, history: History, keys: AgeKeys
) -> tuple[Version, dict[str, Version]]:
    """Return the directory's version at its last sync, and each copy's by path.

    A copy from 0.3.0 or earlier has none, so its differences from its parent count as
    changes. If the origin is such a copy, later versions must include these changes.
    """
    origin = directory.origin
    has_old_origin = origin.path and not origin.checksum
    by_path: dict[str, Version] = {}
    for copy in reversed(history.copies):
        parent = by_path.get(copy.record.parent or "", {})
        version = by_path[copy.path] = copy.record.version or {}
        if has_old_origin or not version:
            with tolerate(OpsError):  # the key for that copy may no longer be here
                values = values_of(records.decrypt(copy, keys), directory.config.path)
                by_path[copy.path] = versions.successor(values, parent, version)
    # 0.2.0 did not know whether the config.yaml that it kept was newer.
    inferred = {} if origin.kept_config else by_path.get(origin.path, {})
    return origin.version or inferred, by_path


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
