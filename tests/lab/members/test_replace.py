"""The replace-member task on real hosts, while clients write."""

import pytest

from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.by_hand import restore_with_flags
from tests.support.cluster.members import (
    CLEAN,
    FIVE,
    REMAINS,
    address,
    cut_off,
    is_whole,
    keep_certificates,
    killed_at,
    let_in,
    listed,
    members,
)
from tests.support.cluster.restarts import leader
from tests.support.hosts import BARE, NAMES, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

OTHERS = ("etcd01", "etcd03")
DATA = "/var/lib/etcd/default.etcd"


def test_wiped_member_is_replaced_even_if_the_leader_dies(
    ours: Project, five: Hosts
) -> None:
    old = members(ours, "etcd01")["etcd02"]
    keep_certificates(five, "etcd02")
    five.sh(
        "etcd02",
        "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf"
        " /var/lib/etcd/default.etcd",
    )
    five.sh("etcd02", "systemctl reset-failed etcd; systemctl start etcd; true")
    # The unit's guard keeps the member from starting without its data.
    assert five.sh("etcd02", "systemctl is-active etcd; true") == "inactive"
    ours.inv("deploy").failed(3, "etcd02: ", "inv status")
    assert ours.refusal_kinds()["data-gone"] == ["etcd02"]
    with Writer(ours) as writer:
        five.eventually(lambda: writer.acknowledged)
        before, text = five.listing(), (ours.directory / "config.yaml").read_text()
        lines = ours.inv("replace-member", "etcd02", "--dry-run").ok().lines
        assert any(f"etcdctl member remove {old:x}" in line for line in lines)
        ours.refuses(3, task=("replace-member", "etcd02"), kind="no-terminal")
        assert (five.listing(), (ours.directory / "config.yaml").read_text()) == (
            before,
            text,
        )
        ours.as_planned("replace-member", "etcd02", "--yes")
    assert writer.lost() == {}
    assert members(ours, "etcd01")["etcd02"] != old
    assert let_in(ours, "etcd02") == []  # the new member has keys of its own
    assert (ours.directory / "config.yaml").read_text() == text
    is_whole(ours, five, *NAMES)
    assert (
        ours.inv("replace-member", "etcd02")
        .ok()
        .lines[0]
        .startswith(phrase("nothing to do"))
    )
    ours.inv("snapshot.schedule").ok()
    five.each(BARE, ("etcd02",))  # simulates a new host
    ours.inv("deploy").failed(3, "etcd02: ", "inv status")
    assert ours.refusal_kinds()["data-lost"] == ["etcd02"]
    led = next(
        name
        for name in OTHERS
        if members(ours, name)[name] == kept.status(ours, name)["leader"]
    )
    with Writer(ours, fresh=True) as writer:
        held = five.hold("etcd02", "du")  # holds the run while the learner catches up
        run = ours.start("replace-member", "etcd02", "--yes")
        held.reached()
        five.sh(led, "systemctl kill -s KILL etcd")
        held.release()
        done = run.end().ok()
    assert writer.lost() == {}
    assert five.sh("etcd02", "systemctl is-active etcdops-backup.timer") == "active"
    assert "etcdops-backup" not in done.stderr
    assert len(done.lines) == 1
    assert phrase("could not promote") not in done.stderr
    ours.inv("snapshot.unschedule").ok()
    is_whole(ours, five, *NAMES)


@pytest.mark.slow
def test_member_is_replaced_while_the_leader_regards_a_peer_as_inactive(ours, five):
    """A host that comes back online can leave the leader in this state indefinitely.

    That takes a race (etcd issue 14523), so the test blocks the leader's connections to
    the peer instead. Raft keeps working over the connections that the peer opens.
    """
    led = leader(ours)
    peer, lost = (name for name in NAMES if name != led)
    rule = f"to {address(peer)} dport 2380 unreachable"
    five.sh(led, f"ip rule add {rule}")
    try:
        # A graceful stop would hang on the blocked connections.
        five.sh(peer, "systemctl kill -s KILL etcd; systemctl restart etcd")
        five.sh(lost, f"systemctl stop etcd; rm -r {DATA}")
        ours.inv("replace-member", lost, "--yes").ok()
    finally:
        five.sh(led, f"ip rule del {rule}")
    is_whole(ours, five, *NAMES)


