"""The ./inv wrapper script that init writes, and init's prompt for the cluster name."""

import os
import pty
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.config.load import load_config
from etcdops.tasks.init.wrapper_script import wrapper_if_missing

Done = subprocess.CompletedProcess[str]
Shell = Callable[[str, Path], Done]


@pytest.fixture
def shell(environment: dict[str, str]) -> Shell:
    """A function that runs a shell command in a directory, without etcdops on PATH."""
    env = {**environment, "PATH": os.defpath}
    return lambda line, directory: subprocess.run(
        ["sh", "-c", line],
        cwd=directory,
        env=env,
        capture_output=True,
        text=True,
        timeout=60,
    )


@pytest.fixture
def prod(tmp_path: Path) -> Path:
    directory = tmp_path / "it's prod"
    directory.mkdir()
    return directory


def leave_script(directory: Path) -> None:
    (script,) = wrapper_if_missing(directory / "config.yaml")
    script.path.write_bytes(script.data)
    script.path.chmod(script.mode)


def test_script_uses_its_own_directory_and_appears_in_hints(
    inv: Callable[..., Done], shell: Shell, prod: Path, config: Path
) -> None:
    assert inv("init", "192.0.2.1", cwd=prod).stdout.endswith("next: ./inv check\n")
    assert load_config(prod / "config.yaml").cluster.name == "etcd-cluster"
    assert "next: ./inv deploy" in shell("./inv config snapshot-count 7", prod).stdout

    other = config.read_text()
    done = shell('../"it\'s prod"/inv config snapshot-count 8', config.parent)
    assert load_config(prod / "config.yaml").cluster.settings == {"snapshot-count": 8}
    assert config.read_text() == other
    command = done.stdout.partition("next: ")[2].strip()
    assert shell(f"{command} --help", config.parent).returncode == 0


def test_init_keeps_an_existing_file_named_inv(
    inv: Callable[..., Done], prod: Path
) -> None:
    (prod / "inv").write_text("mine")
    assert inv("init", cwd=prod).stdout.endswith("then inv check\n")
    assert (prod / "inv").read_text() == "mine"


@pytest.mark.parametrize("is_installed", [True, False])
def test_script_falls_back_to_installed_etcdops_or_an_install_hint(
    shell: Shell,
    prod: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_installed: bool,
) -> None:
    monkeypatch.setattr(paths, "IS_INSTALLED", is_installed)
    monkeypatch.setattr(paths, "ROOT", tmp_path / "it's $(gone)")
    monkeypatch.setattr(sys, "argv", [f"{paths.ROOT}/etcdops"])
    leave_script(prod)
    done = shell("./inv status", prod)
    assert (done.returncode, done.stdout) == (2, "")
    (line,) = done.stderr.splitlines()
    assert "uv tool install" in line

    program = tmp_path / "home/.local/bin/etcdops"
    program.parent.mkdir(parents=True)
    program.write_text('#!/bin/sh\necho "$ETCDOPS_CALLED_AS" $#\n')
    program.chmod(0o755)
    assert shell("./inv put 'a b' ''", prod).stdout == "./inv 3\n"
    checked = shell(f"{Path(sys.executable).with_name('shellcheck')} -e2016 inv", prod)
    assert (checked.returncode, checked.stdout) == (0, "")


def test_script_runs_a_single_file_that_is_not_executable(
    shell: Shell, prod: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The project was created with ``sh FILE init``."""
    file = tmp_path / "etcdops-linux-x86_64"
    file.write_text('echo "$0" "$@"\n')
    monkeypatch.setattr(paths, "IS_INSTALLED", True)
    monkeypatch.setattr(paths, "IS_BUNDLED", True)
    monkeypatch.setattr(sys, "argv", [str(file)])
    leave_script(prod)
    assert shell("./inv status", prod).stdout == f"{file} status\n"
    checked = shell(f"{Path(sys.executable).with_name('shellcheck')} inv", prod)
    assert (checked.returncode, checked.stdout) == (0, "")


def test_script_inside_a_checkout_survives_a_move(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clone = tmp_path / "clone"
    monkeypatch.setattr(paths, "ROOT", clone)
    (clone / "etcdops/cli").mkdir(parents=True)
    (clone / "prod").mkdir()
    (clone / "inv").symlink_to("/bin/echo")
    leave_script(clone / "prod")
    moved = clone.rename(tmp_path / "moved here")
    assert shell("./inv status", moved / "prod").stdout == "status\n"


@pytest.mark.parametrize(
    ("typed", "flags", "name"),
    [
        (b"\n", [], "it-s-prod"),
        (b"shop\n", [], "shop"),
        (b"", ["--name=a"], "a"),
        (b"", ["--yes"], "etcd-cluster"),
    ],
)
def test_on_a_terminal_init_asks_for_the_name(
    start: Callable[..., subprocess.Popen[str]],
    prod: Path,
    typed: bytes,
    flags: list[str],
    name: str,
) -> None:
    keyboard, terminal = pty.openpty()
    os.write(keyboard, typed)
    process = start("init", *flags, cwd=prod, stdin=terminal, stderr=terminal)
    assert process.wait(30) == 0
    os.close(terminal)
    os.close(keyboard)
    assert load_config(prod / "config.yaml").cluster.name == name
