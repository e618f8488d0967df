"""The first and the later runs of the single-file executable on unusual hosts."""

import hashlib
import re
import signal
from collections.abc import Iterator
from pathlib import Path
from zipfile import ZipFile

import pytest

from etcdops import __version__
from etcdops.paths import ROOT
from tests.support.hosts import Hosts
from tests.support.machines import single_file
from tests.support.machines.single_file import (
    NAME,
    VERSION_LINE,
    Node,
    other_version,
    payload_of,
)
from tests.support.phrases import phrase

pytestmark = pytest.mark.third_party

PLACES = "/root/.cache /home/ops/.cache /var/tmp /tmp /dev/shm /srv"
TREES = f"find {PLACES} -path '*/etcdops-*/*' -prune -type d -print 2>/dev/null || :"
RESET = """
for path in /root/.cache /var/tmp /srv/disk; do umount $path 2>/dev/null || :; done
rm -rf /root/.cache /home/ops/.cache /srv/* /var/tmp/lib
rm -rf /var/tmp/etcdops-* /tmp/etcdops-* /dev/shm/etcdops-[0-9]*
"""
# Simulates a tree that another user has prepared.
PLANT = """
mkdir -p {0}/bin
printf '#!/bin/sh\\necho planted\\n' >{0}/bin/python
chmod +x {0}/bin/python
"""


