"""Backups on an S3 server: errors, and servers that differ from Amazon's."""

import hashlib
import io
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from botocore.exceptions import ClientError

from etcdops.config.settings import S3Section
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.extras import MissingExtra
from etcdops.output.markup import plain
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.s3_errors import error_from_response
from etcdops.recovery.store.store import NoAccess
from tests.stores.faulty_s3 import faulty_s3
from tests.stores.without_checksums import (
    BACKBLAZE,
    CLOUDFLARE,
    Refusal,
    only_md5,
)
from tests.support.ports import free_port
from tests.support.recordings.snapshots import make, no_progress
from tests.support.services.s3 import KEY, SECRET

if TYPE_CHECKING:
    from tests.support.services.s3 import S3Server


def refused(work: Callable[[], object], kind: type[OpsError]) -> OpsError:
    with pytest.raises(OpsError) as caught:
        work()
    assert type(caught.value) is kind
    assert "\n" not in str(caught.value)
    assert caught.value.hint
    assert SECRET not in f"{caught.value} {caught.value.hint}"
    return caught.value


@pytest.mark.parametrize(
    ("environment", "kind", "words"),
    [
        (
            {"AWS_ACCESS_KEY_ID": "somebody"},
            NoAccess,
            "rejected the credentials: InvalidAccessKeyId",
        ),
        (
            {"AWS_SECRET_ACCESS_KEY": "a guess"},
            NoAccess,
            "rejected the credentials: SignatureDoesNotMatch",
        ),
        ({"AWS_ACCESS_KEY_ID": ""}, UsageError, "no credentials were found"),
        ({"AWS_SECRET_ACCESS_KEY": ""}, UsageError, "Partial credentials found in env"),
        ({"AWS_PROFILE": "nobody's"}, UsageError, "nobody's"),
    ],
)
def test_invalid_credentials_are_reported(
    s3: S3Server,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    environment: dict[str, str],
    kind: Any,
    words: str,
) -> None:
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    if "AWS_PROFILE" in environment:
        monkeypatch.delenv("AWS_ACCESS_KEY_ID")
        monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    manifest = make(tmp_path / "source", 100)
    assert words in refused(lambda: S3Store(s3.section()).manifests(), kind).message
    assert (
        words
        in refused(
            lambda: S3Store(s3.section()).add(
                tmp_path / "source", manifest, no_progress
            ),
            kind,
        ).message
    )


def test_missing_bucket_is_a_usage_error(s3: S3Server, tmp_path: Path) -> None:
    store = S3Store(s3.section(bucket="elsewhere"))
    assert (
        refused(store.manifests, UsageError).message
        == "s3://elsewhere: there is no such bucket"
    )
    manifest = make(tmp_path / "source", 100)
    refused(lambda: store.add(tmp_path / "source", manifest, no_progress), UsageError)


def test_unreachable_server_hint_names_the_endpoint_setting(credentials: None) -> None:
    store = S3Store(
        S3Section(bucket="backups", endpoint=f"http://127.0.0.1:{free_port()}")
    )
    assert "backup.s3.endpoint" in refused(store.manifests, HostError).hint


def test_https_to_a_plain_http_server_is_reported(s3: S3Server) -> None:
    store = S3Store(
        S3Section(bucket="backups", endpoint=f"https://127.0.0.1:{s3.port}")
    )
    assert (
        "could not establish a trusted TLS connection"
        in refused(store.manifests, HostError).message
    )


def kernel_holds() -> int:
    """Return how many bytes the kernel may still deliver after a sender has died."""
    limits = (Path("/proc/sys/net/ipv4") / name for name in ("tcp_rmem", "tcp_wmem"))
    return sum(int(limit.read_text().split()[-1]) for limit in limits)


@pytest.mark.linux
@pytest.mark.exhaustive
def test_server_crash_during_a_transfer_leaves_no_partial_file(
    s3: S3Server, tmp_path: Path
) -> None:
    store = S3Store(s3.section())
    manifest = make(tmp_path / "source", 30_000_000 + kernel_holds())

    def kill(name: str, done: int, total: int) -> None:
        if done > 10_000_000:
            s3.kill()

    refused(lambda: store.add(tmp_path / "source", manifest, kill), HostError)
    s3.start()
    assert store.manifests() == store.damaged == []
    store.add(tmp_path / "source", manifest, no_progress)
    (listed,) = store.manifests()
    refused(lambda: store.fetch(listed, tmp_path / "target", kill), HostError)
    assert not (tmp_path / "target").exists()


