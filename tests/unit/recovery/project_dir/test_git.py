"""Reading the history of config.yaml from Git."""

from pathlib import Path

import pytest

from etcdops.recovery.project_dir import git
from tests.support.fakes import control_machines


def test_hook_of_a_linked_worktree_finds_the_commits(tmp_path: Path, monkeypatch):
    (tmp_path / "main/prod").mkdir(parents=True)
    (tmp_path / "main/prod/config.yaml").write_text("a: 1")
    for command in ("init -q", "add .", "commit -qm a", "worktree add -q ../linked"):
        control_machines.git(tmp_path / "main", *command.split())
    monkeypatch.setenv("GIT_DIR", f"{tmp_path}/main/.git/worktrees/linked")
    monkeypatch.setenv("GIT_INDEX_FILE", f"{tmp_path}/main/.git/worktrees/linked/index")
    history = git.FileHistory(tmp_path / "linked/prod/config.yaml")
    assert [history.content(commit) for commit in history.commits] == [b"a: 1"]


@pytest.mark.parametrize("is_initialized", [False, True])
def test_empty_repository_is_not_an_error(tmp_path: Path, is_initialized: bool) -> None:
    (tmp_path / ".git").mkdir()
    if is_initialized:
        control_machines.git(tmp_path, "init", "-q")
    history = git.FileHistory(tmp_path / "config.yaml")
    assert (history.commits, history.error) == ({}, "")


@pytest.fixture
def encrypted(tmp_path: Path) -> git.FileHistory:
    """A file that is committed through a filter, as with git-crypt."""
    (tmp_path / "config.yaml").write_text("a: 1")
    (tmp_path / ".gitattributes").write_text("config.yaml filter=crypt")
    control_machines.git(tmp_path, "init", "-q")
    for key, value in {"clean": "tr a b", "smudge": "tr b a", "required": "1"}.items():
        control_machines.git(tmp_path, "config", f"filter.crypt.{key}", value)
    control_machines.commit(tmp_path)
    return git.FileHistory(tmp_path / "config.yaml")


def test_content_is_decrypted(encrypted: git.FileHistory) -> None:
    assert (encrypted.content("HEAD"), encrypted.content("HEAD^")) == (b"a: 1", b"")
    assert not encrypted.error


def test_failing_filter_is_an_error(encrypted: git.FileHistory, tmp_path: Path) -> None:
    control_machines.git(tmp_path, "config", "filter.crypt.smudge", "false")
    assert not encrypted.content("HEAD") and "crypt" in encrypted.error


def test_untracked_file_needs_no_git(encrypted, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    history = git.FileHistory(tmp_path / "prod/config.yaml")
    assert (history.commits, history.error) == ({}, "")


def test_missing_git_is_an_error(encrypted: git.FileHistory, monkeypatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    assert not encrypted.commits and "'git'" in encrypted.error
