"""The functions in common.sh work with both GNU coreutils and uutils.

Ubuntu ships uutils since 25.10.
"""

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
    """Run ``script`` with the common functions in ``directory``; return its output."""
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
        # Without -f, uutils would sync every file system.
        ("sync (uutils coreutils) 0.8.0", "-f -- file folder\n"),
        ("", "-- file folder\n"),  # busybox
    ],
)
def test_sync_is_limited_to_the_file_system_of_a_file(
    tmp_path: Path, program: str, arguments: str
) -> None:
    assert run(f"{SYNC}to_disk file folder", tmp_path, program) == arguments


def test_new_directories_are_accessible_to_all_users(tmp_path: Path) -> None:
    modes = run("umask 077; make_folder a/b; stat -c %a a a/b", tmp_path)
    assert modes.split() == ["755", "755"]


@pytest.mark.parametrize(("version", "answer"), [("3.4.23", ""), ("3.4.42", "3.4.42")])
def test_binary_from_a_different_release_is_detected(
    tmp_path: Path, version: str, answer: str
) -> None:
    """On aarch64, etcd 3.4 reports no version unless ETCD_UNSUPPORTED_ARCH is set."""
    release = tmp_path / "3.4.23"
    release.mkdir()
    etcd = release / "etcd"
    etcd.write_text(
        '#!/bin/sh\n[ "$ETCD_UNSUPPORTED_ARCH" = arm64 ] || exit 1\n'
        f"echo 'etcd Version: {version}'\n"
    )
    etcd.chmod(0o755)
    (release / "archive.sha256").touch()
    os.utime(release / "archive.sha256", (1, 1))  # much older than the binary
    said = run(f'! is_overwritten "{release}" || echo "$said"', tmp_path)
    assert said.strip() == answer


def test_container_flags_are_converted_to_variables(tmp_path: Path) -> None:
    """This includes a flag whose value is a separate argument."""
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
