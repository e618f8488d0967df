"""Grouping of related changes, and finding the revision where a mistake started."""

from collections.abc import Callable, Iterator
from itertools import count

import pytest

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files import change_groups
from etcdops.formats.etcd_files.change_groups import (
    MAX_GROUPS,
    ChangeGroup,
    group,
    most_damaging,
)

# The revision of the first mistaken change, which happens at step 4000.
FIRST = 2 + 1500 + 4001
# Returns the mistaken changes at a step, given the existing keys.
Mistake = Callable[[int, set[bytes]], list[KeyValue]]


def put(key: str, revision: int, version: int = 1, lease: int = 0) -> KeyValue:
    return KeyValue(key.encode(), b"", revision, lease, version)


def delete(key: bytes, revision: int) -> KeyValue:
    return KeyValue(key, b"", revision, version=0)


def history(mistake: Mistake, steps: int = 6000) -> Iterator[KeyValue]:
    """Yield routine application traffic, interleaved with ``mistake``.

    The applications update, add and delete keys. The mistake gets separate revisions.
    """
    keys = {
        f"/{directory}/{number}".encode()
        for directory in ("config", "school/a", "school/b")
        for number in range(500)
    }
    revisions = count(2)
    yield from (KeyValue(key, b"", next(revisions), version=3) for key in sorted(keys))
    for step in range(steps):
        if step % 5 == 4:
            yield put(f"/jobs/{step}", next(revisions))
        elif step % 5 == 3 and step > 5:
            yield delete(f"/jobs/{step - 4}".encode(), next(revisions))
        else:
            yield put(
                f"/service/db/{step % 5}",
                next(revisions),
                9000 + step,
                lease=7 if step % 5 == 1 else 0,
            )
        if changes := mistake(step, keys):
            revision = next(revisions)
            yield from (change._replace(changed=revision) for change in changes)


def at_once(step: int, keys: set[bytes]) -> list[KeyValue]:
    return (
        [delete(key, 0) for key in sorted(keys) if key > b"/school"]
        if step == 4000
        else []
    )


def one_by_one(step: int, keys: set[bytes]) -> list[KeyValue]:
    return [delete(sorted(keys)[step - 4000], 0)] if 4000 <= step < 5500 else []


def changed(step: int, keys: set[bytes]) -> list[KeyValue]:
    return (
        [put(f"/config/{step % 500}", 0, 4 + (step - 4000) // 500)]
        if 4000 <= step < 5000
        else []
    )


@pytest.mark.parametrize(
    ("mistake", "kind", "keys", "prefix"),
    [
        (at_once, "deleted", 1000, b"/school/"),
        (one_by_one, "deleted", 1500, b"/"),
        (changed, "changed", 500, b"/config/"),
    ],
)
def test_mistake_is_found_with_its_first_revision(
    mistake: Mistake, kind: str, keys: int, prefix: bytes
) -> None:
    worst_group = most_damaging(group(history(mistake)).largest(20))
    assert worst_group
    assert (
        worst_group.kind,
        worst_group.keys,
        worst_group.prefix,
        worst_group.first,
    ) == (kind, keys, prefix, FIRST)


def test_recreated_keys_do_not_count_as_lost() -> None:
    keys = [f"/a/{number}".encode() for number in range(200)]
    changes = (
        [delete(key, 5) for key in keys]
        + [KeyValue(key, b"", 6) for key in keys]
        + [delete(b"/b/1", 7)]
    )
    worst_group = most_damaging(group(changes).largest(20))
    assert worst_group
    assert worst_group.first == 7


def test_few_changes_are_listed_individually() -> None:
    groups = group(
        [
            put("/a", 5, 2),
            put("/a", 6, 3),
            put("/b", 7),
            delete(b"/b", 8),
            delete(b"/a", 9),
        ]
    ).largest(20)
    assert [(entry.first, entry.kind, entry.prefix) for entry in groups] == [
        (9, "deleted", b"/a"),
        (8, "deleted", b"/b"),
        (7, "added", b"/b"),
        (6, "changed", b"/a"),
        (5, "changed", b"/a"),
    ]
    newest = most_damaging(groups[2:])
    assert newest
    assert newest.first == 6


def test_keys_deleted_with_their_lease_are_not_suspect() -> None:
    changes = [
        put("/leader", 3, lease=9),
        put("/x", 3),
        delete(b"/leader", 4),
        put("/leader", 5),
        delete(b"/leader", 6),
    ]
    groups = group(changes).all
    assert [
        (entry.first, entry.leased) for entry in groups if entry.kind == "deleted"
    ] == [(4, True), (6, False)]
    assert most_damaging(groups[:4]) is None


def test_changes_are_filtered_by_prefix_and_revision() -> None:
    changes = [put("/a/1", 3), put("/b/1", 4), put("/a/2", 5), put("/a/3", 6)]
    assert [entry.first for entry in group(changes, b"/a/", after=3).all] == [5, 6]


def test_sibling_prefixes_with_similar_keys_form_one_group() -> None:
    changes = [
        put(f"/users/{number}/settings", 2 + number, 2) for number in range(3000)
    ]
    (users,) = group(changes).all
    assert (users.prefix, users.keys, users.first, users.last) == (
        b"/users/",
        3000,
        2,
        3001,
    )


def test_number_of_groups_is_limited() -> None:
    changes = [
        put("/x" if number % 2 else "/y", number * 200)
        for number in range(1, 2 * MAX_GROUPS)
    ]
    changes.append(delete(b"/x", 10**9))
    groups = group(changes)
    assert len(groups.all) <= MAX_GROUPS
    assert groups.count == len(changes)
    worst_group = most_damaging(groups.largest(20))
    assert isinstance(worst_group, ChangeGroup)
    assert worst_group.first == 10**9


def test_many_top_level_prefixes_form_one_group() -> None:
    (users,) = group(
        put(f"{name}/x", 2 + name, 2) for name in range(2 * MAX_GROUPS)
    ).all
    assert (users.prefix, users.keys) == (b"", 2 * MAX_GROUPS)


def test_key_with_a_trailing_slash_is_a_single_key() -> None:
    (locks,) = group([put("/locks/", 3, 2), put("/locks/", 4, 3)]).largest(1)
    assert locks.is_single
    (locks,) = group([put("/locks/a", 3, 2), put("/locks/b", 3, 2)]).largest(1)
    assert not locks.is_single


def test_large_transactions_hold_each_key_once(monkeypatch) -> None:
    held = []
    join = change_groups._merge_groups

    def count_and_join(groups, start, gap):
        held.append(sum(len(one.changed) for one in groups))
        return join(groups, start, gap)

    monkeypatch.setattr(change_groups, "MAX_NEW_KEYS", 1000)
    monkeypatch.setattr(change_groups, "_merge_groups", count_and_join)
    change_groups.group(
        KeyValue(b"/a/%d" % key, b"", revision, version=2)
        for revision in range(1, 100)
        for key in range(125)
    )
    assert max(held) < 1500
