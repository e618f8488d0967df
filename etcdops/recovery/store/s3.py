"""A store in a bucket on Amazon S3 or an S3-compatible server."""

import base64
import hashlib
import io
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache, partial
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
    DeletionRefused,
    InColdStorage,
    Store,
    sha256,
    verified_chunks,
)
from etcdops.remote.ssh.background import in_background
from etcdops.tolerated import tolerate

# boto3's part size for multipart uploads, in bytes. It uses larger parts if there would
# be more than 10,000.
PART_SIZE = 8 << 20
MAX_BUFFERED_PARTS = 3  # boto3's default is 10
CONNECT_TIMEOUT = 10  # seconds
READ_TIMEOUT = 60  # seconds without receiving data
ATTEMPTS = 3  # per request, with exponential backoff
# Objects in these storage classes must be restored, which takes hours, before they can
# be read.
COLD_STORAGE_CLASSES = ("GLACIER", "DEEP_ARCHIVE")
# A valid listing has at least one of these fields. Without this check, boto3 would
# treat a proxy's web page as an empty listing.
LISTING_FIELDS = {"Name", "IsTruncated", "KeyCount", "Contents"}


class S3Store(Store):
    """A store in an S3 bucket, optionally under a prefix.

    Credentials are handled entirely by boto3. Objects are written without ACLs, so they
    are as private as the bucket. New AWS buckets are private by default.
    """

    batch_size = 32  # each request needs its own connection and thread

    def __init__(self, section: S3Section) -> None:
        """Create the client without connecting.

        Raise ``UsageError`` if boto3 is not installed or its configuration is invalid.
        """
        super().__init__(f"s3://{section.bucket}/{section.prefix}".rstrip("/"))
        self._bucket = section.bucket
        self._prefix = f"{section.prefix}/" if section.prefix else ""
        self._section = section
        self._client = _client(section)
        self._client.meta.events.register("after-call.s3", self.activity.record)

    def files(self, directory: str = "") -> dict[str, int]:
        prefix = f"{directory}/" if directory else ""
        objects = self._list(prefix)
        if any(map(_is_in_cold_storage, objects.values())):
            # Not every server supports this option, so send it only when needed, and
            # keep the first listing if it is rejected.
            with tolerate(OpsError):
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
                    for chunk in body.iter_chunks(CHUNK_SIZE):
                        self.activity.record()
                        yield chunk
        except InColdStorage as error:
            # Put the command in the message, because a restore that falls back to other
            # files discards the hint.
            command = self._restore_command(name)
            raise InColdStorage(
                f"{error}; to make it readable, which takes hours: `{command}`"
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
        with self._writing(name, len(content)):  # the server verifies the MD5
            self._client.put_object(**self._object_params(name), Body=content)

    def try_delete(self, names: Sequence[str]) -> dict[str, OpsError]:
        # DeleteObjects would need only one request, but not every server supports it.
        deletions = {name: in_background(partial(self._delete, name)) for name in names}
        errors = {}
        for name, future in deletions.items():
            try:
                future.result()
            except OpsError as error:
                errors[name] = error
        return errors

    def _delete(self, name: str) -> None:
        try:
            # For a missing object, Google Cloud Storage returns 404, whereas Amazon
            # reports success.
            with tolerate(NoSuchObject), translated_errors(self.where):
                self._client.delete_object(**self._object_params(name))
        except HostError, UsageError:
            raise
        except OpsError as error:
            raise DeletionRefused(
                f"the store refused to delete a file: {error}",
                hint="allow s3:DeleteObject, or see docs/stores.md#use-a-locked-bucket",
            ) from None

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        etag = expected_etag(
            verified_chunks(
                read_chunks(source, PART_SIZE), manifest, lambda name, done, total: None
            )
        )
        document = manifest.dump()
        files = self.files()
        self._require_new(manifest, files)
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
        except BaseException:  # leave no partial backup, even after Ctrl-C
            with tolerate(OpsError):  # report the original error
                if manifest.document not in files:
                    # Another run may have stored the same backup in the meantime.
                    self._require_new(manifest, self.files())
                    self.remove(manifest)
            raise
        return manifest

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
        """Upload a file, and verify that the server received it intact.

        If the server's ETag differs from ``etag``, read the object back and compare its
        SHA-256 with ``expected``.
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
                f"{self.where}/{name}: the data read back differs from what was"
                " uploaded",
                hint="check the server's disks",
            )

    @contextmanager
    def _writing(self, name: str, size: int) -> Iterator[None]:
        """Ignore a rejected write if the object already exists with the given size.

        If a response is lost, boto3 repeats the request, and a locked bucket rejects
        the repetition.
        """
        try:
            with translated_errors(self.where):
                yield
        except HostError, UsageError:
            raise
        except OpsError:
            with tolerate(OpsError):  # report the original error
                if self._head(name)["ContentLength"] == size:
                    return
            raise

    def _head(self, name: str) -> Any:
        with translated_errors(self.where):
            return self._client.head_object(**self._object_params(name))

    def _list(self, prefix: str, **options: object) -> dict[str, Any]:
        """Return the metadata of each object directly under ``prefix``, by path."""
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
        """Return the AWS CLI command that restores an object from cold storage."""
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
    """Return whether an object must be restored before it can be read.

    A restored object keeps its storage class, so check the restore status too.
    """
    is_restored = "RestoreExpiryDate" in entry.get("RestoreStatus", {})
    return entry.get("StorageClass") in COLD_STORAGE_CLASSES and not is_restored


def expected_etag(parts: Iterable[bytes]) -> str:
    """Return the ETag that most servers assign to an object uploaded in ``parts``.

    The ETag is different if the server encrypts the object with KMS.
    """
    digests = [hashlib.md5(part, usedforsecurity=False) for part in parts]
    if len(digests) == 1:
        return digests[0].hexdigest()
    combined = hashlib.md5(
        b"".join(part.digest() for part in digests), usedforsecurity=False
    )
    return f"{combined.hexdigest()}-{len(digests)}"


@cache
def _shared_loader() -> Any:
    """Return botocore's loader of API descriptions, for use by all sessions.

    Each client gets a new session, so that it rereads the credentials. Loading about
    15 MB of descriptions each time would make the WAL archiver's heap grow.
    """
    from botocore.session import get_session

    return get_session().get_component("data_loader")


def _client(section: S3Section) -> Any:
    try:
        from boto3.session import Session
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError
        from botocore.session import get_session
    except ImportError:
        raise missing_extra_error(
            "s3", "backup.s3 needs the Python package boto3, which is not installed"
        ) from None
    config = Config(
        connect_timeout=CONNECT_TIMEOUT,
        read_timeout=READ_TIMEOUT,
        max_pool_connections=S3Store.batch_size,
        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
        # Many servers refuse the checksums that boto3 would send after the data.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    try:
        core = get_session()
        core.register_component("data_loader", _shared_loader())
        session = Session(botocore_session=core)
        # Request signatures include a region, even if the server has no regions.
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
                "use an absolute path for the credential_process command in"
                " ~/.aws/config"
            )
        raise UsageError(
            f"s3://{section.bucket}: {one_line(error)}", hint=hint
        ) from None
    # A bucket with Object Lock requires a checksum, and MD5 is the most widely
    # supported. The exception is Amazon's directory buckets, which get no checksum.
    for request in ("PutObject", "UploadPart"):
        client.meta.events.register(f"before-call.s3.{request}", _add_md5)
    return client


def _add_md5(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    """Add the Content-MD5 header to a request."""
    if context.get("endpoint_properties", {}).get("backend") == "S3Express":
        return
    body = params["body"]
    start = body.tell()
    digest = hashlib.md5(body.read(), usedforsecurity=False).digest()
    body.seek(start)
    params["headers"]["Content-MD5"] = base64.b64encode(digest).decode()
