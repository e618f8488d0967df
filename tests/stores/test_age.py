"""Encrypted stores: which keys can read a backup, and the errors if none can."""

import resource
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pyrage
import pytest

from etcdops.config.load import ConfigError, parse_config
from etcdops.config.settings import AgeSection
from etcdops.errors import OpsError, UsageError
from etcdops.extras import MissingExtra
from etcdops.recovery.store.age_keys import AgeKeys, NoMatchingKey
from etcdops.recovery.store.encrypted import EncryptedStore
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.local import LocalStore
from tests.support.builders.age_keys import age
from tests.support.recordings.snapshots import make, no_progress


def refused(work: Callable[[], object], kind: type[OpsError] = UsageError) -> OpsError:
    with pytest.raises(OpsError) as caught:
        work()
    assert type(caught.value) is kind
    assert "\n" not in str(caught.value)
    assert caught.value.hint
    assert "AGE-SECRET-KEY-1Q" not in str(caught.value)
    return caught.value


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "backups"


@pytest.fixture
def keys(tmp_path: Path) -> AgeSection:
    return age(tmp_path)


@pytest.fixture
def store(directory: Path, keys: AgeSection) -> EncryptedStore:
    return EncryptedStore(LocalStore(directory), keys, Path)


def test_stored_file_is_encrypted_and_age_can_read_it(
    store: EncryptedStore, keys: AgeSection, directory: Path, tmp_path: Path
) -> None:
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    (listed,) = store.manifests()
    data = (directory / f"{manifest.name}.db.age").read_bytes()
    assert data.startswith(b"age-encryption.org/v1\n")
    plain = (tmp_path / "source").read_bytes()
    assert plain[1000:1100] not in data
    identity = pyrage.x25519.Identity.from_str(
        Path(keys.identity).read_text().splitlines()[-1]
    )
    assert pyrage.decrypt(data, [identity]) == plain
    assert (listed.encrypted, listed.size, listed.sha256) == (
        True,
        manifest.size,
        manifest.sha256,
    )


def test_without_an_identity_only_fetch_fails(
    store: EncryptedStore, keys: AgeSection, directory: Path, tmp_path: Path
) -> None:
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    for section in (AgeSection(recipients=keys.recipients), None):
        blind = EncryptedStore(LocalStore(directory), section, Path)
        (listed,) = blind.manifests()
        error = refused(lambda: blind.fetch(listed, tmp_path / "target", no_progress))  # noqa: B023
        assert "is encrypted" in error.message
        assert "backup.age.identity" in error.hint
    assert not (tmp_path / "target").exists()
    blind.remove(listed)
    assert [path.name for path in directory.iterdir()] == [".gitignore"]


def test_unencrypted_backups_stay_readable(
    store: EncryptedStore, directory: Path, tmp_path: Path
) -> None:
    manifest = make(tmp_path / "source")
    EncryptedStore(LocalStore(directory), None, Path).add(
        tmp_path / "source", manifest, no_progress
    )
    assert store.manifests() == [manifest]
    store.fetch(manifest, tmp_path / "target", no_progress)
    assert (tmp_path / "target").read_bytes() == (tmp_path / "source").read_bytes()


def test_each_recipient_can_decrypt_a_backup(directory: Path, tmp_path: Path) -> None:
    sections = []
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        sections.append(age(tmp_path / name))
    both = AgeSection(recipients=[*sections[0].recipients, *sections[1].recipients])
    EncryptedStore(LocalStore(directory), both, Path).add(
        tmp_path / "source", make(tmp_path / "source"), no_progress
    )
    for number, section in enumerate(sections):
        store = EncryptedStore(LocalStore(directory), section, Path)
        store.fetch(store.manifests()[0], tmp_path / f"target{number}", no_progress)
        assert (tmp_path / f"target{number}").read_bytes() == (
            tmp_path / "source"
        ).read_bytes()


def test_post_quantum_key_next_to_the_right_key_is_ignored(
    store: EncryptedStore, keys: AgeSection, tmp_path: Path
) -> None:
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    path = Path(keys.identity)
    path.write_text(f"AGE-SECRET-KEY-PQ-1ABC\n{path.read_text()}")
    store.fetch(store.manifests()[0], tmp_path / "target", no_progress)
    assert (tmp_path / "target").read_bytes() == (tmp_path / "source").read_bytes()


