"""Which uploads an S3 store accepts and which objects it deletes, without a server."""

import hashlib
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock, patch

import pytest

from etcdops.config.settings import S3Section
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.recovery.store import s3
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.s3_errors import NoSuchObject
from etcdops.recovery.store.store import DeletionRefused
from tests.support.recordings.snapshots import manifest, no_progress, put

DATA = b"snapshot"
BACKUP = manifest(DATA)
STORED = {BACKUP.file: DATA, BACKUP.document: BACKUP.dump()}


class Bucket:
    """A stand-in for boto3's client.

    Attributes:
        objects: The contents by key, without the store's prefix.
        errors: The error to raise for an operation and a key.
        corrupts: The object whose content is damaged on the way.
        etag: The ETag of every object, instead of its MD5.
    """

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.log: list[tuple[str, str]] = []
        self.errors: dict[tuple[str, str], BaseException] = {}
        self.corrupts = ""
        self.etag = ""
        self.meta = Mock()

    def get_paginator(self, operation: str) -> Mock:
        contents = [
            {"Key": f"prod/{name}", "Size": len(data)}
            for name, data in self.objects.items()
        ]
        return Mock(paginate=lambda **_: [{"Contents": contents}])

    def _name(self, operation: str, bucket: str, key: str) -> str:
        prefix, name = key.split("/")
        assert (bucket, prefix) == ("backups", "prod")
        self.log.append((operation, name))
        if error := self.errors.get((operation, name)):
            raise error
        return name

    def upload_fileobj(self, stream, bucket, key, Callback, Config) -> None:
        assert Config.max_in_memory_upload_chunks == s3.MAX_BUFFERED_PARTS
        name = self._name("upload", bucket, key)
        self.objects[name] = stream.read() + (b"!" if name == self.corrupts else b"")
        if Callback:
            Callback(1)

    def head_object(self, Bucket: str, Key: str) -> dict[str, Any]:
        data = self.objects.get(self._name("head", Bucket, Key))
        if data is None:
            raise NoSuchObject("not found")
        etag = self.etag or hashlib.md5(data).hexdigest()
        return {"ETag": f'"{etag}"', "ContentLength": len(data)}

    def get_object(self, Bucket: str, Key: str) -> dict[str, Any]:
        data = self.objects[self._name("get", Bucket, Key)]
        return {"Body": MagicMock(iter_chunks=lambda size: [data])}

    def delete_object(self, Bucket: str, Key: str) -> None:
        if self.objects.pop(self._name("delete", Bucket, Key), None) is None:
            raise NoSuchObject("not found")


@pytest.fixture
def bucket() -> Bucket:
    return Bucket()


