"""The search for the last revision at which deleted keys still existed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.tasks.keys.history.before_deletion import last_revision_with


class History:
    """A fake cluster history.

    ``deleted`` maps each key to the revision that deleted it. ``away`` is an earlier
    range of revisions without any of the keys, and ``compacted`` is the oldest readable
    revision.
    """

    def __init__(
        self, deleted: dict[bytes, int], compacted: int = 0, away: range = range(0)
    ) -> None:
        self.deleted, self.compacted, self.away = deleted, compacted, away
        self.requests = 0

    def revision(self) -> int:
        return 1_000_000

    def send_all(self, requests: Sequence[str]) -> list[dict[str, Any]]:
        self.requests += 1
        revision = int(requests[0].partition("--rev=")[2].split()[0])
        if revision < self.compacted:
            raise OpsError("mvcc: required revision has been compacted")
        keys = [request.split('"')[1].encode() for request in requests]
        there = revision not in self.away
        return [
            {"kvs": [1]} if there and revision < self.deleted[key] else {}
            for key in keys
        ]


@pytest.mark.parametrize(
    ("deleted", "compacted", "last"),
    [
        ({b"/a": 700, b"/b": 700}, 0, 699),
        ({b"/b": 703, b"/a": 700}, 0, 699),  # deleted separately
        ({b"/a": 1_000_000}, 0, 999_999),
        ({b"/a": 11}, 0, 10),
        ({b"/a": 700}, 5000, 4999),  # the caller's read then fails
    ],
)
def test_last_revision_with_all_keys_is_found(
    deleted: dict[bytes, int], compacted: int, last: int
) -> None:
    history = History(deleted, compacted)
    assert last_revision_with(history, sorted(deleted), 10) == last  # type: ignore[arg-type]
    assert history.requests <= 60


def test_latest_deletion_is_found_for_a_recreated_key() -> None:
    history = History({b"/a": 999_000}, away=range(400_000, 980_000))
    assert last_revision_with(history, [b"/a"], 10) == 998_999  # type: ignore[arg-type]


def test_gradual_deletion_is_found_if_it_starts_with_the_last_keys() -> None:
    deleted = {b"/%03d" % number: 700 - number // 50 for number in range(250)}
    last = last_revision_with(History(deleted), sorted(deleted), 10)  # type: ignore[arg-type]
    assert last == min(deleted.values()) - 1