def test_a_failed_upload_leaves_no_parts(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = S3Store(s3.section())
    upload = store._client.upload_part

    def upload_part(PartNumber: int, **arguments: Any) -> Any:
        if PartNumber == 3:
            raise ClientError({"Error": {"Code": "SlowDown"}}, "UploadPart")
        return upload(PartNumber=PartNumber, **arguments)

    monkeypatch.setattr(store._client, "upload_part", upload_part)
    manifest = make(tmp_path / "source", 20_000_000)
    assert (
        "SlowDown"
        in refused(
            lambda: store.add(tmp_path / "source", manifest, no_progress), HostError
        ).message
    )
    assert "Uploads" not in store._client.list_multipart_uploads(Bucket="backups")


def test_corrupted_upload_is_detected(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = S3Store(s3.section())
    sent = store._client.upload_fileobj

    def tamper(stream: Any, *arguments: Any, **options: Any) -> Any:
        return sent(io.BytesIO(b"x" + stream.read()[1:]), *arguments, **options)

    monkeypatch.setattr(store._client, "upload_fileobj", tamper)
    manifest = make(tmp_path / "source")
    error = refused(
        lambda: store.add(tmp_path / "source", manifest, no_progress), OpsError
    )
    assert "the data read back differs" in error.message
    assert store.manifests() == store.damaged == []


@pytest.mark.parametrize("known", [True, False], ids=["Amazon ETag", "other ETag"])
@pytest.mark.exhaustive
def test_a_snapshot_with_the_expected_etag_is_not_read_back(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, known: bool
) -> None:
    store = S3Store(s3.section())
    manifest = make(tmp_path / "source", 20_000_000)
    data = (tmp_path / "source").read_bytes()
    sums = b"".join(
        hashlib.md5(data[start : start + (8 << 20)]).digest()
        for start in range(0, len(data), 8 << 20)
    )
    head, read = store._client.head_object, store.read
    reads = []

    def head_object(Key: str, **arguments: Any) -> Any:
        etag = f'"{hashlib.md5(sums).hexdigest()}-3"' if known else '"0"'
        return {"ETag": etag} if Key == manifest.file else head(Key=Key, **arguments)

    monkeypatch.setattr(store._client, "head_object", head_object)
    monkeypatch.setattr(store, "read", lambda name: reads.append(name) or read(name))
    store.add(tmp_path / "source", manifest, no_progress)
    assert reads == ([] if known else [manifest.file])


@pytest.mark.parametrize(
    "answer", [BACKBLAZE, CLOUDFLARE], ids=["Backblaze B2", "Cloudflare R2"]
)
@pytest.mark.exhaustive
def test_server_that_accepts_only_md5_checksums_is_supported(
    s3: S3Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: Refusal
) -> None:
    manifest = make(tmp_path / "source", 20_000_000)
    with faulty_s3(s3.port) as server:
        server.faults = [only_md5(answer)]
        store = S3Store(server.section())
        store.add(tmp_path / "source", manifest, no_progress)
        assert store.manifests() == [manifest]
        store.fetch(manifest, tmp_path / "target", no_progress)
        assert (tmp_path / "target").read_bytes() == (tmp_path / "source").read_bytes()
        store.remove(manifest)
        monkeypatch.setattr(store, "read", lambda name: iter([b"other bytes"]))
        error = refused(
            lambda: store.add(tmp_path / "source", manifest, no_progress), OpsError
        )
        assert "the data read back differs" in error.message
        store.close()
    assert S3Store(s3.section()).files() == {}


def test_listing_spans_multiple_pages(s3: S3Server, tmp_path: Path) -> None:
    store = S3Store(s3.section())
    for number in range(1200):
        (s3.bucket / f"a-stranger-{number}").touch()
    manifest = make(tmp_path / "source", 100)
    store.add(tmp_path / "source", manifest, no_progress)
    assert store.manifests() == [manifest]


def test_only_objects_directly_below_the_prefix_count(
    s3: S3Server, tmp_path: Path
) -> None:
    manifest = make(tmp_path / "source", 100)
    for prefix in ("etcd", "etcd/prod", "etcd2"):
        S3Store(s3.section(prefix=prefix)).add(
            tmp_path / "source", manifest, no_progress
        )
    store = S3Store(s3.section(prefix="etcd"))
    assert store.where == "s3://backups/etcd"
    store.remove(*store.manifests())
    assert store.manifests() == S3Store(s3.section()).manifests() == []
    assert S3Store(s3.section(prefix="etcd2")).manifests() == [manifest]
    assert S3Store(s3.section(prefix="etcd/prod")).manifests() == [manifest]


def test_missing_boto3_names_the_command_that_installs_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(sys.modules, "boto3.session", None)
    error = refused(lambda: S3Store(S3Section(bucket="backups")), MissingExtra)
    assert (
        error.message
        == "backup.s3 needs the Python package boto3, which is not installed"
    )
    command = plain(error.hint).removeprefix("run: ")
    lock = Path(command.split()[-1])
    assert "--no-deps --require-hashes" in command
    assert "\nboto3==" in lock.read_text()


def test_amazon_url_is_derived_from_bucket_and_region(credentials: None) -> None:
    store = S3Store(S3Section(bucket="backups", region="eu-central-1"))
    url = store._client.generate_presigned_url(
        "get_object", Params={"Bucket": "backups", "Key": "x"}
    )
    assert url.startswith("https://backups.s3.")
    assert "eu-central-1" in url
    assert KEY in url


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("RequestTimeTooSkewed", "check the clock of the control machine"),
        ("BadDigest", "run the same command again"),
        ("404", "to list the backups: `inv snapshot.list`"),
    ],
)
def test_known_error_codes_have_specific_hints(code: str, hint: str) -> None:
    assert error_from_response("s3://backups", {"Error": {"Code": code}}).hint == hint


def test_boto3_prints_nothing(s3: S3Server) -> None:
    """Use a separate process, so that all of stdout and stderr can be checked."""
    code = f"""
from etcdops.config.settings import S3Section
from etcdops.recovery.store.s3 import S3Store
print(S3Store(S3Section(bucket='backups', endpoint='http://127.0.0.1:{s3.port}')).manifests())
"""
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60
    )
    assert (done.stdout, done.stderr) == ("[]\n", "")