@pytest.fixture
def store(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> S3Store:
    monkeypatch.setattr(s3, "_client", lambda section: bucket)
    return S3Store(S3Section(bucket="backups", prefix="prod"))


@pytest.fixture
def source(tmp_path: Path) -> Path:
    return put(tmp_path / "snapshot", DATA)


def test_manifest_is_written_last_and_removed_first(store, bucket, source) -> None:
    progress = Mock()
    assert store.add(source, BACKUP, progress) == BACKUP
    assert [*bucket.objects.items()] == [*STORED.items()]
    progress.assert_called_once_with(BACKUP.name, len(DATA), len(DATA))
    bucket.log.clear()
    store.remove(BACKUP)
    assert bucket.log == [("delete", BACKUP.document), ("delete", BACKUP.file)]


@pytest.mark.parametrize(("etag", "reads"), [("", []), ("kms", [*STORED])])
def test_upload_is_read_back_only_if_its_etag_differs(
    store, bucket, source, etag: str, reads: list[str]
) -> None:
    bucket.etag = etag
    store.add(source, BACKUP, no_progress)
    assert [name for operation, name in bucket.log if operation == "get"] == reads
    assert bucket.objects == STORED


def test_etag_of_a_large_snapshot_covers_its_parts(
    store, bucket, source, monkeypatch
) -> None:
    monkeypatch.setattr(s3, "PART_SIZE", 4)
    bucket.etag = s3.expected_etag([b"snap", b"shot"])
    store.add(source, BACKUP, no_progress)
    assert ("get", BACKUP.file) not in bucket.log


@pytest.mark.parametrize("name", STORED)
def test_object_that_arrives_damaged_leaves_no_backup(
    store, bucket, source, name: str
) -> None:
    bucket.objects["other"] = b"other"
    bucket.corrupts = name
    with pytest.raises(OpsError, match=f"{name}: the data read back differs"):
        store.add(source, BACKUP, no_progress)
    assert bucket.objects == {"other": b"other"}


def test_damaged_source_is_not_uploaded(store, bucket, source) -> None:
    with pytest.raises(OpsError):
        store.add(put(source, DATA.upper()), BACKUP, no_progress)
    assert bucket.log == []


@pytest.mark.parametrize("is_locked", [False, True])
def test_interrupted_add_deletes_the_snapshot_if_it_can(
    store, bucket, source, is_locked: bool
) -> None:
    bucket.errors["upload", BACKUP.document] = KeyboardInterrupt()
    if is_locked:
        bucket.errors["delete", BACKUP.file] = OpsError("locked")
    with pytest.raises(KeyboardInterrupt):
        store.add(source, BACKUP, no_progress)
    assert bucket.objects == ({BACKUP.file: DATA} if is_locked else {})


@pytest.mark.parametrize(
    ("error", "existing", "is_accepted"),
    [
        (OpsError("locked"), {BACKUP.file: DATA}, True),
        (OpsError("locked"), {BACKUP.file: b"short"}, False),
        (OpsError("locked"), {}, False),
        (HostError("timed out"), {BACKUP.file: DATA}, False),
        (UsageError("no credentials"), {BACKUP.file: DATA}, False),
    ],
)
def test_rejected_upload_counts_only_if_the_object_has_arrived(
    store, bucket, source, error: OpsError, existing: dict, is_accepted: bool
) -> None:
    bucket.objects |= existing
    bucket.errors["upload", BACKUP.file] = error
    if is_accepted:
        store.add(source, BACKUP, no_progress)
    else:
        with pytest.raises(OpsError) as caught:
            store.add(source, BACKUP, no_progress)
        assert caught.value is error
    assert bucket.objects == (STORED if is_accepted else {})


@pytest.mark.parametrize(
    ("error", "expected"),
    [(OpsError, DeletionRefused), (HostError, HostError), (UsageError, UsageError)],
)
def test_snapshot_is_kept_if_its_manifest_cannot_be_deleted(
    store, bucket, error: type[OpsError], expected: type[OpsError]
) -> None:
    bucket.objects |= STORED
    bucket.errors["delete", BACKUP.document] = error("failed")
    with pytest.raises(expected, match="failed"):
        store.remove(BACKUP)
    assert bucket.objects == STORED


def test_source_that_becomes_unreadable_leaves_no_backup(store, bucket, source) -> None:
    def remove_source(*_: object) -> str:
        source.unlink()
        return "etag"

    with (
        patch.object(s3, "expected_etag", remove_source),
        pytest.raises(OpsError, match=f"{source}: cannot be read: "),
    ):
        store.add(source, BACKUP, no_progress)
    assert bucket.objects == {}


@pytest.mark.parametrize("is_readable", [False, True], ids=["denied", "damaged"])
def test_failed_upload_keeps_a_backup_whose_manifest_is_unusable(
    store, bucket, source, is_readable: bool
) -> None:
    """With a disabled KMS key, an intact backup can be neither read nor written."""
    before = STORED | {BACKUP.document: b"{"}
    bucket.objects |= before
    if not is_readable:
        bucket.errors["get", BACKUP.document] = OpsError("the key is disabled")
    bucket.errors["upload", BACKUP.file] = HostError("timed out")
    with pytest.raises(OpsError):
        store.add(source, BACKUP, no_progress)
    assert bucket.objects == before
    assert (("upload", BACKUP.file) in bucket.log) is is_readable


def test_refused_deletion_does_not_orphan_the_other_snapshots(store, bucket) -> None:
    others = [manifest(DATA, revision=revision) for revision in (1, 2)]
    for backup in (BACKUP, *others):
        bucket.objects |= {backup.file: DATA, backup.document: backup.dump()}
    bucket.errors["delete", BACKUP.document] = OpsError("locked")
    removed = []
    with pytest.raises(DeletionRefused):
        removed += store.remove_each([others[0], BACKUP, others[1]])
    assert (removed, bucket.objects) == (others, STORED)


def test_failed_add_keeps_the_backup_of_a_concurrent_run(store, bucket, source) -> None:
    def fail(*_: object) -> None:
        bucket.objects |= STORED
        raise HostError("timed out")

    with pytest.raises(HostError):
        store.add(source, BACKUP, fail)
    assert bucket.objects == STORED


def test_failed_manifest_upload_keeps_the_backup_of_a_concurrent_run(
    store, bucket, source
) -> None:
    bucket.errors["upload", BACKUP.document] = HostError("timed out")
    with pytest.raises(HostError):
        store.add(source, BACKUP, lambda *_: bucket.objects.update(STORED))
    assert bucket.objects == STORED


@pytest.mark.parametrize(
    ("setting", "url"),
    [
        ("", "http://localhost:9000/backups/a"),
        ("s3 =\n  addressing_style = virtual", "http://backups.localhost:9000/a"),
    ],
)
def test_addressing_style_follows_the_aws_configuration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str, url: str
) -> None:
    (tmp_path / "aws").write_text(f"[default]\n{setting}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "aws"))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    client = s3._client(S3Section(bucket="backups", endpoint="http://localhost:9000"))
    params = {"Bucket": "backups", "Key": "a"}
    assert client.generate_presigned_url("get_object", params).startswith(f"{url}?")
