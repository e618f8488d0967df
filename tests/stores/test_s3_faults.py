"""S3 servers with transient errors, object locks or cold storage."""

import json
import shlex
import ssl
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.output.markup import plain
from etcdops.pki.ca import CA, LeafRequest
from etcdops.recovery.store.encrypted import EncryptedStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.store import (
    DeletionRefused,
    InColdStorage,
    Store,
)
from tests.stores.faulty_s3 import (
    DENIED,
    LOCKED,
    PASSING,
    Answer,
    FaultyS3,
    Glacier,
    Request,
    error,
    locks,
    lost_answer,
    only,
)
from tests.support.recordings.snapshots import make, no_progress
from tests.support.services.s3 import KEY, SECRET, S3Server


def open_bucket(faulty: FaultyS3) -> Store:
    """Return an S3 store wrapped in another store, as tasks receive it."""
    return EncryptedStore(S3Store(faulty.section()), None, Path)


@pytest.fixture
def store(faulty: FaultyS3) -> Store:
    return open_bucket(faulty)


@pytest.fixture
def backup(store: Store, tmp_path: Path) -> Manifest:
    return store.add(tmp_path / "source", make(tmp_path / "source", 100), no_progress)


def test_transient_error_is_not_treated_as_damage(
    backup: Manifest, faulty: FaultyS3, tmp_path: Path
) -> None:
    for name, fault in PASSING.items():
        store = open_bucket(faulty)
        faulty.faults = [only("GET .+", fault)]
        with pytest.raises(HostError):
            store.manifests()
        assert store.damaged == [], name
        with pytest.raises(HostError):
            store.fetch(backup, tmp_path / "target", no_progress)
        faulty.faults = [only("GET .+", fault, times=1)]
        assert store.manifests() == [backup], name


def test_failed_listing_is_not_treated_as_an_empty_store(
    store: Store, faulty: FaultyS3
) -> None:
    page = Answer(200, b"<html><body>Please log in</body></html>")
    for fault in (*PASSING.values(), lambda request: page):
        faulty.faults = [fault]
        with pytest.raises(HostError):
            store.files()


def test_forbidden_manifest_is_reported_by_name(
    store: Store, backup: Manifest, faulty: FaultyS3
) -> None:
    faulty.faults = [only("GET .+", DENIED)]
    assert store.manifests() == []
    assert [backup.document in line for line in store.damaged] == [True]


def test_manifests_are_read_concurrently(
    store: Store, s3: S3Server, faulty: FaultyS3, tmp_path: Path
) -> None:
    for revision in range(2 * S3Store.batch_size):
        manifest = make(tmp_path / "source", 10, revision=revision)
        (tmp_path / "source").rename(s3.bucket / manifest.file)
        (s3.bucket / manifest.document).write_bytes(manifest.dump())
    together = threading.Barrier(S3Store.batch_size, timeout=30)

    def wait_for_the_others(request: Request) -> None:
        together.wait()

    faulty.faults = [only("GET .+", wait_for_the_others)]
    assert len(store.manifests()) == 2 * S3Store.batch_size
    assert set(faulty.requests.values()) == {1}


def test_write_to_a_locked_bucket_survives_a_lost_response(
    store: Store, s3: S3Server, faulty: FaultyS3, tmp_path: Path
) -> None:
    faulty.faults = [
        locks(lambda key: (s3.bucket / key).exists()),
        only("PUT .+", lost_answer),
    ]
    backup = store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    assert store.manifests() == [backup]
    store.put("log/a.gz", b"abc")
    with pytest.raises(OpsError, match="is locked"):
        store.put("log/a.gz", b"other")
    faulty.faults = [only("PUT .+", DENIED)]
    with pytest.raises(OpsError, match="AccessDenied"):
        store.put("log/b.gz", b"abc")
    assert store.files("log") == {"a.gz": 3}


def test_delete_distinguishes_missing_refused_and_transient(
    store: Store, faulty: FaultyS3
) -> None:
    faulty.faults = [error(404, "NoSuchKey")]
    store.delete("log/gone.gz")
    for fault in (DENIED, LOCKED):
        faulty.faults = [fault]
        with pytest.raises(DeletionRefused, match="the store refused to delete a file"):
            store.delete("log/a.gz")
    faulty.faults = [PASSING["SlowDown"]]
    with pytest.raises(HostError):
        store.delete("log/a.gz")


