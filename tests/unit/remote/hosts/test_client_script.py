"""client.sh finds the process of etcd, and nobody waits for one that does not
run."""

from __future__ import annotations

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
    """The number of a process of that name."""
    program = shutil.copy("/bin/sleep", tmp_path / "etcd")
    with subprocess.Popen([program, "60"]) as process:
        yield str(process.pid)
        process.kill()


def find_process(directory: Path, processes: Sequence[str] | None) -> str:
    """What the script finds if these ``processes`` are in the control group of etcd;
    None: there is no such group."""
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


def test_only_process_of_the_service_is_etcd(tmp_path: Path, etcd: str) -> None:
    assert find_process(tmp_path, [etcd]) == etcd


def test_systemd_is_asked_in_all_other_cases(tmp_path: Path, etcd: str) -> None:
    other = "1"  # such as a program of ExecStartPre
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