def test_unrelated_key_cannot_decrypt_a_backup(
    store: EncryptedStore, directory: Path, tmp_path: Path
) -> None:
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    (tmp_path / "other").mkdir()
    stranger = EncryptedStore(LocalStore(directory), age(tmp_path / "other"), Path)
    error = refused(
        lambda: stranger.fetch(
            stranger.manifests()[0], tmp_path / "target", no_progress
        ),
        NoMatchingKey,
    )
    assert "No matching keys found" in error.message
    assert [path.name for path in tmp_path.iterdir() if "target" in path.name] == []


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (None, "No such file or directory"),
        ("", "contains no age secret key"),
        ("# only a comment\n", "contains no age secret key"),
        (
            "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p\n",
            "contains no age secret key",
        ),
        ("age-encryption.org/v1\n-> scrypt\n", "protected by a passphrase"),
        ("-----BEGIN AGE ENCRYPTED FILE-----\n", "protected by a passphrase"),
        ("\udcff", "contains no age secret key"),
        ("# a key\nAGE-SECRET-KEY-1ABC\n", "line 2 is not a valid age secret key"),
        ("# old\n# AGE-SECRET-KEY-1QQQ\n", "key in line 2 is commented out"),
        ("AGE-SECRET-KEY-PQ-1ABC\n", "line 1 is a post-quantum age key"),
    ],
)
def test_invalid_identity_file_is_reported(
    store: EncryptedStore,
    keys: AgeSection,
    tmp_path: Path,
    content: str | None,
    words: str,
) -> None:
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    path = Path(keys.identity)
    path.unlink()
    if content is not None:
        path.write_bytes(content.encode(errors="surrogateescape"))
    error = refused(
        lambda: store.fetch(store.manifests()[0], tmp_path / "target", no_progress)
    )
    assert words in error.message
    assert str(path) in error.message


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text.encode("utf-16"),  # age-keygen > FILE in PowerShell
        lambda text: "# Schlüssel\n".encode("latin-1") + text.encode(),
        lambda text: b"Public key: age1xyz\n" + text.encode(),
        lambda text: text.strip().encode() + b"  # prod",
        lambda text: f"\u200b {text}".encode(),
    ],
)
def test_identity_file_may_have_other_encodings_and_extra_text(
    store: EncryptedStore,
    keys: AgeSection,
    tmp_path: Path,
    change: Callable[[str], bytes],
) -> None:
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    path = Path(keys.identity)
    path.write_bytes(change(path.read_text().splitlines()[-1] + "\n"))
    store.fetch(store.manifests()[0], tmp_path / "target", no_progress)


@pytest.mark.parametrize("separator", [" ", "", "\t", "\\n"])
def test_identity_file_may_be_joined_into_one_line(
    keys: AgeSection, separator: str
) -> None:
    path = Path(keys.identity)
    joined = path.read_text().replace("\n", separator)
    path.write_text(joined)
    assert AgeKeys(keys, Path).identity_public_keys == {*keys.recipients}

    other = pyrage.x25519.Identity.generate()
    path.write_text(f"{joined}\n{other}\n")  # the first key is now a comment
    assert AgeKeys(keys, Path).identity_public_keys == {str(other.to_public())}


def test_a_full_disk_is_reported(store: EncryptedStore, tmp_path: Path) -> None:
    manifest = make(tmp_path / "source")
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (manifest.size // 2, before[1]))
    try:
        error = refused(
            lambda: store.add(tmp_path / "source", manifest, no_progress), OpsError
        )
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert "cannot be written: File too large" in error.message
    assert {path.name for path in tmp_path.iterdir()} <= {
        "source",
        "identity.txt",
        "backups",
    }


MISTYPED = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8q"


def test_config_refuses_a_mistyped_recipient(tmp_path: Path) -> None:
    text = f"""\
cluster: {{name: a, version: 3.6.14}}
members: [{{name: a, address: 192.0.2.1}}]
backup:
  age:
    recipients:
      - {MISTYPED}
"""
    mistake = r":6: backup\.age\.recipients\[0\]: this age public key has a typo"
    with pytest.raises(ConfigError, match=mistake):
        parse_config(text, tmp_path / "config.yaml")


def test_missing_pyrage_names_the_command_that_installs_it(
    keys: AgeSection, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "pyrage", None)
    error = refused(
        lambda: EncryptedStore(LocalStore(directory), keys, Path), MissingExtra
    )
    assert (
        error.message
        == "backup.age needs the Python package pyrage, which is not installed"
    )
    assert "--require-hashes" in error.hint
    EncryptedStore(LocalStore(directory), None, Path)


def test_open_store_follows_config_yaml(tmp_path: Path, keys: AgeSection) -> None:
    def opened(backup: str) -> Iterator[object]:
        text = (
            "cluster: {name: a, version: 3.6.14}\nmembers: [{name: a, address:"
            " 192.0.2.1}]\n"
        )
        with open_store(
            parse_config(f"{text}backup: {{{backup}}}\n", tmp_path / "config.yaml")
        ) as store:
            yield store.where

    assert [*opened("dir: here")] == [str(tmp_path / "here")]
    assert [
        *opened('s3: {bucket: abc, prefix: d/e, endpoint: "http://127.0.0.1:1"}')
    ] == ["s3://abc/d/e"]
    assert [*opened("sftp: {host: h, path: /srv/e}")] == ["sftp://h/srv/e"]
    assert [*opened(f"age: {{recipients: [{keys.recipients[0]}]}}")] == [
        str(tmp_path / "backups")
    ]
