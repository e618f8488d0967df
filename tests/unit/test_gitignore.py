"""`git add .` in a new project directory stages no snapshot or secret."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from etcdops import gitignore, paths
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.output_file import backup_copy_path, new_snapshot_path
from etcdops.tasks.init.new_config import write_new
from tests.support.builders.keystore import NOW

PROJECT = {".gitignore", "config.yaml", "inv"}
# The files that a command of the manual writes, or reads a secret from.
SENSITIVE = re.compile(
    r"(?:--(?:to|identity|ca-key|base|snapshot|encryption-config)=|-keyout |\w >)"
    r"(\w[\w-]*\.[a-z][a-z.]*[a-z])\b"
)


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    write_new(tmp_path / "config.yaml", "")
    return tmp_path


def staged(directory: Path) -> set[str]:
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    script = "git init -q && git add . && git ls-files -z"
    names = subprocess.check_output(
        ["sh", "-c", script], cwd=directory, env=environment
    )
    return set(names.decode().split("\0")) - {""}


def create(*names: str) -> None:
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()


def test_files_from_the_manual_are_not_staged(project: Path) -> None:
    pages = [paths.ROOT / "README.md", *paths.ROOT.glob("docs/*.md")]
    names = {name for page in pages for name in SENSITIVE.findall(page.read_text())}
    assert names >= {"snapshot.db", "age.txt", "data.tar.gz", "client-key.pem"}
    create(*names, "etcd-copy/default.etcd/member/snap/db", "copy.db.gz.age")
    assert staged(project) == PROJECT


def test_other_files_are_staged(project: Path) -> None:
    names = {"prod.db.yaml", "tasks.py", "notes.txt", "known_hosts", "company-ca.pem"}
    create(*names)
    assert staged(project) == PROJECT | names


@pytest.mark.parametrize("name", ["copy.snap", "old/[1] *.bin ", "a\nb.x", "copy.db.1"])
def test_snapshot_with_any_name_is_not_staged(project: Path, name: str) -> None:
    create("old/1 notes.bin")
    run = Run(project / "config.yaml")
    run.now = lambda: NOW
    backup_copy_path(run, name).touch()
    backup_copy_path(run, "copies/").touch()
    new_snapshot_path(f"{name}2").touch()
    assert staged(project) == PROJECT | {"old/1 notes.bin"}


def test_name_is_added_once_and_only_if_necessary(project: Path) -> None:
    before = Path(".gitignore").read_text()
    for name in ("copy.db", "../elsewhere.bin", "copy.bin", "copy.bin"):
        gitignore.add(Path(name))
    assert Path(".gitignore").read_text() == f"{before}/copy.bin\n"


def test_existing_file_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / ".gitignore").write_text("mine\n")
    write_new(tmp_path / "config.yaml", "")
    gitignore.add(tmp_path / "copy.bin")
    assert (tmp_path / ".gitignore").read_text() == "mine\n"