def wait_for_next_crash(hosts: Hosts, name: str) -> None:
    """Wait for etcd to crash, after which systemd leaves it down for 5 s.

    A task that probes the host during a start attempt cannot see the cause.
    """
    show = "systemctl show etcd --value -p NRestarts,SubState"
    before = hosts.sh(name, show).split()[0]

    def has_crashed_again() -> bool:
        restarts, state = hosts.sh(name, show).split()
        return restarts != before and state == "auto-restart"

    hosts.eventually(has_crashed_again)


def test_manually_restored_member_is_detected_and_replaced(
    ours: Project, five: Hosts
) -> None:
    """The member is missing writes that it acknowledged, so it cannot start."""
    with Writer(ours) as writer:
        writer.goes_on()
        ours.etcdctl("etcd02", "snapshot save /root/old.db >/dev/null 2>&1")
        writer.goes_on(50)
        restore_with_flags(five, "etcd02", "/root/old.db")
        five.eventually(
            lambda: five.sh("etcd02", "systemctl show etcd -P NRestarts") != "0"
        )
        writer.goes_on()
        ours.inv("health").failed(5, "error: etcd02: ")
        ours.inv("check-data").failed(5, "etcd02" + phrase(" reported no data hash"))
        wait_for_next_crash(five, "etcd02")
        ours.inv("restart").failed(3)
        assert ours.refusal_kinds()["data-gone"] == ["etcd02"]
        wait_for_next_crash(five, "etcd02")
        ours.inv("start").failed(3, "etcd02: ", "inv status")
        ours.inv("status").failed(5, "inv replace-member etcd02")
        assert ours.inv("backup", "--json").ok().json()["member"] != "etcd02"
        five.sh("etcd02", "systemctl stop etcd")
        ours.inv("replace-member", "etcd02", "--yes").ok()
        writer.goes_on()
    assert writer.lost() == {}
    assert ours.inv("check-data", "--json").ok().json()["same"]
    is_whole(ours, five, *NAMES)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["etcd02", "etcd04"], ids=["same name", "another name"]
)
def test_lost_host_that_returns_during_replacement_is_cleaned(
    ours: Project, five: Hosts, name: str
) -> None:
    """The host returns after its member's removal, before the new one is promoted."""
    task = ["replace-member", "etcd02", f"--address={address('etcd04')}", "--yes"]
    task += [f"--with={name}"] if name != "etcd02" else []
    old = members(ours, "etcd01")["etcd02"]
    five.lab.off("etcd02")
    with Writer(ours) as writer:
        held = five.hold("etcd04", "du")
        run = ours.start(*task)
        held.reached()
        assert old not in members(ours, "etcd01").values()
        five.lab.on("etcd02")
        five.eventually(
            lambda: (
                "revoked"
                in five.sh("etcd01", "journalctl -u etcd --since=-10s --output=cat")
            )
        )
        held.release()
        done = run.end().ok()
    assert name in done.lines[0] and address("etcd04") in done.lines[0]
    assert writer.lost(without=[address("etcd02")]) == {}
    assert five.sh("etcd02", REMAINS) == CLEAN
    is_whole(ours, five, *OTHERS, name)
    assert ours.inv(*task).ok().lines[0].startswith(phrase("nothing to do"))


@pytest.mark.slow
def test_replacement_needs_quorum_and_network_and_can_resume(
    ours: Project, five: Hosts
) -> None:
    five.sh("etcd03", "systemctl stop etcd")
    done = ours.inv("replace-member", "etcd03", "--dry-run").ok()
    assert phrase("still has its data") in done.stderr and "inv start" in done.stderr
    five.lab.off("etcd02")
    text = (ours.directory / "config.yaml").read_text()
    task = ("replace-member", "etcd02", f"--address={address('etcd04')}", "--yes")
    ours.inv(*task).failed(3)
    assert "no-quorum" in ours.refusal_kinds()
    five.sh("etcd03", "systemctl start etcd")
    assert (ours.directory / "config.yaml").read_text() == text
    with cut_off(five, "etcd04"):
        ours.inv(*task).failed(3)
        assert "port-closed" in ours.refusal_kinds()
    assert listed(ours, "etcd01") == set(NAMES)
    # The network fails after the preflight check, so the old member is removed and the
    # new one never starts. The same command resumes once the network works.
    held = five.hold("etcd04", "systemctl", '[ "$2" = --no-block ]')
    replacing = ours.start(*task)
    held.reached(120)
    with cut_off(five, "etcd04"):
        held.release()
        replacing.end().failed(4, phrase("has not been added"))
    assert listed(ours, "etcd01") == set(OTHERS)
    assert (ours.directory / "config.yaml").read_text() == text
    done = ours.inv(*task).ok()
    assert RETIRE_MEMBER in done.stderr
    five.lab.on("etcd02")
    # The old member never finds a leader.
    five.eventually(
        lambda: five.sh("etcd02", "systemctl is-active etcd; true") == "activating"
    )
    is_whole(ours, five, *NAMES)


