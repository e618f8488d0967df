"""A local store that does not respond fails once, and one that is slow does not."""

import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.recovery.store import hung_directory
from etcdops.recovery.store.hung_directory import HungDirectory, unless_hung
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.ssh.background import Activity

LIMIT = 0.5


@pytest.fixture(autouse=True)
def short_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hung_directory, "MAX_SILENCE", LIMIT)
    monkeypatch.setattr(hung_directory, "_abandoned", {})


@pytest.fixture
def blocking_file(tmp_path: Path) -> Iterator[Path]:
    """A file that cannot be opened until somebody writes to it."""
    path = tmp_path / "fifo"
    os.mkfifo(path)
    yield path
    os.close(os.open(path, os.O_RDWR))


def test_store_is_unavailable_until_a_hung_read_returns(blocking_file: Path) -> None:
    directory = blocking_file.parent
    with pytest.raises(HungDirectory, match="no response"):
        list(LocalStore(directory).read(blocking_file.name))
    store = LocalStore(directory)
    for use in (store.files, store.exists, lambda: store.put("new", b"")):
        with pytest.raises(HungDirectory):
            use()
    assert list(directory.iterdir()) == [blocking_file]

    blocking_file.write_bytes(b"x")
    hung_directory._abandoned[directory].result(10)
    assert store.exists()


def test_work_that_makes_progress_may_exceed_the_limit(tmp_path: Path) -> None:
    activity = Activity()

    def work() -> str:
        for _ in range(12):
            threading.Event().wait(LIMIT / 8)
            activity.record()
        return "done"

    assert unless_hung(tmp_path, work, activity) == "done"
