"""The functions of common.sh do the same with GNU coreutils and with uutils,
which Ubuntu has since 25.10."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from etcdops import host_scripts

pytestmark = pytest.mark.linux

SYNC = """
sync() {
    case "$*" in --version) echo "$PROGRAM" ;; *) echo "$*" ;; esac
}
"""


def run(script: str, directory: Path, program: str = "") -> str:
    """What the functions print in this folder."""
    return subprocess.run(
        ["sh", "-c", f"{host_scripts.COMMON.text}\n{script}"],
        cwd=directory,
        env={"PATH": "/usr/bin:/bin", "PROGRAM": program},
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    ).stdout


@pytest.mark.parametrize(
    ("program", "arguments"),
    [
        ("sync (GNU coreutils) 9.1", "-- file folder\n"),
        # without an option, it would write all disks
        ("sync (uutils coreutils) 0.8.0", "-f -- file folder\n"),
        ("", "-- file folder\n"),  # busybox
    ],
)
def test_only_the_disk_of_a_file_is_written(
    tmp_path: Path, program: str, arguments: str
) -> None:
    assert run(f"{SYNC}to_disk file folder", tmp_path, program) == arguments


def test_every_user_can_enter_new_folders(tmp_path: Path) -> None:
    modes = run("umask 077; make_folder a/b; stat -c %a a a/b", tmp_path)
    assert modes.split() == ["755", "755"]


@pytest.mark.parametrize(("version", "answer"), [("3.4.23", ""), ("3.4.42", "3.4.42")])
def test_a_program_of_another_release_is_noticed(
    tmp_path: Path, version: str, answer: str
) -> None:
    """etcd 3.4 says nothing on aarch64 without a variable."""
    release = tmp_path / "3.4.23"
    release.mkdir()
    etcd = release / "etcd"
    etcd.write_text(
        '#!/bin/sh\n[ "$ETCD_UNSUPPORTED_ARCH" = arm64 ] || exit 1\n'
        f"echo 'etcd Version: {version}'\n"
    )
    etcd.chmod(0o755)
    (release / "archive.sha256").touch()
    os.utime(release / "archive.sha256", (1, 1))  # written long before the program
    said = run(f'! is_overwritten "{release}" || echo "$said"', tmp_path)
    assert said.strip() == answer


def test_flags_of_a_container_count_as_variables(tmp_path: Path) -> None:
    """Also if a flag and its value are two words."""
    flags = ["--debug", "--name", "a b", "--data-dir=/x=y", "-wal-dir", "/wal"]
    waits = ["sh", "-c", "read line", "etcd", *flags]
    with subprocess.Popen(waits, stdin=subprocess.PIPE, env={}) as process:
        printed = run(f"member_root=/ environment_of {process.pid}", tmp_path)
        process.communicate()
    assert printed.splitlines()[-3:] == [
        "ETCD_NAME=a b",
        "ETCD_DATA_DIR=/x=y",
        "ETCD_WAL_DIR=/wal",
    ]
