"""hung-data.sh tells a hung disk from one that is slow, or missing."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from etcdops import host_scripts, paths
from tests.support.slow_mount import slow_mount

LIMIT = 2  # seconds, in place of ten
pytestmark = pytest.mark.linux
needs_fuse = pytest.mark.skipif(not Path("/dev/fuse").exists(), reason="needs FUSE")


def probe(directory: Path, prelude: str = "") -> str:
    script = host_scripts.HostScript(("common", "member", "hung-data")).then("echo on")
    text = script.after(prelude).text.replace(paths.STATE_DIR, str(directory))
    text = text.replace("hung_after=10", f"hung_after={LIMIT}")
    argv = ["sh", "-uc", text]
    return subprocess.check_output(argv, stderr=subprocess.PIPE, text=True, timeout=60)


def test_missing_data_is_not_hung(tmp_path: Path) -> None:
    assert probe(tmp_path / "missing") == "on\n"


def test_output_ends_without_waiting_for_the_watcher(tmp_path: Path) -> None:
    """An SSH command is not finished until all processes have closed its output."""
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    try:
        assert probe(tmp_path, f"sleep() {{ read -r _ <{fifo}; exit; }}") == "on\n"
    finally:
        os.close(os.open(fifo, os.O_RDWR))  # releases a watcher that is left


@needs_fuse
@pytest.mark.root
def test_hung_mount_ends_the_script(tmp_path: Path) -> None:
    with slow_mount(tmp_path, None):
        assert probe(tmp_path) == f"hung\t{LIMIT}\n"


@needs_fuse
@pytest.mark.root
def test_slow_mount_may_take_longer_than_the_limit(tmp_path: Path) -> None:
    started_at = time.monotonic()
    with slow_mount(tmp_path, 0.6):
        assert probe(tmp_path) == "on\n"
    assert time.monotonic() - started_at > LIMIT
