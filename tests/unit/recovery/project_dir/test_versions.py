"""The merge of one entry, and the values that records and hosts store.

A history is a string with one letter for each value, and "-" for none. An uppercase
letter is a colleague's change.
"""

import pytest

from etcdops.recovery.project_dir import versions
from etcdops.recovery.project_dir.versions import (
    CAS,
    INCLUDE,
    NEVER_SET,
    Commit,
    Decisions,
    EntryChange,
    Evidence,
)
from tests.support.builders.project_dirs import cases

NAME = "backup.keep.last"
FILE = "pki/notes"
SIGNED = EntryChange(0, "", "us", "new")


def value_of(letter: str) -> str:
    return letter.lower().strip("-")


def changes(history: str) -> frozenset[EntryChange]:
    return frozenset(
        EntryChange(number, value_of(letter), "them" if letter.isupper() else "us")
        for number, letter in enumerate(history, 1)
    )


def values(letter: str, name: str = NAME) -> dict[str, str]:
    return {"other": "x"} | ({name: letter} if value_of(letter) else {})


def log(history: str, synced: int = 1, *, is_recent: bool = True) -> list[Commit]:
    """Return a linear Git history, of which the first ``synced`` commits are synced."""
    commits = [
        Commit(values(letter), values(before), index >= synced, is_recent)
        for index, (before, letter) in enumerate(
            zip(f"-{history}", history, strict=False)
        )
    ]
    return commits[::-1]


def merge(base, ours, theirs, *, name=NAME, git=(), flags="") -> versions.Merge:
    """Merge one entry. ``flags`` names the decisions and evidence that apply to it."""

    def sets(*fields: str) -> list[set[str]]:
        return [{name} if field in flags.split() else set() for field in fields]

    return versions.merge(
        {name: changes(base)} if base else {},
        {name: ours} if value_of(ours) else {},
        {name: changes(theirs)} if theirs else {},
        Decisions(*sets("made", "ours", "theirs")),
        Evidence(*sets("held", "returning", "undoable"), lambda: git),
        SIGNED,
    )


def verdict(result: versions.Merge) -> str:
    fields = ("incoming", "conflicts", "pending")
    return " ".join(field for field in fields if getattr(result, field)) or "kept"


@cases(
    "sides, flags, expected, added",
    {
        "unchanged": ("a a a", "", "kept", None),
        "edited": ("a b a", "", "kept", (2, "b")),
        "deleted": ("a - a", "", "kept", (2, "")),
        "behind": ("a a aB", "", "incoming", None),
        "same edit": ("a b aB", "", "kept", None),
        "both edited": ("a c aB", "", "conflicts", None),
        "both recorded": ("ac c aB", "", "conflicts", None),
        "edit after an undone change": ("a c aBA", "", "kept", (4, "c")),
        "ours wins": ("a c aB", "ours", "kept", (3, "c")),
        "theirs wins": ("ac c aB", "theirs", "incoming", (3, "b")),
        "their deletion wins": ("ab b a-", "theirs", "incoming", (3, "")),
        "theirs is ours": ("a b aB", "theirs", "kept", None),
        "draft": ("a b a", "held", "pending", None),
        "first draft": ("- b -", "held", "pending", None),
        "draft wins": ("ac d aB", "held ours", "pending", (3, "b")),
        "draft wins over a deletion": ("ac d a-", "held ours", "pending", (3, "")),
        "draft is shared": ("a b aB", "held", "kept", None),
        "access returns": ("ab a ab", "returning", "conflicts", None),
        "task returns access": ("ab a ab", "returning made", "kept", (3, "a")),
    },
)
def test_merge_signs_a_change_only_for_a_decision(sides, flags, expected, added):
    base, ours, theirs = sides.split()
    result = merge(base, ours, theirs, flags=flags)
    history = changes(base) | changes("" if expected == "conflicts" else theirs)
    new = {EntryChange(*added, "us", "new")} if added else set()
    assert (verdict(result), result.version[NAME]) == (expected, history | new)


def test_entry_without_a_past_is_never_a_draft() -> None:
    result = merge("", "a", "", flags="held", git=None)
    assert result == versions.Merge({NAME: {SIGNED._replace(number=1, value="a")}})


UNRELATED = Commit(values("a"), values("a"), True, True)


