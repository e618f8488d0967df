"""remove-member on real hosts: followers, leaders, dead members and killed runs."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from etcdops.pki.ca import CA
from tests.support.clients.writer import Writer
from tests.support.cluster.members import (
    CLEAN,
    FIVE,
    KEPT,
    REMAINS,
    address,
    give_certificate,
    keep_certificates,
    killed_at,
    let_in,
    listed,
    reread,
)
from tests.support.cluster.restarts import leader
from tests.support.cluster.retire import retire
from tests.support.hosts import BARE, LISTING, NAMES, NEW, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

# Matches only the mv that sets data aside; the lock also moves a file.
ASIDE = 'case "$*" in *aside*) ;; *) false ;; esac'


@pytest.fixture
def ours(project: NewProject) -> Project:
    """A cluster that this test does not share."""
    new = project(ssh={"connect_timeout": 1})
    new.inv("deploy").ok()
    return new


def is_gone(project: Project, name: str) -> None:
    """Assert that ``name`` has left the cluster and config.yaml, with no drift."""
    before = project.config
    reread(project)
    members = [member for member in before["members"] if member["name"] != name]
    assert project.config == {**before, "members": members}
    names = {member["name"] for member in members}
    for other in names:
        assert listed(project, other) == names
    project.inv("del", f"/t/{name}").ok()  # left by an earlier health check
    project.healthy()
    on = sorted(names)
    before_deploy = project.hosts.each(LISTING, on)
    assert project.inv("deploy", "--json").ok().json()["changes"] == []
    assert project.hosts.each(LISTING, on) == before_deploy


@pytest.mark.slow
@pytest.mark.parametrize("who", ["follower", "leader"])
def test_member_is_removed_without_losing_writes(
    ours: Project, hosts: Hosts, who: str
) -> None:
    ours.inv("snapshot.schedule").ok()
    led = leader(ours)
    name = led if who == "leader" else min(set(NAMES) - {led})
    before, text = hosts.listing(), (ours.directory / "config.yaml").read_text()
    pids = hosts.each("systemctl show -P MainPID etcd")
    lines = ours.inv("remove-member", name, "--dry-run").ok().lines
    assert any("etcdctl member remove" in line for line in lines)
    assert any("move-leader" in line for line in lines) == (who == "leader")
    assert (hosts.listing(), (ours.directory / "config.yaml").read_text()) == (
        before,
        text,
    )
    ours.refuses(3, task=("remove-member", name), kind="no-terminal")
    with Writer(ours, fresh=True) as writer:
        done = ours.inv("remove-member", name, "--yes").ok()
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
    assert phrase("will stop if either is down") in done.stderr
    assert writer.lost(without=[address(name)]) == {}
    assert hosts.sh(name, REMAINS) == CLEAN
    others = sorted(set(NAMES) - {name})
    assert hosts.each("systemctl show -P MainPID etcd", others) == {
        other: pids[other] for other in others
    }
    is_gone(ours, name)
    again = ours.inv("remove-member", name, "--yes").ok()
    assert phrase("nothing to do") in again.stdout
    hosts.lab.off(name)
    hosts.lab.on(name)
    assert hosts.sh(name, REMAINS) == CLEAN


def test_only_the_dead_member_is_removable_and_it_cannot_rejoin(
    ours: Project, hosts: Hosts
) -> None:
    def refuses(name: str, kind: str, *words: str) -> None:
        on = NAMES[:2]
        before, text = (
            hosts.each(LISTING, on),
            (ours.directory / "config.yaml").read_text(),
        )
        ours.inv("remove-member", name, "--yes").failed(3, *words)
        assert kind in ours.refusal_kinds()
        assert (
            hosts.each(LISTING, on),
            (ours.directory / "config.yaml").read_text(),
        ) == (
            before,
            text,
        )

    keep_certificates(hosts, "etcd03")
    assert {
        f"{name} {port}" for name in NAMES for port in ("etcdctl", "2380 peer")
    } <= {*let_in(ours, "etcd03")}
    hosts.lab.off("etcd03")
    refuses("etcd01", "would-lose-quorum")
    hosts.sh("etcd02", "systemctl stop etcd")
    refuses("etcd03", "no-quorum", "198.18.40.103:22")
    ours.inv("remove-member", "etcd09").failed(2, "etcd09")
    hosts.sh("etcd02", "systemctl start etcd")
    assert phrase("nothing to do") in ours.inv("remove-member", "etcd09").ok().stdout

    with Writer(ours) as writer:
        # Each attempt to write through the dead member takes seconds.
        hosts.eventually(lambda: len(writer.acknowledged) > 1)
        planned = ours.inv("remove-member", "etcd03", "--dry-run").ok().lines
        # Two members cannot restart to close the writer's connections.
        done = ours.inv("remove-member", "etcd03", "--yes").failed(5)
        ours.has_done(planned)
    assert writer.lost(without=[address("etcd03")]) == {}
    assert RETIRE_MEMBER in done.stderr
    is_gone(ours, "etcd03")
    hosts.lab.on("etcd03")
    hosts.eventually(
        lambda: (
            "revoked"
            in hosts.sh("etcd01", "journalctl -u etcd --since=-10s --output=cat")
        )
    )
    # Without a leader, the removed member never becomes ready.
    assert hosts.sh("etcd03", "systemctl is-active etcd; true") == "activating"
    assert listed(ours, "etcd01") == {"etcd01", "etcd02"}
    assert let_in(ours, "etcd03") == []
    retire(hosts, "etcd03", frees_host=True)
    keys = "grep -rls 'PRIVATE KEY' /etc/etcd"
    assert hosts.sh("etcd03", f"{keys}; systemctl is-enabled etcd; true") == "masked"


@pytest.mark.slow
def test_five_members_with_one_down_shrink_only_with_quorum(
    project: NewProject, five: Hosts
) -> None:
    five.each(BARE, FIVE)
    new = project(
        members=[{"name": name, "address": address(name)} for name in FIVE],
        ssh={"connect_timeout": 1},
    )
    new.inv("deploy").ok()
    five.sh("etcd05", "systemctl stop etcd")
    with Writer(new, fresh=True) as writer:
        five.eventually(lambda: writer.acknowledged)
        for name, left in (("etcd04", 4), ("etcd03", 3)):
            new.inv("remove-member", name, "--yes").ok()
            assert len(listed(new, "etcd01")) == left
        new.inv("remove-member", "etcd02", "--yes").failed(3)
        assert new.refusal_kinds() == {"would-lose-quorum": ["etcd02"]}
        new.inv("remove-member", "etcd05", "--yes").ok()  # the dead member
    assert writer.lost(without=[address(name) for name in FIVE[2:]]) == {}
    reread(new)
    assert (
        {member["name"] for member in new.config["members"]}
        == listed(new, "etcd01")
        == {"etcd01", "etcd02"}
    )


@pytest.mark.slow
def test_cluster_shrinks_to_one_member_and_no_further(ours: Project) -> None:
    with Writer(ours, fresh=True) as writer:
        ours.inv("remove-member", "etcd01", "--yes").ok()
        is_gone(ours, "etcd01")
        ours.inv("remove-member", "etcd03", "--yes").ok()
    assert writer.lost(without=[address("etcd01"), address("etcd03")]) == {}
    is_gone(ours, "etcd03")
    text = (ours.directory / "config.yaml").read_text()
    ours.inv("remove-member", "etcd02", "--yes").failed(3)
    assert ours.refusal_kinds() == {"only-member": ["etcd02"]}
    assert (ours.directory / "config.yaml").read_text() == text
    ours.healthy()


@pytest.mark.slow
def test_removal_by_hand_is_finished(ours: Project, hosts: Hosts) -> None:
    id_ = json.loads(ours.etcdctl("etcd01", "endpoint status --write-out=json"))[0][
        "Status"
    ]["header"]["member_id"]
    # etcd rejects this until the members have been connected for 5 s.
    hosts.eventually(
        lambda: (
            "removed from"
            in ours.etcdctl("etcd02", f"member remove {id_:x} 2>&1 || true")
        )
    )
    hosts.eventually(
        lambda: hosts.sh("etcd01", "systemctl is-active etcd; true") == "inactive"
    )
    ours.inv("deploy").failed(3, "etcd01")
    lines = ours.inv("remove-member", "etcd01", "--dry-run").ok().lines
    assert not any("etcdctl" in line for line in lines)
    ours.inv("remove-member", "etcd01", "--yes").ok()
    assert hosts.sh("etcd01", REMAINS) == CLEAN
    is_gone(ours, "etcd01")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("where", "program", "when"),
    [
        ("etcd03", "mkdir", "true"),
        ("etcd03", "mv", "true"),
        ("etcd03", "rm", "true"),
    ],
    ids=["before its data", "its data", "its files"],
)
def test_removal_resumes_after_its_host_script_is_killed(
    ours: Project, hosts: Hosts, where: str, program: str, when: str
) -> None:
    held = hosts.hold(where, program, when)
    killed_at(ours, held, program, ours.start("remove-member", "etcd03", "--yes"))
    assert json.loads((ours.directory / "config.yaml").read_text()) == ours.config
    ours.inv("remove-member", "etcd03", "--yes").ok()
    assert hosts.sh("etcd03", REMAINS) == CLEAN
    is_gone(ours, "etcd03")


@pytest.mark.slow
def test_config_edited_during_removal_is_not_overwritten(
    ours: Project, hosts: Hosts
) -> None:
    held = hosts.hold("etcd03", "mv", when=ASIDE)
    run = ours.start("remove-member", "etcd03", "--yes")
    held.reached()
    path = ours.directory / "config.yaml"
    text = "# note\n" + path.read_text()
    path.write_text(text)
    held.release()
    run.end().failed(3)
    assert "config-changed" in ours.refusal_kinds()
    assert path.read_text() == text
    ours.inv("remove-member", "etcd03", "--yes").ok()
    assert path.read_text().startswith("# note\n")
    assert "etcd03" not in path.read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "one_ca"),
    [("3.4.23", False), ("3.5.30", True), (VERSION, True), (NEW, False)],
)
def test_revoked_client_and_removed_member_lose_access(
    project: NewProject, hosts: Hosts, version: str, one_ca: bool
) -> None:
    """If the operator chooses a single CA, a client can also act as a member."""
    new = project(version=version)
    if one_ca:
        ca = CA.create("company", "ecdsa-p256", timedelta(days=365), datetime.now(UTC))
        (new.directory / "pki").mkdir()
        for stem in ("ca", "peer-ca"):
            (new.directory / f"pki/{stem}.pem").write_bytes(ca.certificate_pem)
            (new.directory / f"pki/{stem}-key.pem").write_bytes(ca.key_pem or b"")
    new.inv("deploy").ok()
    new.inv("client.add", "shop", "--prefix=/shop/", "--unenforced").ok()
    processes = hosts.each("systemctl show -P MainPID etcd", ["etcd01", "etcd02"])
    give_certificate(new, "etcd03", "shop")
    doors = [
        "etcdctl",
        "2379 server",
        "2379 client",
        *(["2380 peer", "2380 client"] if one_ca else []),
    ]
    assert let_in(new, "etcd03") == [
        f"{name} {door}" for name in NAMES for door in doors
    ]
    new.inv("client.revoke", "shop", "--yes").ok()
    assert let_in(new, "etcd03") == []
    hosts.sh("etcd03", f"rm -r {KEPT}")
    keep_certificates(hosts, "etcd03")
    assert len(let_in(new, "etcd03")) >= 3 * 4
    done = new.inv("remove-member", "etcd03", "--yes").ok()
    assert phrase("still grant access to") not in done.stderr
    assert let_in(new, "etcd03") == []
    assert (
        hosts.each("systemctl show -P MainPID etcd", ["etcd01", "etcd02"]) == processes
    )
    is_gone(new, "etcd03")
    new.inv("add-member", "etcd03", f"--address={address('etcd03')}").ok()
    reread(new)
    assert let_in(new, "etcd03") == []
    assert len(let_in(new, "etcd03", "/etc/etcd/ssl")) >= 3 * 4
