"""How temporary-etcd.sh interprets the log of an etcd that fails to start."""

import base64
import os
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from etcdops import host_scripts
from etcdops.pki.read_certificate import inspect
from etcdops.recovery.snapshots import temporary_certificates
from tests.support.host_script_sources import functions_of

pytestmark = pytest.mark.linux

# What etcd logs with --force-new-cluster if its database is ahead of its WAL.
PANIC = '{"level":"panic","ts":"2026-12-20T17:35:50.785459Z","logger":"raft","caller":"v3@v3.6.0/raft.go:2035","msg":"'
SHORT_LOG = {
    "3.6.16": (
        PANIC
        + 'd1834a065554356d state.commit 31 is out of range [0, 22]","stacktrace":"x"}'
    ),
    "3.6.17": (
        '{"level":"fatal","ts":"2026-12-20T17:40:32.123432Z","caller":"etcdmain/etcd.go:183","msg":"discovery'
        ' failed","error":"adjusted commit index 29 exceeds the last WAL entry index'
        ' 20","stacktrace":"x"}'
    ),
}


def start(directory: Path, logged: str) -> subprocess.CompletedProcess[str]:
    """Start a temporary etcd that logs ``logged`` and exits."""
    for name, body in {
        "etcd": f"cat >&2 <<'END'\n{logged}\nEND\nexit 2",
        "etcdctl": "exit 1",
    }.items():
        (directory / name).write_text(f"#!/bin/sh\n{body}\n")
        (directory / name).chmod(0o700)
    (directory / "work").mkdir()
    body = f"programs=$1 seconds=20\n{functions_of(host_scripts.SAVE_STOPPED_MEMBER)}\nwork=$1/work\n"
    return subprocess.run(
        [
            "/bin/sh",
            "-c",
            f"{body}start_temporary_etcd || echo its log is short",
            "sh",
            directory,
        ],
        input=temporary_certificates.certificates().decode(),
        capture_output=True,
        text=True,
        env={"PATH": os.defpath},
    )


@pytest.mark.parametrize("logged", SHORT_LOG.values(), ids=SHORT_LOG)
def test_short_wal_is_recognized_from_the_etcd_log(tmp_path: Path, logged: str) -> None:
    done = start(tmp_path, logged)
    assert (done.returncode, done.stdout, done.stderr) == (0, "its log is short\n", "")


@pytest.mark.parametrize(
    ("logged", "says"),
    [
        (
            '{"level":"panic","msg":"tocommit(81) is out of range","stacktrace":"x"}',
            "tocommit(81) is out of range",
        ),
        (
            '{"level":"fatal","msg":"discovery failed","error":"no such file"}',
            "discovery failed: no such file",
        ),
        (
            r'{"level":"fatal","msg":"discovery failed","error":"version \"3.8\" is new"}',
            "discovery failed: version '3.8' is new",
        ),
        ("killed", ""),
    ],
)
def test_other_etcd_errors_stop_the_script(
    tmp_path: Path, logged: str, says: str
) -> None:
    done = start(tmp_path, logged)
    assert (done.returncode, done.stderr) == (
        1,
        f"the temporary etcd does not start: {says}\n",
    )


def test_temporary_certificates_are_valid_regardless_of_the_clock() -> None:
    """The control machine's clock may be wrong by years."""
    for line in temporary_certificates.certificates().split():
        info = inspect(base64.b64decode(line))
        assert info.not_before < datetime(2001, 1, 1, tzinfo=UTC)
        assert info.not_after > datetime(2099, 1, 1, tzinfo=UTC)