@pytest.fixture(scope="module")
def executable(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return single_file.build(tmp_path_factory.getbasetemp()) / NAME


@pytest.fixture(scope="module")
def version(executable: Path) -> str:
    """The name of the directory that the executable unpacks into."""
    return hashlib.sha256(payload_of(executable).getvalue()).hexdigest()[:16]


@pytest.fixture(scope="module")
def spare_host(hosts: Hosts, executable: Path) -> Iterator[Node]:
    with hosts.more(4, kinds=["plain"]):
        node = Node(hosts, "etcd04")
        node.copy(executable, "/usr/local/bin/etcdops")
        yield node


@pytest.fixture
def node(spare_host: Node) -> Node:
    """A host on which the installed executable has not run yet."""
    spare_host.types(RESET).ok()
    return spare_host


def trees(node: Node) -> list[str]:
    """Return the unpacked versions on the host, including unfinished ones."""
    return sorted(node.types(TREES).lines)


def assert_runs(node: Node, command: str = "etcdops", user: str = "root") -> None:
    done = node.types(f"{command} --version", user).ok()
    assert (done.stdout, done.stderr) == (VERSION_LINE, "")


def mount(node: Node, path: str, options: str) -> None:
    node.types(
        f"mkdir -p {path}; mount -t tmpfs -o mode=755,{options} none {path}"
    ).ok()


def test_release_has_the_executable_and_the_packages(executable: Path) -> None:
    assert {path.name for path in executable.parent.iterdir()} == {
        NAME,
        f"{NAME}.sha256",
        f"etcdops-{__version__}-py3-none-any.whl",
        f"etcdops-{__version__}.tar.gz",
    }


def test_payload_names_no_build_directory(executable: Path) -> None:
    """OpenSSL would load modules from there, and the user conda could create it."""
    with ZipFile(payload_of(executable)) as payload:
        for name in ("bin/python", "lib/libcrypto.so.3"):
            assert b"_h_env_placehold" not in payload.read(name)


def test_manual_includes_the_license_of_every_locked_package(node: Node) -> None:
    page = node.types("etcdops help licenses.md").ok().stdout
    listed = {
        re.sub("[_.]", "-", name) for name in re.findall(r"(?m)^## (\S+)", page.lower())
    }
    lock = (ROOT / "requirements/extras.lock").read_text()
    locked = set(re.findall(r"(?m)^([\w-]+)==(?!.*win32)", lock))
    assert locked | {"etcdops", "python", "openssl"} <= listed
    assert "GNU LESSER GENERAL PUBLIC LICENSE" in page  # paramiko
    assert "## The single file" in node.types("etcdops help install.md").ok().stdout


@pytest.mark.parametrize("shell", ["dash", "bash --posix"])
def test_any_file_name_works_and_appears_in_hints(node: Node, shell: str) -> None:
    node.types(
        """cp /usr/local/bin/etcdops "/srv/-it's é \\$x"; mkdir /srv/prod"""
    ).ok()
    command = f"""ETCDOPS_UNPACK_DIR='/srv/a: é $b' {shell} -- "-it's é \\$x" """
    assert "-it's é $x" in node.types(f"cd /srv; {command} --help").ok().lines[0]
    node.types("""cd /srv/prod; ../-it* init; PATH=/usr/bin:/bin ./inv --list""").ok()


def test_hints_and_project_script_work_from_a_noexec_mount(node: Node) -> None:
    mount(node, "/srv/disk", "noexec")
    node.types("cp /usr/local/bin/etcdops /srv/disk/rescue; mkdir /srv/prod").ok()
    start = "cd /srv/prod; PATH=/usr/bin:/bin"
    init = "sh /srv/disk/rescue init"
    node.types(f"{start}; sh /srv/disk/rescue status").failed(2, init)
    node.types(f"{start}; {init}").ok()
    assert_runs(node, f"{start}; ./inv")
    node.types(f"{start}; ./inv upkeep.schedule").failed(2, phrase("on a noexec mount"))


def test_first_run_ignores_search_paths_and_does_not_read_stdin(node: Node) -> None:
    script = """
    mkdir /srv/prod; cd /srv/prod
    echo 'echo planted' >stat; echo 'print("planted")' >invoke.py; chmod +x stat
    export PATH=.:$PATH PYTHONPATH=. PYTHONHOME=/nonexistent
    echo unread | { etcdops --version; cat; }
    """
    assert node.types(script).ok().stdout == f"{VERSION_LINE}unread\n"


def test_without_home_it_uses_the_home_of_the_account(node: Node, version: str) -> None:
    assert_runs(node, "env -i /usr/local/bin/etcdops")
    assert_runs(node)
    assert trees(node) == [f"/root/.cache/etcdops-0/{version}"]


def test_account_without_a_home_directory_uses_var_tmp(
    node: Node, version: str
) -> None:
    nobody = "setpriv --reuid=nobody --regid=nogroup --clear-groups env -C / -u HOME"
    assert_runs(node, f"{nobody} etcdops")
    assert trees(node) == [f"/var/tmp/etcdops-65534/{version}"]


def test_unpack_dir_may_be_relative(node: Node, version: str) -> None:
    assert_runs(node, "cd /srv; ETCDOPS_UNPACK_DIR=new etcdops")
    assert trees(node) == [f"/srv/new/etcdops-0/{version}"]


def test_root_does_not_use_the_home_of_another_user(node: Node, version: str) -> None:
    """sudo may keep HOME."""
    assert_runs(node, "HOME=/home/ops etcdops")
    assert not node.path("/home/ops/.cache").exists()
    node.types(PLANT.format(f".cache/etcdops-0/{version}"), "ops").ok()
    assert_runs(node, "HOME=/home/ops etcdops")


@pytest.mark.parametrize("options", ["noexec", "size=100m", "nr_inodes=500", "ro"])
def test_unusable_file_system_is_skipped(
    node: Node, version: str, options: str
) -> None:
    mount(node, "/root/.cache", options)
    assert_runs(node)
    assert_runs(node)
    assert trees(node) == [f"/var/tmp/etcdops-0/{version}"]


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("noexec", "the file system is mounted noexec"),
        ("size=100m", "only 104 MB are free"),
        ("nr_inodes=500", "No space left on device"),  # halfway through
        ("mode=777", "other users can write to /srv/disk"),
        ("mode=775", "other users can write to /srv/disk"),
        ("uid=65534", "/srv/disk belongs to another user"),
    ],
)
def test_failure_names_the_cause_and_leaves_no_files(
    node: Node, options: str, reason: str
) -> None:
    mount(node, "/srv/disk", options)
    done = node.types("ETCDOPS_UNPACK_DIR=/srv/disk etcdops --version")
    done.failed(2, "set ETCDOPS_UNPACK_DIR", f"/srv/disk: {reason}")
    assert trees(node) == []


@pytest.mark.parametrize(
    "preparation",
    [
        PLANT.format("/var/tmp/etcdops-0/{version}"),
        PLANT.format("own/{version}") + "ln -sf ~/own /var/tmp/etcdops-0",
        "ln -s /etc /var/tmp/etcdops-0",
        "mkdir -p /var/tmp/lib; : >/var/tmp/lib/python315.zip",
    ],
    ids=["directory", "link", "link-to-directory-of-root", "standard-library"],
)
def test_files_of_another_user_in_var_tmp_are_not_used(
    node: Node, version: str, preparation: str
) -> None:
    mount(node, "/root/.cache", "noexec")
    node.types(preparation.format(version=version), "ops").ok()
    assert_runs(node)
    assert not node.path("/etc/lock").exists()


