"""add-member on real hosts: growth, failures, and unfinished earlier attempts."""

import json
import re
import shlex
import signal
import subprocess

import pytest

from etcdops.config.load import load_config
from tests.support.clients.writer import Writer
from tests.support.cluster.members import (
    CLEAN,
    REMAINS,
    address,
    is_whole,
    killed_at,
    listed,
)
from tests.support.hosts import BARE, NAMES, NEW, VERSION, Hosts, Project
from tests.support.hosts import members as section
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.long_lived import LongLived

CONFS = "sha256sum /etc/etcd/etcd.conf; systemctl show -P MainPID etcd"


def add(name: str, *words: str) -> tuple[str, ...]:
    return ("add-member", name, f"--address={address(name)}", *words)


def untouched(project: Project, before: tuple[str, dict[str, str]]) -> None:
    """Assert that the members, hosts and config.yaml still match ``before``."""
    assert state(project) == before
    for name in NAMES:
        assert listed(project, name) == set(NAMES)
    project.inv("health").ok()


def state(project: Project) -> tuple[str, dict[str, str]]:
    return (project.directory / "config.yaml").read_text(), project.hosts.each(CONFS)


@pytest.mark.slow
def test_cluster_grows_to_five_members_and_shrinks_back(
    long_lived: LongLived, five: Hosts
) -> None:
    """The leader's log is truncated, so each new member starts from a Raft snapshot.

    No write may be lost, and the three original members must never restart.
    """
    five.each(BARE, ("etcd04", "etcd05"))
    cluster = long_lived()
    ours = cluster.project
    before, pids = state(ours), five.each("systemctl show -P MainPID etcd")
    with Writer(ours, fresh=True) as writer:  # no connection outlasts a revocation
        lines = ours.inv(*add("etcd04", "--dry-run")).ok().lines
        assert any("etcdctl member add etcd04 --learner" in line for line in lines)
        untouched(ours, before)
        done = ours.inv(*add("etcd04")).ok()
        assert listed(ours, "etcd01") == {*NAMES, "etcd04"}
        assert phrase("an even number of members") in done.stderr
        ours.inv(*add("etcd05")).ok()
        is_whole(ours, five, *NAMES, "etcd04", "etcd05")
        cluster.assert_contents_survived("etcd04", "etcd05")
        for again in (add("etcd05"), ("add-member", "etcd05", "--dry-run")):
            assert phrase("nothing to do") in ours.inv(*again).ok().stdout
        ours.inv("remove-member", "etcd05", "--yes").ok()
        ours.inv("remove-member", "etcd04", "--yes").ok()
        assert all(listed(ours, name) == set(NAMES) for name in NAMES)
        # Reuse the host of a removed member under a new name.
        ours.inv("add-member", "other", f"--address={address('etcd04')}").ok()
        is_whole(ours, five, *NAMES, "other")
        cluster.assert_contents_survived("etcd04")
    assert writer.lost() == {}
    assert five.each("systemctl show -P MainPID etcd") == pids


RELEASES = [
    ("3.4.23", True),
    (VERSION, False),
    ("3.5.30", True),
    (NEW, True),
]


@pytest.mark.slow
@pytest.mark.parametrize(("version", "tls"), RELEASES)
def test_single_member_cluster_grows_to_three(
    project: NewProject, hosts: Hosts, version: str, tls: bool
) -> None:
    ours = project(version=version, tls=tls, members=section("etcd01"))
    ours.inv("deploy").ok()
    with Writer(ours) as writer:
        for name in ("etcd02", "etcd03"):
            ours.inv(*add(name)).ok()
    assert writer.lost() == {}
    is_whole(ours, hosts, *NAMES)


@pytest.mark.parametrize(
    "fault", ["unit", pytest.param("firewall", marks=pytest.mark.slow)]
)
def test_member_that_never_starts_is_rolled_back(
    ours: Project, five: Hosts, fault: str
) -> None:
    with Writer(ours) as writer:
        if fault == "unit":
            with ours.changed(
                "cluster", unit={"Service": {"ExecStartPre": "/bin/false"}}
            ):
                before = state(ours)
                ours.inv(*add("etcd04")).failed(4, "etcd04: ", phrase("etcd did not "))
                untouched(ours, before)
        else:
            five.firewall(
                "etcd04",
                f"ip saddr {address('etcd02')} tcp dport 2380 reject with tcp reset",
            )
            try:
                before = state(ours)
                ours.inv(*add("etcd04")).failed(
                    4, "etcd02", f"{address('etcd04')}:2380", "Connection refused"
                )
                untouched(ours, before)
            finally:
                five.firewall("etcd04", "")
    assert writer.lost() == {}
    assert (
        five.sh(
            "etcd04",
            "ls -A /etc/etcd /var/lib/etcd/default.etcd 2>/dev/null; systemctl"
            " is-active etcd; true",
        )
        == "inactive"
    )
    ours.as_planned(*add("etcd04"))
    is_whole(ours, five, *NAMES, "etcd04")


@pytest.mark.slow
def test_interrupted_run_leaves_the_cluster_as_it_was(
    ours: Project, five: Hosts
) -> None:
    before = state(ours)
    held = five.hold("etcd04", "du")
    run = ours.start(*add("etcd04"))
    held.reached()
    assert len(listed(ours, "etcd01")) == 4
    run.signal(signal.SIGINT)
    held.release()
    run.end().failed(130, phrase("the cluster is unchanged"))
    untouched(ours, before)
    assert five.sh("etcd04", REMAINS) == CLEAN


