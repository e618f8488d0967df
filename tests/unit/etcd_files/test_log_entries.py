"""Reading the requests in write-ahead logs of real members (tests/golden/wal)."""

from __future__ import annotations

from itertools import pairwise

import pytest

from tests.unit.wal_files import CLIENTS, NAMES, read, requests, said


@pytest.mark.parametrize("name", NAMES)
def test_each_entry_once_and_in_order(name: str) -> None:
    entries = read(name)
    indexes = [entry.index for entry in entries]
    gaps = [index for before, index in pairwise(indexes) if index != before + 1]
    assert indexes[-1] == said(name)["index"]
    # a member that was away for long has got a snapshot instead of the entries
    assert len(gaps) == (name == "snapshot")


def test_an_entry_that_a_new_leader_has_replaced_is_left_out() -> None:
    values = [request.content for request in requests("overwritten")]
    # key0 to key2 by all; key0 to key4 by a leader alone, who did not say it to anybody
    assert sum(b"\x04key0" in value for value in values) == 1
    assert not any(b"\x04key4" in value for value in values)
    assert any(b"after" in value for value in values)


@pytest.mark.parametrize("name", CLIENTS)
def test_who_has_asked_for_what(name: str) -> None:
    """Also what was refused, and what changed nothing."""
    kinds = {"del": "delete", "lease": "lease revoke"}
    expected = [
        (user, kinds.get(word := words.split()[0], word))
        for user, words, _ in said(name)["requests"]
    ]
    found = [
        (request.client, request.kind)
        for request in requests(name)
        if request.client and request.kind not in ("lease grant", "auth disable")
    ]
    assert found == expected


@pytest.mark.parametrize("name", CLIENTS)
def test_which_member_took_a_request(name: str) -> None:
    members = {request.member for request in requests(name) if request.client}
    assert len(members) == 1
    assert members != {0}


def test_releases_are_covered() -> None:
    minors = {name.removeprefix("clients-") for name in CLIENTS}
    assert minors == {"3.4", "3.5", "3.6", "3.7"}
