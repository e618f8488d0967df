"""Reads that take several requests, with keys that are awkward to page through."""

import json
import re
from base64 import b64encode
from unittest.mock import Mock

import pytest

from etcdops.formats.etcd.key_format import request
from etcdops.remote.cluster import key_client
from etcdops.remote.cluster.key_client import (
    BATCH,
    FIRST_PAGE,
    WRITE_TIMEOUT,
    KeyClient,
)
from etcdops.remote.ssh import CommandResult
from tests.support.builders.runs import build_run

# Each key is the immediate successor of the previous one, and none is valid UTF-8.
KEYS = [b"/\xff" + bytes(length) for length in range(2 * max(BATCH, FIRST_PAGE) + 1)]


def entry(key: bytes) -> dict[str, object]:
    """Return a key with an empty value, which etcd omits from its response."""
    return {"key": b64encode(key), "mod_revision": 3, "create_revision": 2}


@pytest.mark.parametrize(("requested", "pinned"), [(0, 11), (5, 5)])
def test_range_is_read_completely_at_one_revision(requested: int, pinned: int) -> None:
    revisions = []

    def send(command: str, first: bytes, end: bytes) -> dict[str, object]:
        revisions.append(int(re.search(r"--rev=(\d+)", command)[1]))
        matching = [entry(key) for key in KEYS if first <= key < end]
        return {
            "header": {"revision": 10 + len(revisions)},  # clients keep writing
            "kvs": matching[:FIRST_PAGE],
            "more": len(matching) > FIRST_PAGE,
        }

    client = KeyClient(Mock())
    client.send = send
    assert [found.key for found in client.read(b"/", b"0", requested)] == KEYS
    assert revisions == [requested, pinned, pinned]


def test_individual_keys_are_read_in_transactions_that_etcd_accepts() -> None:
    replies = {request("get", key): {"kvs": [entry(key)]} for key in KEYS}

    def send_all(requests: list[str]) -> list[dict[str, object]]:
        assert len(requests) <= 128  # the default of --max-txn-ops
        return [replies[text.replace(" --keys-only", "")] for text in requests]

    client = KeyClient(Mock())
    client.send_all = send_all
    assert [found.key for found in client.read_each(KEYS)] == KEYS
    assert client.created(KEYS) == dict.fromkeys(KEYS, 2)


@pytest.mark.parametrize(
    ("commands", "command_timeout", "expected"),
    [
        (["get", "get --keys-only"], 600, None),
        (["put"], 600, WRITE_TIMEOUT),
        (["get", "del"], 600, WRITE_TIMEOUT),
        (["put"], 5, 5),
    ],
)
def test_only_writes_get_the_short_timeout(
    monkeypatch: pytest.MonkeyPatch,
    commands: list[str],
    command_timeout: float,
    expected: float | None,
) -> None:
    """A large read is slow, whereas a write without a quorum never ends."""
    output = json.dumps({"responses": [{"Response": {"reply": {}}} for _ in commands]})
    etcdctl = Mock(return_value=CommandResult(0, output, "", 0.0))
    monkeypatch.setattr(key_client, "run_etcdctl", etcdctl)
    monkeypatch.setattr(KeyClient, "_host", "etcd01")
    client = KeyClient(build_run(timeout=command_timeout))
    client.send_all([request(command, b"/a") for command in commands])
    assert etcdctl.call_args.kwargs["timeout"] == expected
