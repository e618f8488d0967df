"""The requests with which a temporary etcd edits a snapshot."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_state.state import DISARM, RAISE
from etcdops.recovery.replay import edit
from etcdops.recovery.replay.edit import SnapshotEditor
from etcdops.recovery.replay.etcd_requests import root_request

SNAPSHOT = Mock()
VALUES = {b"/a/2": b"two", b"/a/1": b"one"}


class Etcd:
    """A fake that creates a revision for every request, up to revision ``limit``."""

    def __init__(self, limit: int = 99) -> None:
        self.revision = 7
        self.limit = limit
        self.sent: list[object] = []

    def send(self, requests: list[bytes]) -> None:
        self.sent += requests
        self.revision = min(self.revision + len(requests), self.limit)

    def save(self, target: Path, *, defragment: bool) -> Path:
        self.sent.append(("save", defragment))
        return target


@pytest.fixture(autouse=True)
def alarms(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    """Return the snapshot's alarms, as pairs of member and kind."""
    alarms: list[tuple[int, int]] = []
    monkeypatch.setattr(edit.snapshots, "alarms_in", {SNAPSHOT.path: alarms}.get)
    return alarms


def test_replace_deletes_only_the_prefix_and_then_puts_the_values() -> None:
    etcd = Etcd()
    SnapshotEditor(etcd, SNAPSHOT).replace(b"/a/", VALUES)
    assert etcd.sent == [
        root_request("delete", (1, b"/a/"), (2, b"/a0")),
        root_request("put", (1, b"/a/1"), (2, b"one")),
        root_request("put", (1, b"/a/2"), (2, b"two")),
    ]


def test_rejected_put_is_an_error() -> None:
    with pytest.raises(OpsError):
        SnapshotEditor(Etcd(limit=9), SNAPSHOT).replace(b"/a/", VALUES)


def test_history_is_compacted_up_to_the_current_revision() -> None:
    etcd = Etcd()
    SnapshotEditor(etcd, SNAPSHOT).drop_history()
    assert etcd.sent == [root_request("compact", (1, 7))]


def test_alarms_are_cleared_only_until_the_snapshot_is_saved(alarms) -> None:
    alarms.append((0xA1, 2))
    etcd = Etcd()
    assert SnapshotEditor(etcd, SNAPSHOT).save(Path("a.db")) == Path("a.db")
    assert etcd.sent == [
        root_request("alarm", (1, DISARM), (2, 0xA1), (3, 2)),
        root_request("alarm", (1, RAISE), (2, 0xA1), (3, 2)),
        ("save", False),
    ]
