"""The search for the last moment at which deleted keys still existed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.tasks.keys.history.before_deletion import last_revision_with


class History:
    """Stands for a cluster: at which revision each key was deleted, when they all were
    away before, and which history it has dropped."""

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
        ({b"/b": 703, b"/a": 700}, 0, 699),  # one after the other
        ({b"/a": 1_000_000}, 0, 999_999),
        ({b"/a": 11}, 0, 10),
        ({b"/a": 700}, 5000, 4999),  # whoever reads it finds out
    ],
)
def test_the_last_revision_with_all_keys(
    deleted: dict[bytes, int], compacted: int, last: int
) -> None:
    history = History(deleted, compacted)
    assert last_revision_with(history, sorted(deleted), 10) == last  # type: ignore[arg-type]
    assert history.requests <= 60


def test_keys_that_were_deleted_before_and_written_again() -> None:
    history = History({b"/a": 999_000}, away=range(400_000, 980_000))
    assert last_revision_with(history, [b"/a"], 10) == 998_999  # type: ignore[arg-type]
