"""The state table in DESIGN.md, and what a merge keeps."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdops.recovery.project_dir.three_way import (
    UNKNOWN,
    Relation,
    compare,
    entries_of,
    group_of,
    key_of,
    merge,
)

NAMES = [
    "config.yaml/backup/compress",
    "pki/ca.pem",
    "pki/ca-key.pem",
    "pki/clients/shop/client.pem",
    "pki/clients/shop/client-key.pem",
    "pki/trusted/other.pem",
]
VERSIONS = st.dictionaries(st.sampled_from(NAMES), st.sampled_from("12")).map(
    entries_of
)


@pytest.mark.parametrize(
    ("ours", "base", "theirs", "state"),
    [
        ("1", "1", "1", Relation.SAME),
        ("2", "1", "2", Relation.SAME),
        ("", "1", "", Relation.SAME),
        ("1", UNKNOWN, "1", Relation.SAME),
        ("2", "1", "1", Relation.AHEAD),
        ("", "1", "1", Relation.AHEAD),
        ("1", "", "", Relation.AHEAD),
        ("1", "1", "2", Relation.BEHIND),
        ("1", "1", "", Relation.BEHIND),
        ("", "", "1", Relation.BEHIND),
        ("2", "1", "3", Relation.DIVERGED),
        ("", "1", "2", Relation.DIVERGED),
        ("1", UNKNOWN, "", Relation.DIVERGED),
    ],
)
def test_relation_of_one_entry_follows_the_state_table(
    ours: str, base: str, theirs: str, state: Relation
) -> None:
    versions = (
        {("pki", "a"): value} if value else {} for value in (ours, base, theirs)
    )
    assert compare(*versions) is state


@settings(derandomize=True, max_examples=200, deadline=None)
@given(VERSIONS, VERSIONS, VERSIONS)
def test_merge_drops_no_change_without_naming_a_conflict(ours, base, theirs) -> None:
    taken, conflicts = merge(ours, base, theirs)
    for key in {*ours, *base, *theirs}:
        result = (theirs if key in taken else ours).get(key)
        if group_of(key) in conflicts or theirs.get(key) != base.get(key):
            assert result == theirs.get(key)
        else:
            assert result == ours.get(key)
    if compare(ours, base, theirs) is not Relation.DIVERGED:
        assert not conflicts


def test_certificate_and_key_are_not_taken_from_different_sides() -> None:
    base = entries_of({"pki/ca.pem": "1", "pki/ca-key.pem": "1"})
    ours = base | entries_of({"pki/ca.pem": "2"})
    theirs = base | entries_of({"pki/ca-key.pem": "2"})
    assert merge(ours, base, theirs) == ({*base}, {("pki", "*ca*.pem")})


@pytest.mark.parametrize(
    ("name", "group"),
    [
        ("config.yaml/members", "config.yaml/members"),
        ("config.yaml/clients/a/b", "config.yaml/clients/a/b"),
        ("pki/clients/shop/client-key.pem", "pki/clients/shop"),
        ("pki/members/etcd01/peer.pem", "pki/members/etcd01"),
        ("pki/peer-ca-key.pem", "pki/*ca*.pem"),
        ("pki/next/ca.pem", "pki/*ca*.pem"),
        ("pki/old/ca-key.pem", "pki/*ca*.pem"),
        ("pki/client.pem", "pki/client*.pem"),
        ("pki/client-key.pem", "pki/client*.pem"),
        ("pki/trusted/ca.pem", "pki/trusted/ca.pem"),
    ],
)
def test_files_that_belong_together_form_a_group(name: str, group: str) -> None:
    assert group_of(key_of(name)) == key_of(group)


@pytest.mark.parametrize(
    ("ours", "theirs", "is_taken", "is_conflict"),
    [
        ("1", "1", False, False),
        ("2", "1", False, False),
        ("2", "2", False, False),
        ("1", "2", True, False),
        ("2", "3", True, True),
    ],
)
def test_merge_takes_only_what_they_changed(ours, theirs, is_taken, is_conflict):
    key = ("pki", "a")
    taken, conflicts = merge({key: ours}, {key: "1"}, {key: theirs})
    assert (key in taken, key in conflicts) == (is_taken, is_conflict)