def test_cold_storage_is_detected_from_the_listing(
    store: Store, backup: Manifest, faulty: FaultyS3, tmp_path: Path
) -> None:
    store.put("log/a.tar", b"abc")
    glacier = Glacier({backup.file, "log/a.tar"})
    faulty.faults = [glacier]
    assert store.manifests() == [backup]
    assert store.files("log") == {"a.tar": 3}
    assert store.archived.keys() == glacier.keys
    with pytest.raises(InColdStorage, match=backup.file) as caught:
        store.fetch(backup, tmp_path / "target", no_progress)
    assert shlex.split(plain(caught.value.message).partition("hours: ")[2]) == [
        *("aws", "s3api", "restore-object", "--bucket=backups"),
        f"--key={backup.file}",
        "--restore-request=Days=7",
        f"--endpoint-url={faulty.section().endpoint}",
    ]
    glacier.restored.add(backup.file)
    store.manifests()
    assert store.archived.keys() == {"log/a.tar"}


def test_expired_credentials_are_reported(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_CREDENTIAL_EXPIRATION", "2020-01-01T00:00:00Z")
    with pytest.raises(HostError, match=r"the credentials cannot be used: .*expired"):
        S3Store(s3.section()).manifests()


def test_failing_credential_process_is_reported(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "aws"))
    good = {"Version": 1, "AccessKeyId": KEY, "SecretAccessKey": SECRET}
    expired = {**good, "Expiration": "2020-01-01T00:00:00Z"}

    def listed_with(command: str) -> dict[str, int]:
        (tmp_path / "aws").write_text(f"[default]\ncredential_process = {command}\n")
        return S3Store(s3.section()).files()

    for command in ("no-such-one", "false", "echo no", f"echo '{json.dumps(expired)}'"):
        with pytest.raises(OpsError) as caught:
            listed_with(command)
        assert "~/.aws/config" in caught.value.hint
        assert SECRET not in caught.value.message
    assert listed_with(f"echo '{json.dumps(good)}'") == {}


def test_aws_login_profile_is_refused_with_the_export_command(
    s3: S3Server, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "aws"))
    session = "arn:aws:iam::123456789012:user/ada"
    (tmp_path / "aws").write_text(f"[default]\nlogin_session = {session}\n")
    with pytest.raises(OpsError, match="credentials from 'aws login'") as caught:
        S3Store(s3.section()).files()
    assert "aws configure export-credentials" in caught.value.hint

    # The variables that this command exports take precedence over the profile.
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    assert S3Store(s3.section()).files() == {}


@pytest.mark.parametrize("setting", ["AWS_CA_BUNDLE", "ca_bundle"])
def test_changed_ca_bundle_takes_effect_when_the_store_is_reopened(
    faulty: FaultyS3, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, setting: str
) -> None:
    """The archiver reopens the store after each error, in the same process."""
    valid = ("ecdsa-p256", timedelta(days=1), datetime.now(UTC))
    ca = CA.create("New", *valid)
    pair = ca.issue(LeafRequest("server", "s3", ("127.0.0.1",)), *valid)
    (tmp_path / "server.pem").write_bytes(pair.pem)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "server.pem")
    faulty.socket = tls.wrap_socket(faulty.socket, server_side=True)
    endpoint = faulty.section().endpoint.replace("http:", "https:")
    section = faulty.section().model_copy(update={"endpoint": endpoint})
    bundle = tmp_path / "bundle.pem"
    if setting == "AWS_CA_BUNDLE":
        monkeypatch.setenv(setting, str(bundle))
    else:
        monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
        monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
        (tmp_path / "config").write_text(f"[default]\n{setting} = {bundle}\n")
    bundle.write_bytes(CA.create("Old", *valid).certificate_pem)
    with pytest.raises(
        HostError, match="could not establish a trusted TLS connection"
    ) as caught:
        S3Store(section).files()
    assert setting in caught.value.hint
    bundle.write_bytes(ca.certificate_pem)
    assert S3Store(section).files() == {}
