"""Unreachable hosts, failed logins, full disks, bad archives and interrupted runs."""

import shutil
import signal
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.remote.runs.interrupts import STOPPING_MESSAGE
from tests.support.cluster.deployment import settled
from tests.support.cluster.outages import nothing_half_written, without
from tests.support.cluster.restarts import PROCESS
from tests.support.hosts import BARE, NAMES, VERSION, Held, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject

OTHERS = ("etcd01", "etcd03")


def errors_of(done: Done) -> list[str]:
    """Return the error lines of a run, without their label."""
    label = f"{OpsError.label}: "
    lines = done.stderr.splitlines()
    return [line.removeprefix(label) for line in lines if line.startswith(label)]


# Unreachable hosts


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["off", "cut"])
def test_unreachable_host_stops_a_change_before_the_first_host(
    cluster: Project, hosts: Hosts, fault: str
) -> None:
    state = (
        "systemctl show etcd -P InvocationID; sha256sum /etc/etcd/etcd.conf"
        " /etc/systemd/system/etcd.service"
    )
    before = hosts.each(state, OTHERS)
    with (
        without("etcd02", fault, cluster),
        cluster.changed("cluster", settings={"heartbeat-interval": 250}),
    ):
        for task in (
            ("deploy", "restart", "configure") if fault == "cut" else ("deploy",)
        ):
            done = cluster.inv(task).failed(4, "etcd02: 198.18.40.102:22: ")
            assert len(errors_of(done)) == 2  # the host and the summary
        assert hosts.each(state, OTHERS) == before
    settled(cluster)


def test_without_flag_skips_an_unreachable_host(cluster: Project) -> None:
    leave_out = "--without=etcd03"
    with without("etcd03", "cut", cluster):
        cluster.inv("rotate-certs").failed(4, f"rotate-certs {leave_out}")
        cluster.inv("rotate-certs", leave_out).ok()
        with cluster.changed("cluster", settings={"heartbeat-interval": 250}):
            cluster.inv("deploy", leave_out).failed(3)
            assert "would-lose-quorum" in cluster.refusal_kinds()
        cluster.inv("restart", leave_out).failed(3)
        assert "would-lose-quorum" in cluster.refusal_kinds()
    assert "/etc/etcd/ssl/server.pem" in cluster.inv("deploy").ok().stderr
    cluster.adopt()


@pytest.mark.slow
def test_four_of_five_members_restart_while_one_is_down(
    five: Hosts, project: NewProject
) -> None:
    five.each(BARE, ("etcd04", "etcd05"))
    new = project(ssh={"connect_timeout": 1})
    new.config["members"] = [
        {"name": machine.name, "address": machine.address}
        for machine in five.lab.status()
    ]
    new.write()
    new.inv("deploy").ok()
    five.lab.off("etcd05")
    new.inv("restart").failed(4, "inv restart --without=etcd05")
    reachable = (*NAMES, "etcd04")
    before = five.each(PROCESS, reachable)
    new.inv("restart", "--without=etcd05").ok()
    after = five.each(PROCESS, reachable)
    assert all(after[name] != before[name] for name in reachable)
    new.config["cluster"]["settings"] = {"heartbeat-interval": 150}
    new.write()
    new.inv("deploy", "--without=etcd05").ok()
    five.sh("etcd04", "systemctl stop etcd; rm -rf /var/lib/etcd/default.etcd")
    new.inv("replace-member", "etcd04", "--yes").ok()
    rows = new.inv("health", "--json").failed(4).json()
    assert [row["healthy"] for row in rows] == [True, True, True, True, False]
    five.lab.on("etcd05")
    assert "heartbeat-interval 150" in new.inv("deploy").ok().stderr


@pytest.mark.slow
def test_other_members_are_reported_while_a_host_is_unreachable(
    cluster: Project,
) -> None:
    with without("etcd02", "cut", cluster):
        health = cluster.inv("health", "--json").failed(4, "etcd02: 198.18.40.102:22: ")
        assert [row["healthy"] for row in health.json()] == [True, False, True]
        status = cluster.inv("status", "--json").failed(4).json()
        assert not status["healthy"]
        assert [row["healthy"] for row in status["members"]] == [True, False, True]
        assert status["members"][1]["role"] == "unreachable"
        rows = cluster.inv("members", "--json").failed(4).json()
        assert {row["name"] for row in rows} == set(NAMES)
        table = cluster.inv("status").failed(4).stdout
        assert [name in table for name in NAMES] == [True] * 3
        cluster.inv("put", "/still", "there").ok()
        assert cluster.inv("get", "/still").ok().stdout == "there"


