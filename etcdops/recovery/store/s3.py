"""A store in a bucket of Amazon S3, or of another server with the same API."""

from __future__ import annotations

import base64
import hashlib
import io
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from etcdops.atomic_file import CHUNK_SIZE, file_errors, read_chunks
from etcdops.config.settings import S3Section
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.extras import missing_extra_error
from etcdops.output import Progress
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.s3_errors import (
    CREDENTIAL_ERRORS,
    NoSuchObject,
    aws_login_unsupported,
    is_aws_login,
    not_s3_error,
    one_line,
    translated_errors,
)
from etcdops.recovery.store.store import (
    PREFETCH_BATCH_SIZE,
    DeletionRefused,
    InColdStorage,
    Store,
    sha256,
    verified_chunks,
)
from etcdops.remote.ssh.background import in_background

# bytes: boto3 sends a file in such parts, or in larger ones if there were more than
# 10,000
PART_SIZE = 8 << 20
MAX_BUFFERED_PARTS = 3  # in memory; boto3 would take 10
CONNECT_TIMEOUT = 10  # seconds
READ_TIMEOUT = 60  # seconds without a byte
ATTEMPTS = 3  # for each request, with growing pauses between them
# Objects of these classes must be ordered hours before they can be read.
COLD_STORAGE_CLASSES = ("GLACIER", "DEEP_ARCHIVE")
# Each listing has one of these. boto3 takes the web page of a proxy for an empty one.
LISTING_FIELDS = {"Name", "IsTruncated", "KeyCount", "Contents"}


class S3Store(Store):
    """A bucket, or what is below a prefix in it. Only boto3 reads the credentials.

    Objects get no access rights of their own: they are as private as the bucket. New
    buckets of AWS are private.
    """

    def __init__(self, section: S3Section) -> None:
        """Does not connect.

        ``UsageError`` if boto3 is not installed or its own configuration is wrong.
        """
        super().__init__(f"s3://{section.bucket}/{section.prefix}".rstrip("/"))
        self._bucket = section.bucket
        self._prefix = f"{section.prefix}/" if section.prefix else ""
        self._section = section
        self._client = _client(section)

    def files(self, directory: str = "") -> dict[str, int]:
        prefix = f"{directory}/" if directory else ""
        objects = self._list(prefix)
        if any(map(_is_in_cold_storage, objects.values())):
            # Not every server knows this option, so it is sent only where it matters.
            with suppress(OpsError):
                objects = self._list(prefix, OptionalObjectAttributes=["RestoreStatus"])
        for path, entry in objects.items():
            if _is_in_cold_storage(entry):
                self.archived[path] = self._restore_command(path)
            else:
                self.archived.pop(path, None)
        return {
            path.removeprefix(prefix): entry["Size"] for path, entry in objects.items()
        }

    def read(self, name: str) -> Iterator[bytes]:
        try:
            with translated_errors(f"{self.where}/{name}"):
                body = self._client.get_object(**self._object_params(name))["Body"]
                with body:
                    yield from body.iter_chunks(CHUNK_SIZE)
        except InColdStorage as error:
            # in the message, because a restore that tries other files keeps only that
            command = self._restore_command(name)
            raise InColdStorage(
                f"{error}; to read it in some hours: `{command}`"
            ) from None

    def prefetch(self, files: Mapping[str, int]) -> dict[str, bytes]:
        reads = {
            name: in_background(partial(b"".join, self.read(name))) for name in files
        }
        return {
            name: future.result()
            for name, future in reads.items()
            if not future.exception()
        }

    def put(self, name: str, content: bytes) -> None:
        with self._writing(name, len(content)):  # the server compares the MD5
            self._client.put_object(**self._object_params(name), Body=content)

    def delete(self, name: str) -> None:
        try:
            # Google answers 404 where Amazon says that it is done.
            with suppress(NoSuchObject), translated_errors(self.where):
                self._client.delete_object(**self._object_params(name))
        except (HostError, UsageError):
            raise
        except OpsError as error:
            raise DeletionRefused(
                f"a deletion was refused: {error}",
                hint="allow s3:DeleteObject, or see docs/stores.md#locked-buckets",
            ) from None

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        etag = expected_etag(
            verified_chunks(
                read_chunks(source, PART_SIZE), manifest, lambda name, done, total: None
            )
        )
        document = manifest.dump()
        try:
            with file_errors(source, "read"), source.open("rb") as stream:
                self._upload(
                    manifest.file,
                    stream,
                    etag,
                    manifest.stored_sha256,
                    lambda _: progress(
                        manifest.name, stream.tell(), manifest.stored_size
                    ),
                )
            self._upload(
                manifest.document,
                io.BytesIO(document),
                expected_etag([document]),
                sha256([document]),
            )
        except BaseException:  # also after Ctrl-C, no half backup may stay
            with suppress(OpsError):
                self.remove(manifest)
            raise
        return manifest

    def remove(self, manifest: Manifest) -> None:
        self.delete(manifest.document)
        self.delete(manifest.file)

    def close(self) -> None:
        self._client.close()

    def _upload(
        self,
        name: str,
        stream: BinaryIO,
        etag: str,
        expected: str,
        on_progress: Callable[[int], None] | None = None,
    ) -> None:
        """Upload a file.

        It is read back if its ETag does not prove that the server has the right bytes.
        """
        from boto3.s3.transfer import TransferConfig

        key = self._prefix + name
        config = TransferConfig()
        config.max_in_memory_upload_chunks = MAX_BUFFERED_PARTS
        size = stream.seek(0, io.SEEK_END)
        stream.seek(0)
        with self._writing(name, size):
            self._client.upload_fileobj(
                stream, self._bucket, key, Callback=on_progress, Config=config
            )
        if self._head(name)["ETag"].strip('"') == etag:
            return
        if sha256(self.read(name)) != expected:
            raise OpsError(
                f"{self.where}/{name}: was sent, but other bytes were read back",
                hint="check the disks of that server",
            )

    @contextmanager
    def _writing(self, name: str, size: int) -> Iterator[None]:
        """A refusal does not count if the object is there with this ``size``.

        After a lost answer boto3 sends it again, which a bucket with locks refuses.
        """
        try:
            with translated_errors(self.where):
                yield
        except (HostError, UsageError):
            raise
        except OpsError:
            with suppress(OpsError):
                if self._head(name)["ContentLength"] == size:
                    return
            raise

    def _head(self, name: str) -> Any:
        with translated_errors(self.where):
            return self._client.head_object(**self._object_params(name))

    def _list(self, prefix: str, **options: object) -> dict[str, Any]:
        """What the server says of each object in a folder such as 'log/', by path."""
        objects = {}
        with translated_errors(self.where):
            pages = self._client.get_paginator("list_objects_v2").paginate(
                Bucket=self._bucket,
                Prefix=self._prefix + prefix,
                Delimiter="/",
                **options,
            )
            for page in pages:
                if LISTING_FIELDS.isdisjoint(page):
                    raise not_s3_error(self.where)
                for entry in page.get("Contents", []):
                    objects[entry["Key"].removeprefix(self._prefix)] = entry
        return objects

    def _object_params(self, name: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + name}

    def _restore_command(self, name: str) -> str:
        options = {
            "bucket": self._bucket,
            "key": self._prefix + name,
            "restore-request": "Days=7",
            "region": self._section.region,
            "endpoint-url": self._section.endpoint,
        }
        args = [f"--{option}={value}" for option, value in options.items() if value]
        return f"aws s3api restore-object {shlex.join(args)}"


