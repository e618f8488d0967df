"""Which local files are stored, and when a directory's origin counts."""

from pathlib import Path

import pytest

from etcdops.config.load import parse_config
from etcdops.errors import OpsError
from etcdops.recovery.project_dir import directory as module
from etcdops.recovery.project_dir.directory import Origin, ProjectDir, read_files
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from tests.support.builders.project_dirs import (
    FACTS,
    FILES,
    ORIGIN,
    cases,
    config_text,
    directory,
    origin_at,
    write_files,
)

NO_CAS = PkiMetadata()


@pytest.mark.parametrize(
    ("tls", "include", "facts", "is_missing", "is_included"),
    [
        (True, True, FACTS, False, True),
        (True, False, FACTS, False, False),
        (True, True, NO_CAS, True, False),
        (False, True, NO_CAS, False, True),
        (False, False, NO_CAS, True, False),
    ],
)
def test_directory_without_its_cas_is_not_stored(
    tls, include, facts, is_missing, is_included
) -> None:
    text = config_text(include=include)
    text = text if tls else text.replace(b"test,", b"test, tls: false,")
    project = directory({"config.yaml": text}, facts=facts)
    assert (project.is_missing_pki, project.is_included) == (is_missing, is_included)


@cases(
    "origin, facts, counts",
    {
        "own": (ORIGIN, FACTS, True),
        "CAs are missing": (ORIGIN, NO_CAS, False),
        "renamed": (origin_at(1, path=ORIGIN.path.replace("test", "eu")), FACTS, False),
        "empty": (Origin(), FACTS, False),
    },
)
def test_origin_counts_only_with_its_cas_and_cluster(tmp_path, origin, facts, counts):
    project = ProjectDir(directory(root=tmp_path).config)
    vars(project)["facts"] = facts
    origin.write(project.pki)
    assert project.origin == (origin if counts else Origin())


def test_secrets_and_local_files_are_not_stored(tmp_path: Path) -> None:
    text = config_text("  dir: pki/store\nssh: {key: pki/ssh}")
    text = text.replace(b"age: {", b"age: {identity: pki/age, ")
    stored = FILES | {"config.yaml": text, "pki/a/b": b"", "pki/id.pub": b""}
    local = ["stored.json", "ssh", "age", "store/a", "id", ".a", ".git/a"]
    write_files(tmp_path, stored | {f"pki/{name}": b"" for name in local})
    write_files(tmp_path, {"pki/notes": b"AGE-SECRET-KEY-1", "disk/key": b"linked"})
    (tmp_path / "pki/link").symlink_to("../disk")
    (tmp_path / "pki/link-to-ssh").symlink_to("ssh")
    config = parse_config(text.decode(), tmp_path / "config.yaml")
    assert read_files(config) == stored | {"pki/link/key": b"linked"}


def test_directory_that_does_not_exist_has_no_files() -> None:
    assert read_files(directory().config) == {}


def test_dangling_link_is_an_error_and_not_a_deletion(tmp_path: Path) -> None:
    write_files(tmp_path, FILES)
    (tmp_path / "pki/link").symlink_to("unmounted")
    with pytest.raises(OpsError):
        read_files(directory(root=tmp_path).config)


def test_unreadable_subdirectory_is_an_error_and_not_a_deletion(tmp_path, monkeypatch):
    def deny(path):
        raise PermissionError(13, "denied")

    write_files(tmp_path, FILES)
    with monkeypatch.context() as patch, pytest.raises(OpsError):
        patch.setattr("os.scandir", deny)
        read_files(directory(root=tmp_path).config)


def test_files_must_fit_into_half_a_record(tmp_path: Path, monkeypatch) -> None:
    write_files(tmp_path, FILES)  # 5 bytes in pki/
    config = directory(root=tmp_path).config
    monkeypatch.setattr(module, "MAX_SIZE", 10)
    assert read_files(config) == FILES
    monkeypatch.setattr(module, "MAX_SIZE", 9)
    with pytest.raises(OpsError, match="too large"):
        read_files(config)


def test_files_are_read_without_age_settings(tmp_path: Path) -> None:
    files = FILES | {"config.yaml": config_text().partition(b"backup:")[0]}
    write_files(tmp_path, files)
    assert read_files(directory(files, root=tmp_path).config) == files