@cases(
    "sides, given, is_kept",
    {
        "without Git": ("aB a aB", {}, True),
        "Git fails": ("aB a aB", {"git": None}, False),
        "Git fails, file": ("aB a aB", {"git": None, "name": FILE}, True),
        "own undo": ("ab a ab", {"git": None, "flags": "undoable"}, True),
        "their change": ("aB a aB", {"git": None, "flags": "undoable"}, False),
        "own change, moved HEAD": ("ab a ab", {"git": log("a")}, False),
        "uncommitted": ("aB c aB", {"git": log("a")}, True),
        "uncommitted deletion": ("aB - aB", {"git": log("a")}, True),
        "untracked in HEAD": ("aB - aB", {"git": [Commit({}, {}, False, False)]}, True),
        "committed deletion": ("-B - -B", {"git": log("-")}, False),
        "commit after an own change": ("ab c ab", {"git": log("ac")}, True),
        "synced commit": ("ab c ab", {"git": log("ac", 2)}, False),
        "old commit": ("ab c ab", {"git": log("ac", is_recent=False)}, False),
        "commit of a used value": ("acb c acb", {"git": log("ac")}, False),
        "commit after their change": ("aB c aB", {"git": log("ac")}, False),
        "revert": ("aB a aB", {"git": log("aba", 2)}, True),
        "revert to none": ("-B - -B", {"git": log("-b-", 2)}, True),
        "revert, not synced here": ("a a aB", {"git": log("aba", 2)}, True),
        "revert by way of a third": ("aB a aB", {"git": log("abca", 2)}, True),
        "synced revert": ("aB a aB", {"git": log("aba", 3)}, False),
        "synced step of a revert": ("aB a aB", {"git": log("abca", 3)}, False),
        "revert that was undone": ("aBAB a aBAB", {"git": log("aba", 2)}, False),
        "second revert": ("aBAB a aBAB", {"git": log("ababa", 4)}, True),
        "nothing synced, used": ("aB a aB", {"git": log("aba", 0)}, False),
        "nothing synced, unused": ("aB c aB", {"git": log("abc", 0)}, True),
        "merged branch": ("aB a aB", {"git": [UNRELATED, *log("aba", 2)]}, True),
        "edit after a revert": ("a c aB", {"git": log("aba", 2)}, False),
    },
)
def test_edit_is_doubted_if_it_may_come_from_an_old_commit(sides, given, is_kept):
    assert (verdict(merge(*sides.split(), **given)) == "kept") is is_kept


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("config.yaml/backup/keep/last", NAME),
        ("pki/peer-ca-key.pem", CAS),
        ("pki/next/ca.pem", CAS),
        ("pki/client.pem", "pki/client*.pem"),
        ("pki/client-key.pem", "pki/client*.pem"),
        ("pki/clients/shop/client.pem", "pki/clients/shop"),
    ],
)
def test_files_that_belong_together_are_one_entry(path: str, name: str) -> None:
    assert versions.name_of(tuple(path.split("/"))) == name


def test_value_is_the_one_that_earlier_releases_stored() -> None:
    key = ("config.yaml", "backup", "keep", "last")
    assert versions.values_of({key: "3"}) == {NAME: "928d93c22711a443"}


@pytest.mark.parametrize(
    ("version", "name", "expected"),
    [
        ({}, NAME, set()),
        ({}, INCLUDE, NEVER_SET),
        ({FILE: changes("a")}, NAME, NEVER_SET),
    ],
)
def test_past_is_unknown_only_before_the_first_version(version, name, expected):
    assert versions.changes_of(version, name) == expected


def test_successor_records_additions_and_deletions() -> None:
    version = versions.successor({NAME: "b"}, {FILE: changes("a")})
    assert version == {
        NAME: NEVER_SET | {EntryChange(1, "b")},
        FILE: changes("a") | {EntryChange(2, "")},
    }


@pytest.mark.parametrize(
    ("ours", "theirs", "is_unseen"),
    [("a", "aB", True), ("aB", "a", False), ("a", "aBA", False), ("ac", "aB", True)],
)
def test_only_a_missed_value_is_unseen(ours, theirs, is_unseen) -> None:
    unseen = versions.unseen({NAME: changes(ours)}, {NAME: changes(theirs)})
    assert unseen == ({NAME: changes(theirs)} if is_unseen else {})


@pytest.mark.parametrize("ours", ["a", "-"])
def test_overruled_change_is_followed_by_our_value(ours: str) -> None:
    theirs = changes(f"{ours}B")
    version = versions.including({NAME: changes(ours)}, {NAME: theirs}, [NAME])
    assert version == {NAME: theirs | {EntryChange(3, value_of(ours))}}