@pytest.mark.slow
def test_member_added_by_hand_is_completed_or_removed(
    ours: Project, five: Hosts
) -> None:
    def begin(words: str) -> str:
        """Retry `member add`; etcd requires 5 s of connectivity between members."""
        five.eventually(
            lambda: (
                "added" in ours.etcdctl("etcd01", f"member add {words} 2>&1 || true")
            )
        )
        rows = json.loads(ours.etcdctl("etcd01", "member list --write-out=json"))[
            "members"
        ]
        return next(f"{row['ID']:x}" for row in rows if not row.get("name"))

    slip = begin(f"etcd04 --peer-urls=http://{address('etcd04')}:2380")
    ours.refuses(
        3, f"inv remove-member {slip}", task=add("etcd05"), kind="other-join-unfinished"
    )
    urls = [f"{scheme}://{address('etcd04')}:2380" for scheme in ("http", "https")]
    ours.refuses(3, *urls, task=add("etcd04"), kind="no-terminal")
    assert ours.inv("deploy").failed(3).stderr.count(f"inv remove-member {slip}") == 1
    ours.inv("remove-member", slip, "--yes").ok()
    assert listed(ours, "etcd01") == set(NAMES)
    begin(f"etcd04 --learner --peer-urls=http://{address('etcd04')}:2380")
    ours.inv(*add("etcd04", "--yes")).ok()
    is_whole(ours, five, *NAMES, "etcd04")
    begin(f"etcd05 --peer-urls=https://{address('etcd05')}:2380")
    done = ours.inv(*add("etcd05")).ok()
    assert phrase("an earlier run started adding") in done.stderr
    is_whole(ours, five, *NAMES, "etcd04", "etcd05")


def test_add_is_refused_for_a_down_member_or_bad_address(
    ours: Project, five: Hosts
) -> None:
    five.sh("etcd02", "systemctl stop etcd")
    ours.refuses(3, "inv replace-member etcd02", task=add("etcd04"), kind="unhealthy")
    five.sh("etcd02", "systemctl start etcd")
    ours.refuses(
        2,
        "198.18.40.101",
        "etcd01",
        task=("add-member", "x", "--address=198.18.40.101"),
    )
    ours.refuses(2, "--address: ", task=("add-member", "x", "--address=nowhere!"))
    ours.refuses(
        3,
        "198.18.40.9",
        task=("add-member", "x", "--address=198.18.40.9", "--ssh=198.18.40.104"),
    )


@pytest.mark.slow
def test_advice_for_a_down_member_replaces_it_with_the_new_host(
    ours: Project, five: Hosts
) -> None:
    five.sh("etcd02", "systemctl stop etcd")
    login = f"root@{address('etcd04')}"
    refusal = ours.inv("add-member", login).failed(3).stderr
    (command,) = re.findall(r"inv (replace-member etcd02 [^;\n]*)", refusal)
    ours.inv(*shlex.split(command), "--yes").ok()
    ours.inv("add-member", f"root@{address('etcd05')}").ok()
    members = load_config(ours.directory / "config.yaml").members
    assert {member.name: member.ssh for member in members if member.ssh} == {
        "etcd02": login,
        "etcd04": f"root@{address('etcd05')}",
    }
    ours.inv("health").ok()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("where", "program", "when"),
    [
        ("etcd04", "tar", "true"),
        ("etcd04", "systemctl", '[ "$2" = --no-block ]'),
        ("etcd04", "du", "true"),
        ("etcd04", "systemctl", '[ "$1" = enable ]'),
        ("etcd01", "tar", "true"),
    ],
    ids=["its files", "its start", "in sync", "its guard", "the others"],
)
@pytest.mark.parametrize("way", ["finish", "take out"])
def test_killed_add_can_be_finished_or_removed(
    ours: Project, five: Hosts, where: str, program: str, when: str, way: str
) -> None:
    text = (ours.directory / "config.yaml").read_text()
    with Writer(ours) as writer:
        held = five.hold(where, program, when)
        killed_at(ours, held, program, ours.start(*add("etcd04")))
        assert (ours.directory / "config.yaml").read_text() == text
        if way == "finish":
            ours.inv(*add("etcd04")).ok()
        else:
            ours.inv("remove-member", address("etcd04"), "--yes").ok()
    assert writer.lost() == {}
    if way == "finish":
        is_whole(ours, five, *NAMES, "etcd04")
    else:
        is_whole(ours, five, *NAMES)
        assert (ours.directory / "config.yaml").read_text() == text


COPIED = "etc/etcd etc/systemd/system opt/etcd usr/local var/lib/etcd"


@pytest.mark.slow
def test_cloned_disk_joins_as_a_new_member(ours: Project, five: Hosts) -> None:
    """The cloned data is set aside, and the original member keeps running."""
    original, copy = (f"/proc/{five.pid(name)}/root" for name in ("etcd03", "etcd04"))
    five.sh("etcd03", "systemctl stop etcd")
    copying = f"tar -C {original} -c {COPIED} | tar -C {copy} -x"
    subprocess.run(["sh", "-c", copying], check=True, timeout=60)
    five.sh("etcd03", "systemctl start etcd")
    start = (
        "useradd --system --user-group etcd; chown -R etcd /var/lib/etcd /etc/etcd/ssl;"
        " systemctl daemon-reload; systemctl start --no-block etcd"
    )
    five.sh("etcd04", start)
    ours.inv(*add("etcd04")).ok()
    is_whole(ours, five, *NAMES, "etcd04")
