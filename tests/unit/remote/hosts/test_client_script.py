"""Tests for how client.sh finds the etcd process, and skips etcdctl without one."""

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from etcdops import host_scripts
from etcdops.remote.cluster.cluster_etcdctl import CAN_COMMIT

pytestmark = pytest.mark.linux

GROUPS = "/sys/fs/cgroup/system.slice"
OF_SYSTEMD = "4711"


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[str]:
    """The PID of a process named etcd."""
    program = shutil.copy("/bin/sleep", tmp_path / "etcd")
    with subprocess.Popen([program, "60"]) as process:
        yield str(process.pid)
        process.kill()


def find_process(directory: Path, processes: Sequence[str] | None) -> str:
    """Return the PID that the script finds with ``processes`` in etcd's cgroup.

    If ``processes`` is None, the cgroup does not exist.
    """
    if processes is not None:
        (directory / "etcd.service").mkdir()
        (directory / "etcd.service/cgroup.procs").write_text(
            "".join(f"{process}\n" for process in processes)
        )
    script = host_scripts.CLIENT.text
    assert GROUPS in script
    program = (
        f"systemctl() {{ echo {OF_SYSTEMD};"
        f' }}\n{script.replace(GROUPS, str(directory))}\necho "$pid"'
    )
    done = subprocess.run(
        ["sh", "-c", program], input="", capture_output=True, text=True, check=True
    )
    assert done.stderr == ""
    return done.stdout.strip()


def test_etcd_is_found_if_it_is_the_only_process_in_the_cgroup(
    tmp_path: Path, etcd: str
) -> None:
    assert find_process(tmp_path, [etcd]) == etcd


def test_systemd_is_queried_unless_etcd_is_alone_in_the_cgroup(
    tmp_path: Path, etcd: str
) -> None:
    other = "1"  # such as an ExecStartPre command
    for number, processes in enumerate((None, [], [other], [etcd, other], ["0"])):
        directory = tmp_path / str(number)
        directory.mkdir()
        assert find_process(directory, processes) == OF_SYSTEMD


@pytest.mark.parametrize(("process", "asked"), [("0", False), (OF_SYSTEMD, True)])
def test_etcdctl_is_started_only_where_etcd_runs(
    tmp_path: Path, process: str, asked: bool
) -> None:
    script = host_scripts.CLIENT.then(CAN_COMMIT).text.replace(GROUPS, str(tmp_path))
    program = (
        f"systemctl() {{ echo {process}; }}\netcdctl() {{ : >{tmp_path}/asked;"
        f" }}\n{script}"
    )
    done = subprocess.run(["sh", "-c", program], input="", text=True)
    assert ((tmp_path / "asked").exists(), done.returncode == 0) == (asked, asked)