@pytest.mark.slow
def test_key_tasks_work_without_the_first_host(cluster: Project) -> None:
    with without("etcd01", "cut", cluster):
        cluster.inv("put", "/a", "1").ok()
        assert cluster.inv("get", "/a").ok().stdout == "1"
        assert "etcd01" in cluster.inv("etcdctl", "--", "member", "list").ok().stdout


def test_full_disk_leaves_a_running_members_files_intact(
    cluster: Project, hosts: Hosts
) -> None:
    files = "cd /etc/etcd && find . -type f -exec sha256sum {} + | sort"
    before = hosts.sh("etcd02", files)
    hosts.sh(
        "etcd02",
        "cp -a /etc/etcd /root/copy && mount -t tmpfs -o size=40k,mode=755 tmpfs"
        " /etc/etcd",
    )
    try:
        hosts.sh(
            "etcd02",
            "cp -a /root/copy/. /etc/etcd/ && cat /dev/zero >/etc/etcd/filler",
            check=False,
        )
        with cluster.changed("cluster", settings={"snapshot-count": 9999}):
            cluster.inv("deploy").failed(4, "etcd02: ", "No space left on device")
        nothing_half_written(hosts)
        hosts.sh("etcd02", "rm /etc/etcd/filler")
        assert hosts.sh("etcd02", files) == before
    finally:
        hosts.sh("etcd02", "umount /etc/etcd; rm -rf /root/copy")
    cluster.inv("deploy").ok()


def test_first_deploy_changes_nothing_while_a_host_is_off(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    hosts.lab.off("etcd03")
    new.inv("deploy").failed(4, "etcd03: 198.18.40.103:22: ")
    assert set(
        hosts.each(
            "ls /etc/etcd /opt/etcd/current /var/lib/etcd 2>/dev/null; true", NAMES[:2]
        ).values()
    ) == {""}
    assert not (new.directory / "pki").exists()
    hosts.lab.on("etcd03")
    new.inv("deploy").ok()
    new.healthy()


# Accounts, keys and host keys


@pytest.mark.parametrize(
    ("ssh", "env", "words"),
    [
        ({"key": "other"}, {}, "root " + phrase("refused, tried")),
        (
            {"user": "nosudo"},
            {"ETCDOPS_SUDO_PASSWORD": "wrong"},
            phrase("sudo rejected the password of") + " nosudo",
        ),
        ({"user": "opspw"}, {}, phrase("sudo requires a password for") + " opspw"),
        pytest.param(
            {"user": "opspw"},
            {"ETCDOPS_SUDO_PASSWORD": "wrong"},
            phrase("sudo rejected the password of") + " opspw",
            marks=pytest.mark.slow,
        ),
        pytest.param(
            {"user": "nobody"},
            {},
            "nobody " + phrase("refused, tried"),
            marks=pytest.mark.slow,
        ),
        ({"port": 2222}, {}, "198.18.40.101:2222: " + phrase("connection refused")),
    ],
    ids=["key", "no sudo", "no password", "wrong password", "no such login", "port"],
)
def test_login_or_sudo_failure_is_reported_and_changes_nothing(
    project: NewProject, ssh: dict[str, Any], env: dict[str, str], words: str
) -> None:
    new = project(ssh=ssh)
    new.env = env
    subprocess.run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", new.directory / "other"],
        check=True,
    )
    each_its_own = "port" in ssh
    done = new.refuses(4)
    errors = errors_of(done)
    subjects = [*NAMES] if each_its_own else [", ".join(NAMES)]
    about_hosts = errors[: len(subjects)]
    assert [line.partition(": ")[0] for line in about_hosts] == subjects
    assert words in "; ".join(about_hosts)
    assert len(errors) == len(subjects) + each_its_own, errors
    assert "; " in about_hosts[-1] and "; " in errors[-1], errors
    # The password must not be shown. The test's directory name also contains "wrong".
    assert "wrong" not in done.stderr.replace(str(new.directory), "")


