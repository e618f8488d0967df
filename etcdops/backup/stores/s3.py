"""A store in a bucket of Amazon S3, or of another server with the same API."""

from __future__ import annotations

import base64
import hashlib
import io
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO

from etcdops.atomic_file import CHUNK, file_errors, read_chunks
from etcdops.backup.manifest import Manifest
from etcdops.backup.stores.store import Store, checked, sha256
from etcdops.config.settings import S3Section
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.extras import extra_missing
from etcdops.output import Progress

# bytes: boto3 sends a file in such parts, or in larger ones if there were more than
# 10,000
PART = 8 << 20
PARTS_AT_ONCE = 3  # in memory; boto3 would take 10
CONNECT_TIMEOUT = 10  # seconds
READ_TIMEOUT = 60  # seconds without a byte
ATTEMPTS = 3  # for each request, with growing pauses between them

CREDENTIALS = (
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them into"
    " ~/.aws/credentials (AWS_PROFILE)"
)
# For answers that refuse a request: the codes, which differ between servers, the error,
# and what to do
REFUSALS = (
    (
        "NoSuchBucket",
        UsageError,
        "there is no such bucket",
        "create it, or correct backup.s3.bucket in config.yaml",
    ),
    (
        "InvalidAccessKeyId|SignatureDoesNotMatch|XAdminUserNotFound|(Expired|Invalid)Token",
        OpsError,
        "the server refuses the credentials: {code}",
        CREDENTIALS,
    ),
    (
        "AccessDenied|AllAccessDisabled|403|Forbidden",
        OpsError,
        "the credentials do not allow this: {code}",
        "they need ListBucket on the bucket, GetObject, PutObject, DeleteObject and"
        " AbortMultipartUpload in it",
    ),
    (
        "PermanentRedirect|AuthorizationHeaderMalformed|IllegalLocationConstraintException|301",
        UsageError,
        "the bucket is in another region",
        "set backup.s3.region",
    ),
    (
        "NoSuchKey|404",
        OpsError,
        "the object does not exist",
        "inv snapshot.list shows the backups",
    ),
    (
        "BadDigest",
        OpsError,
        "the data was damaged on its way",
        "run the same command again",
    ),
    (
        "RequestTimeTooSkewed",
        OpsError,
        "the clocks of this machine and of the server differ too much",
        "check the clock of this machine",
    ),
)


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
        self._client = _client(section)

    def files(self, folder: str = "") -> dict[str, int]:
        files: dict[str, int] = {}
        prefix = f"{self._prefix}{folder}/" if folder else self._prefix
        with self._translated_errors():
            pages = self._client.get_paginator("list_objects_v2")
            for page in pages.paginate(
                Bucket=self._bucket, Prefix=prefix, Delimiter="/"
            ):
                for entry in page.get("Contents", []):
                    files[entry["Key"].removeprefix(prefix)] = entry["Size"]
        return files

    def read(self, name: str) -> Iterator[bytes]:
        key = self._prefix + name
        with self._translated_errors():
            body = self._client.get_object(Bucket=self._bucket, Key=key)["Body"]
            with body:
                yield from body.iter_chunks(CHUNK)

    def put(self, name: str, content: bytes) -> None:
        key = self._prefix + name
        with self._translated_errors():  # the server compares the MD5 of the request
            self._client.put_object(Bucket=self._bucket, Key=key, Body=content)

    def delete(self, name: str) -> None:
        with self._translated_errors():
            self._client.delete_object(Bucket=self._bucket, Key=self._prefix + name)

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        etag = expected_etag(
            checked(read_chunks(source, PART), manifest, lambda name, done, total: None)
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
        except BaseException:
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
        advance: Callable[[int], None] | None = None,
    ) -> None:
        """Upload a file.

        It is read back if its ETag does not prove that the server has the right bytes.
        """
        from boto3.s3.transfer import TransferConfig

        key = self._prefix + name
        config = TransferConfig()
        config.max_in_memory_upload_chunks = PARTS_AT_ONCE
        with self._translated_errors():
            self._client.upload_fileobj(
                stream, self._bucket, key, Callback=advance, Config=config
            )
            head = self._client.head_object(Bucket=self._bucket, Key=key)
        if head["ETag"].strip('"') == etag:
            return
        if sha256(self.read(name)) != expected:
            raise OpsError(
                f"{self.where}/{name}: was sent, but other bytes were read back",
                hint="check the disks of that server",
            )

    @contextmanager
    def _translated_errors(self) -> Iterator[None]:
        from botocore.exceptions import BotoCoreError, ClientError

        try:
            yield
        except ClientError as error:
            raise self._refusal(error.response.get("Error", {})) from None
        except BotoCoreError as error:
            raise self._failure(error) from None

    def _refusal(self, answer: dict[str, Any]) -> OpsError:
        """The error for an answer that refuses the request."""
        code = str(answer.get("Code", ""))
        for codes, kind, what, hint in REFUSALS:
            if re.fullmatch(codes, code):
                return kind(f"{self.where}: {what.format(code=code)}", hint=hint)
        text = _one_line(answer.get("Message", ""))
        return OpsError(
            f"{self.where}: the server says {code}: {text}", hint="see the server's log"
        )

    def _failure(self, error: Exception) -> OpsError:
        """The error for a request that was not sent, or not answered."""
        from botocore import exceptions as of

        text = _one_line(error)
        if isinstance(error, of.NoCredentialsError | of.PartialCredentialsError):
            return UsageError(
                f"{self.where}: there are no credentials: {text}", hint=CREDENTIALS
            )
        if isinstance(error, of.SSLError):
            return HostError(
                f"{self.where}: no trusted TLS connection: {text}",
                hint="set AWS_CA_BUNDLE to a file with the server's CA",
            )
        if isinstance(
            error, of.ConnectionError | of.HTTPClientError | of.IncompleteReadError
        ):
            return HostError(
                f"{self.where}: {text}",
                hint="check that the server runs, and backup.s3.endpoint",
            )
        return UsageError(
            f"{self.where}: {text}",
            hint="see backup.s3 in config.yaml, and ~/.aws/config",
        )


def expected_etag(parts: Iterable[bytes]) -> str:
    """The ETag that most servers give an object which they got in these parts, unless
    they encrypt it with KMS."""
    sums = [hashlib.md5(part, usedforsecurity=False) for part in parts]
    if len(sums) == 1:
        return sums[0].hexdigest()
    whole = hashlib.md5(b"".join(part.digest() for part in sums), usedforsecurity=False)
    return f"{whole.hexdigest()}-{len(sums)}"


def _client(section: S3Section) -> Any:
    try:
        from boto3.session import Session
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError
    except ImportError:
        raise extra_missing(
            "s3", "backup.s3 needs the Python package boto3, which is not installed"
        ) from None
    config = Config(
        s3={"addressing_style": "path"} if section.endpoint else {},
        connect_timeout=CONNECT_TIMEOUT,
        read_timeout=READ_TIMEOUT,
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
    except (BotoCoreError, ValueError) as error:
        hint = "see ~/.aws/config and AWS_PROFILE"
        raise UsageError(
            f"s3://{section.bucket}: {_one_line(error)}", hint=hint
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


def _one_line(text: object) -> str:
    return " ".join(str(text).split())
