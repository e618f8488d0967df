"""What must not be read from a snapshot, and what a message must not show."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encryption import (
    PROVIDERS,
    EncryptionKey,
    decrypt,
    parse_keys,
)
from etcdops.formats.kubernetes.object_names import parse_any_object_key
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.snapshot_reader import Source, open_reader
from tests.unit import snapshots


def test_a_file_that_is_written_meanwhile(tmp_path: Path) -> None:
    file = snapshots.put(tmp_path / "db", snapshots.content("3.6.16"))
    reading = open_reader(Run(tmp_path / "none"), Source(str(file)))
    with pytest.raises(OpsError, match="changed while it was being read"), reading:
        os.utime(file, (1, 1))


def test_a_compacted_revision(tmp_path: Path) -> None:
    source = Source(str(snapshots.GOLDEN / "deleted-3.7.3.db.gz"), revision=1)
    with pytest.raises(OpsError, match="has only revisions"):
        open_reader(Run(tmp_path / "none"), source).__enter__()


@pytest.mark.parametrize("provider", PROVIDERS)
def test_no_wrong_secret_opens_a_value(provider: str) -> None:
    """Some of them give aescbc a valid padding."""
    keys = [EncryptionKey(provider, "a", number.to_bytes(32)) for number in range(999)]
    entry = KeyValue(b"/a", keys[0].header + bytes(64), 1)
    with pytest.raises(OpsError, match="has a different secret under that name"):
        decrypt(entry, keys)
    with pytest.raises(OpsError, match="has no such key"):
        decrypt(entry, [])


def test_a_kms_is_named() -> None:
    with pytest.raises(OpsError, match="provider kms and key vault, which only"):
        decrypt(KeyValue(b"/a", b"k8s:enc:kms:v2:vault:\n\x01", 1), [])


@pytest.mark.parametrize(
    "text",
    [
        "",
        "HIDDEN",
        "secret: HIDDEN: [",
        "{secret: HIDDEN, secret: HIDDEN}",
        "resources: [{providers: [{aescbc: {keys: [{name: a, secret: HIDDEN}]}}]}]",
    ],
)
def test_a_wrong_configuration_is_not_quoted(text: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_keys(text, "file")
    assert "HIDDEN" not in str(caught.value)


def test_the_keys_of_openshift() -> None:
    place = parse_any_object_key(b"/kubernetes.io/secrets/shop/db")
    assert place == ("secrets", "shop", "db")
