"""Reading the history of config.yaml from Git."""

from __future__ import annotations

from pathlib import Path

from etcdops.recovery.project_dir import git
from tests.unit import machines


def test_hook_of_a_linked_worktree_finds_the_commits(tmp_path: Path, monkeypatch):
    (tmp_path / "main/prod").mkdir(parents=True)
    (tmp_path / "main/prod/config.yaml").write_text("a: 1")
    for command in ("init -q", "add .", "commit -qm a", "worktree add -q ../linked"):
        machines.git(tmp_path / "main", *command.split())
    monkeypatch.setenv("GIT_DIR", f"{tmp_path}/main/.git/worktrees/linked")
    monkeypatch.setenv("GIT_INDEX_FILE", f"{tmp_path}/main/.git/worktrees/linked/index")
    path = tmp_path / "linked/prod/config.yaml"
    assert [git.content(path, commit) for commit in git.commits(path)] == [b"a: 1"]


def test_directory_without_a_usable_repository_has_no_commits(tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    assert git.commits(tmp_path / "config.yaml") == {}