def _is_in_cold_storage(entry: Mapping[str, Any]) -> bool:
    """An object keeps its class while a restored copy of it can be read."""
    is_restored = "RestoreExpiryDate" in entry.get("RestoreStatus", {})
    return entry.get("StorageClass") in COLD_STORAGE_CLASSES and not is_restored


def expected_etag(parts: Iterable[bytes]) -> str:
    """The ETag that most servers give an object which they got in these parts, unless
    they encrypt it with KMS."""
    digests = [hashlib.md5(part, usedforsecurity=False) for part in parts]
    if len(digests) == 1:
        return digests[0].hexdigest()
    combined = hashlib.md5(
        b"".join(part.digest() for part in digests), usedforsecurity=False
    )
    return f"{combined.hexdigest()}-{len(digests)}"


def _client(section: S3Section) -> Any:
    try:
        from boto3.session import Session
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError
    except ImportError:
        raise missing_extra_error(
            "s3", "backup.s3 needs the Python package boto3, which is not installed"
        ) from None
    config = Config(
        s3={"addressing_style": "path"} if section.endpoint else {},
        connect_timeout=CONNECT_TIMEOUT,
        read_timeout=READ_TIMEOUT,
        max_pool_connections=PREFETCH_BATCH_SIZE,
        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
        # Many servers refuse the checksums that boto3 would send after the data.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    try:
        session = Session()
        # A signature contains a region, even for a server that has none.
        region = (
            section.region
            or session.region_name
            or ("us-east-1" if section.endpoint else None)
        )
        client = session.client(
            "s3",
            endpoint_url=section.endpoint or None,
            region_name=region,
            config=config,
        )
    except (BotoCoreError, *CREDENTIAL_ERRORS) as error:
        if is_aws_login(error):
            raise aws_login_unsupported(f"s3://{section.bucket}") from None
        hint = "see ~/.aws/config and AWS_PROFILE"
        if isinstance(error, OSError):
            hint = (
                "give credential_process in ~/.aws/config the whole path of its program"
            )
        raise UsageError(
            f"s3://{section.bucket}: {one_line(error)}", hint=hint
        ) from None
    # A bucket with Object Lock wants a checksum, and MD5 is the one that all servers
    # know. Only Amazon's directory buckets do not, and get none.
    for request in ("PutObject", "UploadPart"):
        client.meta.events.register(f"before-call.s3.{request}", _add_md5)
    return client


def _add_md5(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    """Give a request the header Content-MD5."""
    if context.get("endpoint_properties", {}).get("backend") == "S3Express":
        return
    body = params["body"]
    start = body.tell()
    digest = hashlib.md5(body.read(), usedforsecurity=False).digest()
    body.seek(start)
    params["headers"]["Content-MD5"] = base64.b64encode(digest).decode()
