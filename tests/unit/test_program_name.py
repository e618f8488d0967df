"""The commands in hints start the single-file executable, whatever its name."""

import subprocess
import sys
from pathlib import Path

import pytest

from etcdops import program_name
from etcdops.program_name import typed_command, with_typed_name


def output_of(command: str, directory: Path) -> str:
    return subprocess.check_output(
        ["/bin/sh", "-c", command], cwd=directory, text=True, timeout=60
    )


@pytest.mark.parametrize(
    ("typed", "mode", "search_path"),
    [
        ("{directory}/rescue tool", 0o755, "{directory}"),
        ("./rescue tool", 0o755, "."),
        ("./etcdops-linux-x86_64", 0o755, "/nonexistent"),
        ("etcdops-linux-x86_64", 0o644, "/nonexistent"),  # run as `sh FILE`
        ("inv", 0o644, "/nonexistent"),
    ],
)
def test_commands_in_hints_start_the_single_file(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    typed: str,
    mode: int,
    search_path: str,
) -> None:
    file = tmp_path / Path(typed).name
    file.write_text('#!/bin/sh\necho "ran $*"\n')
    file.chmod(mode)
    (tmp_path / "new").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{search_path.format(directory=tmp_path)}:/bin")
    monkeypatch.setattr(sys, "argv", [typed.format(directory=tmp_path), "deploy"])
    monkeypatch.setattr(program_name, "NAME", "inv")
    monkeypatch.setattr(program_name, "_installed", "etcdops")
    monkeypatch.setattr(program_name, "_options", [])
    program_name.use_single_file(sys.argv[0])

    for command in ("inv deploy", typed_command()):
        assert output_of(with_typed_name(command), tmp_path) == "ran deploy\n"
    init = with_typed_name("etcdops init --from=STORE")
    assert output_of(init, tmp_path / "new") == "ran init --from=STORE\n"

    as_root = with_typed_name("sudo inv deploy").removeprefix("sudo ")
    monkeypatch.setenv("PATH", "/bin")  # sudo has its own PATH
    assert output_of(as_root, tmp_path) == "ran deploy\n"