@pytest.mark.parametrize(
    "policy", ["strict", pytest.param("accept-new", marks=pytest.mark.slow)]
)
def test_changed_host_key_is_rejected(
    project: NewProject, hosts: Hosts, policy: str
) -> None:
    new = project(ssh={"host_keys": policy, "known_hosts": "known_hosts"})
    text = (hosts.directory / "lab/known_hosts").read_text()
    keys = [line.split()[-1] for line in text.splitlines()]
    (new.directory / "known_hosts").write_text(text.replace(keys[1], keys[0]))
    (error,) = errors_of(new.refuses(4, phrase("host key")))
    assert error.startswith("etcd02: ")
    assert keys[1] not in (new.directory / "known_hosts").read_text()


def test_unknown_host_keys_require_accept_new(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(ssh={"host_keys": "strict", "known_hosts": "known_hosts"})
    errors = errors_of(new.refuses(4))
    assert sum(error.startswith(NAMES) for error in errors) == 3
    new.config["ssh"]["host_keys"] = "accept-new"
    new.write()
    new.inv("deploy", "--dry-run").ok()
    known = (new.directory / "known_hosts").read_text()
    assert all(
        line.split()[-1] in known
        for line in (hosts.directory / "lab/known_hosts").read_text().splitlines()
    )


# Full disks


@pytest.mark.slow
@pytest.mark.parametrize(
    ("directory", "options"),
    [
        # The preflight check sees enough space, but the inodes run out.
        ("/opt/etcd", "size=1G,nr_inodes=4,mode=755"),
        ("/etc/etcd", "size=16k,mode=755"),
    ],
)
def test_full_disk_during_upload_leaves_no_partial_files(
    project: NewProject, hosts: Hosts, directory: str, options: str
) -> None:
    hosts.bare(releases=False)
    new = project()
    hosts.sh(
        "etcd02",
        f"mkdir -p {directory} && mount -t tmpfs -o {options} tmpfs {directory}",
    )
    new.inv("deploy").failed(4, "etcd02: ", "No space left on device")
    nothing_half_written(hosts)
    assert (
        hosts.sh(
            "etcd02",
            "find /etc/etcd /opt/etcd /usr/local/bin -type f -o -type l 2>/dev/null;"
            " true",
        )
        == ""
    )
    assert set(hosts.each("systemctl is-active etcd; true").values()) == {"inactive"}
    hosts.sh("etcd02", f"mount -o remount,size=2G,nr_inodes=0 {directory}")
    new.inv("deploy").ok()
    settled(new)


# Invalid archives


def lacking(archive: Path, program: str, to: Path) -> None:
    """Copy ``archive`` without the binary ``program``."""
    with tarfile.open(archive) as old, tarfile.open(to, "w:gz", compresslevel=1) as new:
        for entry in old:
            if not entry.name.endswith(f"/{program}"):
                new.addfile(entry, old.extractfile(entry) if entry.isreg() else None)


def truncated(archive: Path, to: Path) -> None:
    to.write_bytes(archive.read_bytes()[: archive.stat().st_size // 2])


def not_there(archive: Path, to: Path) -> None:
    pass


BAD: list[tuple[Callable[[Path, Path], object], str, int, str]] = [
    (truncated, "", 1, phrase("is not a valid tar.gz archive")),
    (
        lambda archive, to: lacking(archive, "etcdctl", to),
        "",
        1,
        f"etcd-v{VERSION}-linux-amd64/etcdctl",
    ),
    (shutil.copy, "0" * 64, 1, "SHA-256"),
    (not_there, "", 2, "No such file"),
]


@pytest.mark.slow
def test_bad_archive_reaches_no_host(project: NewProject, hosts: Hosts) -> None:
    new = project()
    hosts.bare(releases=False)
    before = hosts.listing()
    for make, sha256, code, words in BAD:
        (new.directory / "etcd.tar.gz").unlink(missing_ok=True)
        make(hosts.archive(VERSION), new.directory / "etcd.tar.gz")
        with new.changed("release", archive="etcd.tar.gz", sha256=sha256):
            new.inv("deploy").failed(code, words)
        assert hosts.listing() == before, words
    new.inv("install").ok()


@pytest.mark.slow
def test_deploy_resumes_after_etcd_fails_to_start_on_one_host(
    project: NewProject, hosts: Hosts
) -> None:
    """Two members start, and the error includes the reason that the third logged."""
    new = project()
    hosts.sh(
        "etcd02",
        "mkdir -p /var/lib/etcd && mount -t tmpfs -o size=1G,nr_inodes=3 tmpfs"
        " /var/lib/etcd",
    )
    new.inv("deploy").failed(4, "etcd02: ", "no space left on device")
    assert hosts.each("systemctl is-active etcd", OTHERS) == dict.fromkeys(
        OTHERS, "active"
    )
    hosts.sh("etcd02", "systemctl stop etcd; umount -l /var/lib/etcd")
    new.inv("deploy").ok()
    new.healthy()
    settled(new)


# Interrupted runs


@pytest.mark.slow
def test_deploy_accepts_a_data_directory_without_a_wal(
    project: NewProject, hosts: Hosts
) -> None:
    """Simulate an etcd that was killed after creating its first directories."""
    data = "/var/lib/etcd/default.etcd"
    new = project()
    for name, directory in {"etcd01": "member", "etcd02": "member/snap"}.items():
        directories = " ".join(
            (
                "/var/lib/etcd",
                data,
                *(f"{data}/{path}" for path in dict.fromkeys(("member", directory))),
            )
        )
        hosts.sh(
            name,
            "useradd --system --user-group etcd && install -d -m 700 -o etcd -g etcd"
            f" {directories}",
        )
    new.inv("deploy").ok()
    new.healthy()
    settled(new)


def push_is_under_way(hosts: Hosts) -> Held:
    return hosts.hold("etcd02", "tar")


def files_are_being_put_in_place(hosts: Hosts) -> Held:
    return hosts.hold(
        "etcd02", "mv", when="case $* in *etcd.conf*) true ;; *) false ;; esac"
    )


def etcd_is_starting(hosts: Hosts) -> Held:
    """Hold the start on two hosts, so that the third waits for a quorum."""
    hosts.hold("etcd03", "timeout", when='[ "$2" = systemctl ]')
    return hosts.hold("etcd02", "timeout", when='[ "$2" = systemctl ]')


@pytest.mark.parametrize(
    ("moment", "number"),
    [
        (files_are_being_put_in_place, signal.SIGKILL),
        pytest.param(push_is_under_way, signal.SIGKILL, marks=pytest.mark.slow),
        pytest.param(etcd_is_starting, signal.SIGKILL, marks=pytest.mark.slow),
        pytest.param(push_is_under_way, signal.SIGINT, marks=pytest.mark.slow),
        pytest.param(
            files_are_being_put_in_place, signal.SIGINT, marks=pytest.mark.slow
        ),
        pytest.param(etcd_is_starting, signal.SIGINT, marks=pytest.mark.slow),
    ],
)
def test_interrupted_deploy_can_be_repeated(
    project: NewProject,
    hosts: Hosts,
    moment: Callable[[Hosts], Held],
    number: signal.Signals,
) -> None:
    new = project()
    held = moment(hosts)
    run = new.start("deploy")
    held.reached()
    run.signal(number)
    if number == signal.SIGINT:
        # Otherwise, the two signals may be delivered as one.
        hosts.eventually(lambda: STOPPING_MESSAGE.decode().strip() in run.complaints)
        run.signal(number)
    done = run.end()
    if number == signal.SIGINT:
        done.failed(130, phrase("in the middle of a step"), "inv ")
    else:
        assert done.code == -signal.SIGKILL
    hosts.each("rm -f /run/etcdops-hold /usr/local/sbin/*")
    nothing_half_written(hosts)
    new.inv("deploy").ok()
    new.inv("health").ok()
    settled(new)


@pytest.mark.slow
@pytest.mark.parametrize("moment", [push_is_under_way, files_are_being_put_in_place])
def test_deploy_can_be_repeated_after_a_power_cut(
    project: NewProject, hosts: Hosts, moment: Callable[[Hosts], Held]
) -> None:
    new = project()
    held = moment(hosts)
    run = new.start("deploy")
    held.reached()
    hosts.lab.off("etcd02")
    run.end().failed(4, "etcd02: ")
    hosts.lab.on("etcd02")
    hosts.sh("etcd02", "rm -f /usr/local/sbin/*")
    new.inv("deploy").ok()
    new.healthy()
    settled(new)


def test_deploy_to_an_unused_address_changes_nothing(project: NewProject) -> None:
    new = project(
        members=[
            *members("etcd01", "etcd02"),
            {"name": "etcd09", "address": "198.18.40.199"},
        ]
    )
    new.refuses(4, "etcd09: 198.18.40.199:22: ")
