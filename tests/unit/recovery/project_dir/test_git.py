"""When config.yaml counts as tracked, so that a sync must not overwrite it."""

from __future__ import annotations

import pytest

from etcdops.recovery.project_dir import git


@pytest.mark.parametrize(
    ("marker", "exit_code", "is_tracked"),
    [
        (".git", 0, True),
        (".git", 1, False),
        (".git", 128, True),
        (".git", None, True),
        ("other", 0, False),
    ],
)
def test_file_in_a_work_tree_is_tracked_unless_git_denies_it(
    tmp_path, monkeypatch, marker, exit_code, is_tracked
) -> None:
    path = tmp_path.resolve() / "project/config.yaml"
    argv = (path, "ls-files", "--error-unmatch", "--", "config.yaml")
    monkeypatch.setattr(git, "_git", lambda *args: {argv: (exit_code, b"")}[args])
    monkeypatch.setattr(
        "pathlib.Path.exists", lambda other: other == path.parents[1] / marker
    )
    assert git.is_tracked(path) is is_tracked
