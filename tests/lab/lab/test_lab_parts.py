"""Parts of the lab that can be tested without changing this machine."""

import platform
import signal
import time
from pathlib import Path

import pytest

from etcdops.errors import OpsError, Refused
from etcdops.tasks.lab import debian, network, overlay, process
from etcdops.tasks.lab.cgroup import hierarchies
from etcdops.tasks.lab.lab import Lab
from etcdops.tasks.lab.nspawn import Nspawn
from etcdops.tasks.lab.process import run
from tests.support.phrases import phrase


@pytest.mark.parametrize(
    "os_release",
    [
        {"ID": "debian", "PRETTY_NAME": "Debian without a name"},
        {"ID": "fedora", "PRETTY_NAME": "Fedora Linux 43"},
    ],
)
def test_unsupported_distribution_is_named_in_the_refusal(
    monkeypatch: pytest.MonkeyPatch, os_release: dict[str, str]
) -> None:
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: os_release)
    with pytest.raises(Refused, match=os_release["PRETTY_NAME"]) as refusal:
        debian.default_release()
    assert refusal.value.kind == "unsupported-system"
    assert "--engine=podman" in refusal.value.hint


@pytest.mark.parametrize(
    ("os_release", "release"),
    [
        ({"ID": "debian", "VERSION_CODENAME": "trixie"}, "trixie"),
        ({"ID": "ubuntu", "VERSION_CODENAME": "noble"}, "bookworm"),
        ({"ID": "linuxmint", "ID_LIKE": "ubuntu debian"}, "bookworm"),
    ],
)
def test_default_release_follows_debian_or_is_bookworm(
    monkeypatch: pytest.MonkeyPatch, os_release: dict[str, str], release: str
) -> None:
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: os_release)
    assert debian.default_release() == release


UNIFIED = (
    "30 20 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate"
)
HYBRID = """\
25 20 0:21 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755
26 25 0:22 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
27 25 0:23 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd
28 25 0:24 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"""


@pytest.mark.parametrize(
    ("mountinfo", "used"),
    [
        (UNIFIED, {"/sys/fs/cgroup": "cgroup2"}),
        (
            HYBRID,
            {"/sys/fs/cgroup/systemd": "cgroup", "/sys/fs/cgroup/unified": "cgroup2"},
        ),
        (HYBRID.rpartition("\n")[0], {"/sys/fs/cgroup/systemd": "cgroup"}),
    ],
)
def test_cgroup_hierarchies_are_parsed_from_mountinfo(
    mountinfo: str, used: dict[str, str]
) -> None:
    assert hierarchies(mountinfo) == {Path(path): kind for path, kind in used.items()}


@pytest.mark.parametrize(
    ("address", "prefix", "expected"),
    [
        ("198.18.40.250", 24, "198.18.40.0/24"),
        ("198.18.40.129", 25, "198.18.40.128/25"),
        ("198.18.0.1", 15, "198.18.0.0/15"),
        ("198.18.41.202", 30, ""),
        ("192.168.40.1", 24, ""),
        ("fd00:e7cd:40::9", 64, "fd00:e7cd:40::/64"),
        ("fd00::2", 64, ""),
    ],
)
def test_overlapping_network_is_detected(
    address: str, prefix: int, expected: str
) -> None:
    assert (
        network.overlapping_network(
            {"addr_info": [{"local": address, "prefixlen": prefix}]}
        )
        == expected
    )


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("echo first >&2; echo last >&2; exit 3", "last"),
        ("echo 'E: no space' >&2; echo 'E: so I stop' >&2; exit 1", "E: no space"),
        ("exit 7", phrase("exit code ") + "7"),
    ],
)
def test_failed_program_reports_its_error_or_exit_code(
    script: str, words: str, tmp_path: Path
) -> None:
    with pytest.raises(OpsError, match=words) as failure:
        run(["sh", "-c", script], log=tmp_path / "log")
    assert str(tmp_path / "log") in failure.value.hint


def test_missing_program_is_reported() -> None:
    with pytest.raises(OpsError, match="no-such-program: " + phrase("no such program")):
        run(["no-such-program"])


def test_timeout_kills_the_program_and_its_children(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "GRACE_PERIOD", 0.2)
    pids = tmp_path / "pids"
    script = f"trap '' TERM; sleep 100 & echo $$ $! > {pids}; wait"
    with pytest.raises(OpsError, match=phrase("did not finish in ") + r"0\.3"):
        run(["sh", "-c", script], seconds=0.3)
    until = time.monotonic() + 5
    while any(_runs(int(pid)) for pid in pids.read_text().split()):
        assert time.monotonic() < until
        time.sleep(0.01)


def test_interrupt_terminates_the_program(tmp_path: Path) -> None:
    class Interrupted(BaseException):
        pass

    def interrupt(number: int, frame: object) -> None:
        raise Interrupted

    before = signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, 0.3)
    try:
        with pytest.raises(Interrupted):
            run(
                [
                    "sh",
                    "-c",
                    f"trap 'echo ended > {tmp_path}/order; exit' TERM; sleep 100 & wait",
                ]
            )
    finally:
        signal.signal(signal.SIGALRM, before)
    assert (tmp_path / "order").read_text() == "ended\n"


def test_nothing_that_is_mounted_is_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    inside = tmp_path / "host" / "root"
    inside.mkdir(parents=True)
    (inside / "file").touch()
    monkeypatch.setattr(overlay, "mounts_below", lambda directory: [inside])
    monkeypatch.setattr(overlay, "UNMOUNT_TIMEOUT", 0.1)
    with pytest.raises(OpsError, match=phrase("is still in use")):
        overlay.remove(tmp_path / "host")
    assert (inside / "file").exists()


def _runs(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[
            0
        ] not in {"Z", "X"}
    except OSError:  # the process has been reaped
        return False


def test_lab_without_hosts_has_no_owner(tmp_path: Path) -> None:
    """A killed run or a deleted project directory can leave a stale owner file."""
    (tmp_path / "project").write_text("/somewhere/else/lab\n")
    assert Lab(tmp_path / "lab", print, Nspawn(tmp_path)).other_owner is None
    (tmp_path / "etcd01").mkdir()
    assert Lab(tmp_path / "lab", print, Nspawn(tmp_path)).other_owner == Path(
        "/somewhere/else/lab"
    )