@pytest.mark.slow
@pytest.mark.parametrize("program", ["mv", "tar"], ids=["its data", "its files"])
def test_replacement_resumes_after_its_host_script_is_killed(
    ours: Project, five: Hosts, program: str
) -> None:
    """The crash matrix kills only the task, and lets the host script finish."""
    five.sh(
        "etcd02",
        "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf"
        " /var/lib/etcd/default.etcd",
    )
    with Writer(ours) as writer:
        held = five.hold("etcd02", program)
        killed_at(ours, held, program, ours.start("replace-member", "etcd02", "--yes"))
        ours.inv("replace-member", "etcd02", "--yes").ok()
    assert writer.lost() == {}
    is_whole(ours, five, *NAMES)


@pytest.mark.slow
def test_stale_config_is_refused_before_a_member_is_removed(ours, five):
    """Another operator added a member from a different project directory."""
    path = ours.directory / "config.yaml"
    old = path.read_text()
    ours.inv("add-member", "etcd04", address("etcd04")).ok()
    new = path.read_text()
    before = members(ours, "etcd02")
    path.write_text(old)
    task = ("replace-member", "etcd01", "etcd05", address("etcd05"), "--yes")
    ours.refuses(3, "etcd04", task=task, kind="not-in-config")
    ours.inv("add-member", "etcd05", address("etcd05")).failed(3, "etcd04")
    assert members(ours, "etcd02") == before
    path.write_text(new)
    ours.inv(*task).ok()
    assert listed(ours, "etcd02") == set(FIVE[1:])


@pytest.mark.slow
@pytest.mark.parametrize("version", [VERSION, "3.5.16"])
def test_two_lost_members_of_five_are_replaced(
    project: NewProject, five: Hosts, version: str
) -> None:
    five.each(BARE, FIVE)
    ours = project(
        version=version,
        members=[{"name": name, "address": address(name)} for name in FIVE],
    )
    ours.inv("deploy").ok()
    five.each(
        f"systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf {DATA}", FIVE[3:]
    )
    task = ("replace-member", "etcd04", "--yes")
    with Writer(ours) as writer:
        if version == VERSION:
            warning = phrase("another member is not healthy: ") + "etcd05"
            assert warning in ours.inv(*task).ok().stderr
            ours.inv("replace-member", "etcd05", "--yes").ok()
        else:
            # Before 3.5.30, etcd accepts no new member while any member is down.
            ours.refuses(3, "etcd05", task=task, kind="other-member-down")
            assert listed(ours, "etcd01") == set(FIVE)
            # No member can restart to close the writer's connections yet.
            incomplete = phrase("the revocation is incomplete")
            ours.inv("remove-member", "etcd05", "--yes").failed(5, incomplete)
            ours.inv(*task).ok()
            ours.inv("add-member", "etcd05", f"--address={address('etcd05')}").ok()
    assert writer.lost() == {}
    is_whole(ours, five, *FIVE)


@pytest.mark.slow
def test_healthy_members_are_renamed_on_their_own_hosts(
    ours: Project, five: Hosts
) -> None:
    """etcd03 is a follower when it is renamed, and etcd01 is the leader."""
    ours.inv("put", "/kept", "yes").ok()
    ours.inv("move-leader", "etcd01").ok()
    ours.inv("replace-member", "etcd03", "db3", address("etcd03"), "--yes").ok()
    ours.inv("replace-member", "etcd01", "db1", address("etcd01"), "--yes").ok()
    is_whole(ours, five, "db1", "etcd02", "db3")
    assert ours.etcdctl("etcd01", "get /kept --print-value-only") == "yes"
