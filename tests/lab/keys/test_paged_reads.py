"""Reads that take several requests, while a client changes the keys."""

from contextlib import closing

import pytest

from etcdops.remote.cluster import key_client
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys import key_tasks
from tests.support.hosts import NAMES, Project

pytestmark = pytest.mark.slow


def test_key_renamed_between_pages_is_not_missed(
    cluster: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_client, "FIRST_PAGE", 1)
    monkeypatch.setattr(key_tasks, "PAGE_SIZE", 1)
    for key in ("/b", "/c"):
        cluster.etcdctl(NAMES[0], f"put {key} 1")
    with closing(Run(cluster.directory / "config.yaml")) as run:
        client = key_client.KeyClient(run)
        entries = client.read(b"/", b"0")
        pages = key_tasks._pages(client, b"/", b"0", 0)
        assert (next(entries).key, next(pages)) == (b"/b", ([b"/b"], 1))
        cluster.etcdctl(NAMES[0], "put /a 1")
        cluster.etcdctl(NAMES[0], "del /c")
        assert [entry.key for entry in entries] == [b"/c"]
        assert list(pages) == [([b"/c"], 0)]
