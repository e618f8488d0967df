"""Errors when reading snapshots, and secrets that messages must not reveal."""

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
from tests.support.recordings import snapshots


def test_file_modified_while_being_read_is_an_error(tmp_path: Path) -> None:
    file = snapshots.put(tmp_path / "db", snapshots.content("3.6.16"))
    reading = open_reader(Run(tmp_path / "none"), Source(str(file)))
    with pytest.raises(OpsError, match="changed while it was being read"), reading:
        os.utime(file, (1, 1))


def test_compacted_revision_is_an_error(tmp_path: Path) -> None:
    source = Source(str(snapshots.GOLDEN / "deleted-3.7.3.db.gz"), revision=1)
    with pytest.raises(OpsError, match="has only revisions"):
        open_reader(Run(tmp_path / "none"), source).__enter__()


@pytest.mark.parametrize("provider", PROVIDERS)
def test_wrong_secret_never_decrypts_a_value(provider: str) -> None:
    """With aescbc, some of the wrong secrets produce valid padding."""
    keys = [EncryptionKey(provider, "a", number.to_bytes(32)) for number in range(999)]
    entry = KeyValue(b"/a", keys[0].header + bytes(64), 1)
    with pytest.raises(OpsError, match="has a different secret under that name"):
        decrypt(entry, keys)
    with pytest.raises(OpsError, match="has no such key"):
        decrypt(entry, [])


def test_kms_error_names_the_provider_and_key() -> None:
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
def test_invalid_encryption_config_is_not_quoted(text: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_keys(text, "file")
    assert "HIDDEN" not in str(caught.value)


def test_openshift_object_key_is_parsed() -> None:
    place = parse_any_object_key(b"/kubernetes.io/secrets/shop/db")
    assert place == ("secrets", "shop", "db")
