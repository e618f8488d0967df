"""Track the changes to each setting and file, and merge two histories of them.

An *entry* is one shared setting, or a group of files that belong together, such as a
certificate and its key. Its *value* is a digest of its content. A *version* of the
directory lists every change that each entry has had, so it shows both which of two
values is the later one and whether a value has been used before.

As in Git, *ours* is the local directory and *theirs* is the store's copy. This module
performs no I/O.
"""

import hashlib
import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as Names
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from etcdops.pki.layout import NEXT, OLD

# ("config.yaml", "backup", "compress") or ("pki", "clients", "shop", "client.pem")
Key = tuple[str, ...]
Values = Mapping[str, str]  # by entry name

ABSENT = ""  # the value of a missing entry
MEMBERS = "members"
INCLUDE = "backup.include_folder"
CAS = "pki/*ca*.pem"


class EntryChange(NamedTuple):
    """The decision to give an entry a value.

    Attributes:
        number: One more than the highest number that its author had seen.
        author: The directory that made it, as HOST:PATH, or '' if unknown.
        nonce: Distinguishes it from the same change in a restored copy of its author.
    """

    number: int
    value: str
    author: str = ""
    nonce: str = ""


Changes = frozenset[EntryChange]
Version = Mapping[str, Changes]

ANONYMOUS = EntryChange(0, ABSENT)
NEVER_SET = frozenset({ANONYMOUS})


class Commit(NamedTuple):
    """A commit of config.yaml.

    Attributes:
        before: The values in its first parent.
        is_new: No directory has synced it yet.
        is_recent: It was made after this directory was last synced.
    """

    values: Values
    before: Values
    is_new: bool
    is_recent: bool


@dataclass(frozen=True)
class Decisions:
    """What is known about the operator's intentions, as sets of entry names.

    Attributes:
        made: The running task changed these, so any value is deliberate.
        ours: The local value wins, whatever it replaces.
        theirs: The store's value wins.
        accepted: A task has applied these, so a hand edit is no longer a draft.
    """

    made: Names[str] = frozenset()
    ours: Names[str] = frozenset()
    theirs: Names[str] = frozenset()
    accepted: Names[str] = frozenset()


NO_DECISIONS = Decisions()


class Evidence(NamedTuple):
    """What the directory itself shows about its edits.

    Attributes:
        held: The entries whose edits must stay local for now.
        returning: The entries that give access to a removed CA or recipient again.
        undoable: The entries for which this directory may undo its own change, whatever
            Git shows.
        read_log: Returns the commits of config.yaml, newest first; None if Git fails.
    """

    held: Names[str]
    returning: Names[str]
    undoable: Names[str]
    read_log: Callable[[], Sequence[Commit] | None]


@dataclass
class Merge:
    """The result of ``merge``.

    Attributes:
        version: The directory's version once it has the incoming values.
        incoming: The entries to take from the store.
        conflicts: The entries on which a person must decide.
        pending: Local edits that are not decisions yet, so they stay local.
    """

    version: dict[str, Changes] = field(default_factory=dict)
    incoming: set[str] = field(default_factory=set)
    conflicts: set[str] = field(default_factory=set)
    pending: set[str] = field(default_factory=set)


def name_of(key: Key) -> str:
    """Return the entry of a key, such as 'backup.compress' or 'pki/clients/shop'."""
    if key[0] != "pki":
        return ".".join(key[1:])
    if key[1] in (NEXT, OLD) or re.fullmatch(r"(peer-)?ca(-key)?\.pem", key[1]):
        return CAS
    if re.fullmatch(r"client(-key)?\.pem", key[1]):
        return "pki/client*.pem"
    return "/".join(key[:3])


def is_file(name: str) -> bool:
    return name.startswith("pki/")


