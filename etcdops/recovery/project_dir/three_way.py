"""Compare and merge two versions of a project directory, given their common ancestor.

A *version* is a flat mapping with one entry for each setting and each file. As in Git,
*ours* is the local directory, *theirs* is the store's copy, and *base* is the ancestor.
A missing entry counts as a value, so a deletion is a change like any other. This module
performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from etcdops.pki.layout import CLIENTS, MEMBERS, NEXT, OLD

# ("config.yaml", "backup", "compress") or ("pki", "clients", "shop", "client.pem")
Key = tuple[str, ...]
Version = Mapping[Key, str]

UNKNOWN = "unknown"  # differs from every real value


class Relation(Enum):
    """How a directory relates to the store's copy."""

    SAME = auto()
    AHEAD = auto()  # only the directory has changes
    BEHIND = auto()  # only the copy has changes
    DIVERGED = auto()  # both have changes


class Merge(NamedTuple):
    """The entries to take from the copy, and the groups where they override ours."""

    taken: set[Key]
    conflicts: set[Key]  # as ``group_of`` returns them


def key_of(name: str) -> Key:
    return tuple(name.split("/"))


def entries_of(digests: Mapping[str, str]) -> dict[Key, str]:
    """Return the entries for files, given their digests by name."""
    return {key_of(name): digest for name, digest in digests.items()}


def compare(ours: Version, base: Version, theirs: Version) -> Relation:
    """Return how ``ours`` relates to ``theirs``, given their ancestor ``base``."""
    if changes(theirs, base, ours):
        return Relation.DIVERGED if changes(ours, base, theirs) else Relation.BEHIND
    return Relation.AHEAD if changes(ours, base, theirs) else Relation.SAME


def changes(side: Version, base: Version, other: Version) -> set[Key]:
    """Return the entries that ``side`` changed, unless ``other`` has the same value."""
    return {
        key
        for key in {*side, *other}
        if side.get(key) not in (base.get(key), other.get(key))
    }


def merge(ours: Version, base: Version, theirs: Version) -> Merge:
    """Keep the changes of both sides, but take theirs where both changed a group."""
    own = changes(ours, base, theirs)
    incoming = changes(theirs, base, ours)
    conflicts = {*map(group_of, own)} & {*map(group_of, incoming)}
    return Merge(
        incoming | {key for key in own if group_of(key) in conflicts}, conflicts
    )


def group_of(key: Key) -> Key:
    """Return the group that is merged as a unit, such as a certificate and its key."""
    if key[0] != "pki":
        return key
    if key[1] in (CLIENTS, MEMBERS):
        return key[:3]
    if key[1] in (NEXT, OLD) or re.fullmatch(r"(peer-)?ca(-key)?\.pem", key[1]):
        return "pki", "*ca*.pem"
    if re.fullmatch(r"client(-key)?\.pem", key[1]):
        return "pki", "client*.pem"
    return key


def describe(keys: set[Key]) -> str:
    """Format entries for a message, such as 'backup.compress, pki/clients/shop'."""
    names = {
        "/".join(group_of(key)[:3]) if key[0] == "pki" else ".".join(key[1:])
        for key in keys
    }
    return ", ".join(sorted(names))