def test_tree_that_became_writable_for_others_is_not_used(
    node: Node, version: str
) -> None:
    tree = f"/root/.cache/etcdops-0/{version}"
    node.types(f"{PLANT.format(tree)} chmod -R a+w {tree}").ok()
    assert_runs(node)


def test_concurrent_first_runs_unpack_once(node: Node, version: str) -> None:
    mount(node, "/root/.cache", "size=250m")  # too small for two copies
    runs = [node.start("etcdops --version") for _ in range(6)]
    assert [run.end().ok().stdout for run in runs] == [VERSION_LINE] * 6
    assert trees(node) == [f"/root/.cache/etcdops-0/{version}"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["int", "kill"])
def test_interrupted_first_run_does_not_harm_the_next(
    node: Node, version: str, number: signal.Signals
) -> None:
    run = node.start("exec etcdops --version")
    node.hosts.eventually(node.path("/root/.cache/etcdops-0/partial/bin").exists)
    run.signal(number)
    assert run.end().code != 0
    if number == signal.SIGINT:
        node.hosts.eventually(lambda: trees(node) == [])
    assert_runs(node)
    assert trees(node) == [f"/root/.cache/etcdops-0/{version}"]


def test_old_versions_are_deleted_unless_they_run(
    node: Node, executable: Path, version: str
) -> None:
    node.types("mkfifo /srv/config.yaml").ok()
    running = node.start("etcdops -f /srv/config.yaml config cluster.name")
    tree = f"/root/.cache/etcdops-0/{version}"
    is_locked = f"[ -e {tree}/in-use ] && ! flock -n {tree}/in-use true"
    node.hosts.eventually(lambda: node.types(is_locked).code == 0)
    for label in "abc":
        node.copy(other_version(executable, label), "/srv/new")
        assert_runs(node, "/srv/new")
    assert len(trees(node)) == 3
    assert tree in trees(node)

    running.signal(signal.SIGKILL)
    running.end()
    node.copy(other_version(executable, "d"), "/srv/new")
    assert_runs(node, "/srv/new")
    assert len(trees(node)) == 2
    assert tree not in trees(node)


def test_tmpfiles_cleanup_leaves_the_tree_intact(node: Node) -> None:
    assert_runs(node, "ETCDOPS_UNPACK_DIR=/var/tmp etcdops")
    count = "find /var/tmp/etcdops-0/*/ -type f | wc -l"
    before = node.types(count).stdout
    node.types(": >/var/tmp/etcdops-old").ok()
    node.types("echo 'd /var/tmp - - - 0' | systemd-tmpfiles --clean -").ok()
    assert not node.path("/var/tmp/etcdops-old").exists()
    assert node.types(count).stdout == before


def test_truncated_file_is_reported(node: Node) -> None:
    done = node.types(
        "head -c 30M /usr/local/bin/etcdops >/srv/cut; sh /srv/cut --list"
    )
    done.failed(2, "/srv/cut is truncated or corrupt")
    assert trees(node) == []


@pytest.mark.parametrize(
    ("program", "output", "message"),
    [
        (
            "getconf",
            "glibc 2.17",
            "needs glibc 2.28 or newer, but this machine has glibc 2.17",
        ),
        (
            "uname",
            "Linux aarch64",
            "for Linux x86_64, but this machine is Linux aarch64",
        ),
    ],
    ids=["glibc", "processor"],
)
def test_unsupported_system_is_reported(
    node: Node, program: str, output: str, message: str
) -> None:
    node.copy(f"#!/bin/sh\necho {output}\n".encode(), "/srv/fake")
    script = f"mount --bind /srv/fake $(command -v {program}); etcdops --version"
    node.types(f"unshare --mount sh -c '{script}'").failed(2, message)


def test_path_in_tmp_is_not_trusted_once_the_file_is_gone(node: Node) -> None:
    script = """
    cp /usr/local/bin/etcdops /tmp/etcdops-copy; mkdir /srv/prod; cd /srv/prod
    /tmp/etcdops-copy init
    """
    node.types(script).ok()
    inv = "PATH=/usr/bin:/bin /srv/prod/inv"
    assert_runs(node, inv)
    node.types(f"{inv} upkeep.schedule").failed(
        2, phrase("cannot schedule ") + "/tmp/etcdops-copy"
    )

    node.types("rm /tmp/etcdops-copy").ok()
    node.types("cp /usr/bin/true /tmp/etcdops-copy", "ops").ok()
    node.types(f"{inv} --version").failed(2, "not installed on this machine")