def describe(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def values_of(contents: Mapping[Key, str]) -> dict[str, str]:
    """Return the value of each entry, given the content or digest of each key."""
    groups: dict[str, list[object]] = {}
    for key, content in sorted(contents.items()):
        groups.setdefault(name_of(key), []).append((key, content))
    return {
        name: hashlib.sha256(json.dumps(group).encode()).hexdigest()[:16]
        for name, group in groups.items()
    }


def changes_of(version: Version, name: str) -> Changes:
    """Return an entry's changes, which are none if its past is unknown.

    The only thing known about the time before the first version is that
    backup.include_folder was not set.
    """
    return version.get(name, NEVER_SET if version or name == INCLUDE else frozenset())


def latest(changes: Changes) -> str | None:
    return max(changes).value if changes else None


def has_seen(ours: Changes, theirs: Changes) -> bool:
    return not theirs or max(theirs) in ours


def with_value(
    changes: Changes, value: str, signed: EntryChange = ANONYMOUS
) -> Changes:
    """Return ``changes``, with one more unless ``value`` is already the latest."""
    if latest(changes) == value:
        return changes
    number = max(changes).number if changes else 0
    return changes | {signed._replace(number=number + 1, value=value)}


def successor(values: Values, *parents: Version) -> Version:
    """Return a version that follows ``parents``, for a copy that does not have one."""
    version = {}
    for name in {*values}.union(*parents):
        changes = frozenset().union(*(changes_of(parent, name) for parent in parents))
        version[name] = with_value(changes, values.get(name, ABSENT))
    return version


def merge(
    base: Version,
    values: Values,
    theirs: Version,
    decisions: Decisions,
    evidence: Evidence,
    signed: EntryChange,
) -> Merge:
    """Decide for each entry whether to keep ours, take theirs, or ask.

    Args:
        base: The directory's version when it was last synced.
        values: What the directory contains now.
        signed: Has the author and nonce for new changes.
    """
    result = Merge()
    for name in {*base, *values, *theirs}:
        known = changes_of(base, name)
        other = changes_of(theirs, name)
        both = known | other
        ours = values.get(name, ABSENT)
        newest = latest(known if has_seen(known, other) else other)
        is_edited = ours != latest(known)
        if name in decisions.theirs:
            is_kept = ours == latest(other)
        elif name in decisions.ours or ours == newest:
            is_kept = True
        else:
            is_kept = is_edited and latest(known) == newest
            if is_kept and name not in decisions.made:
                is_kept = _is_deliberate(name, ours, both, evidence, signed.author)
            if not is_kept and not is_file(name):
                log = evidence.read_log() or ()
                is_kept = _is_committed(name, newest, ours, both, log)
            if not is_kept and (is_edited or not has_seen(other, known)):
                result.conflicts.add(name)
        if name in result.conflicts:
            result.version[name] = known
        elif is_kept and name in evidence.held and newest not in (None, ours):
            result.version[name] = with_value(both, newest or ABSENT, signed)
            result.pending.add(name)
        elif is_kept:
            result.version[name] = with_value(both, ours, signed)
        else:
            result.version[name] = with_value(both, latest(other) or ABSENT, signed)
            result.incoming.add(name)
    return result


def was_used(changes: Changes, value: str) -> bool:
    return any(change.value == value for change in changes)


def _is_deliberate(
    name: str, value: str, changes: Changes, evidence: Evidence, author: str
) -> bool:
    """Return whether to believe an edit in an up-to-date directory.

    Only returning access and a value that may come from an outdated commit are doubted.
    """
    if name in evidence.returning:
        return False
    if is_file(name) or not changes:
        return True
    is_own = max(changes).author == author
    if is_own and name in evidence.undoable:
        return True
    log = evidence.read_log()
    if log is None:
        return False
    if not log or not log[0].values or log[0].values.get(name, ABSENT) != value:
        return True
    # The commit's author may not have seen the latest change, unless that was made
    # here, and before the commit.
    is_later = is_own and log[0].is_new and log[0].is_recent
    return is_later and not was_used(changes, value)


def _is_committed(
    name: str, old: str | None, new: str, changes: Changes, log: Sequence[Commit]
) -> bool:
    """Return whether a new commit replaces ``old`` with ``new``, as `git revert` does.

    A commit may also record a change that was made earlier and has since been undone.
    Git must therefore show this replacement more often than ``changes`` do.
    """
    # A merged branch that left the entry alone must not look like a return to the value
    # from which it started.
    log = [
        commit
        for commit in log
        if commit.values.get(name) != commit.before.get(name)
        or commit is log[0]
        or commit is log[-1]
    ]
    committed = [commit.values.get(name, ABSENT) for commit in log]
    if committed[:1] != [new] or old not in committed:
        return False

    # If no commit was ever synced, Git's history may be older than all of ``changes``.
    if log[-1].is_new and was_used(changes, new):
        return False

    def count(oldest_first: Iterable[str]) -> int:
        relevant = (value for value in oldest_first if value in (old, new))
        return [*pairwise(relevant)].count((old, new))

    synced = (change.value for change in sorted(changes))
    is_new = log[committed.index(old) - 1].is_new
    return is_new and count(reversed(committed)) > count(synced)


def unseen(ours: Version, theirs: Version) -> dict[str, Changes]:
    """Return the entries to which ``theirs`` gave a value that ``ours`` has missed."""
    result = {}
    for name in {*ours, *theirs}:
        known = changes_of(ours, name)
        other = changes_of(theirs, name)
        if not has_seen(known, other) and latest(known) != latest(other):
            result[name] = other
    return result


def including(ours: Version, theirs: Version, names: Iterable[str]) -> Version:
    """Return ``ours`` as if it had seen the changes to ``names`` in ``theirs``."""
    version = {**ours}
    for name in names:
        known = changes_of(ours, name)
        both = known | changes_of(theirs, name)
        version[name] = with_value(both, latest(known) or ABSENT)
    return version
