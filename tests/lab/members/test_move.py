"""move-member on real hosts: a member changes its address and keeps its data."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.addresses import (
    CHANGE,
    FURTHER,
    flush_arp_cache,
    new_address,
)
from tests.support.cluster.members import address, is_whole, killed_at, members
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.hosts import members as section
from tests.support.phrases import phrase
from tests.support.projects import NewProject

NEW = "198.18.40.113"


@pytest.fixture
def moving(project: NewProject, hosts: Hosts) -> Iterator[NewProject]:
    """A project factory for hosts whose SSH keys are also known at new addresses."""
    known = (hosts.directory / "lab/known_hosts").read_text()
    lines = [
        line.replace("198.18.40.10", "198.18.40.11") for line in known.splitlines()
    ]
    # Remove etcd03's extra address. No certificate covers it, so etcd must not use it
    # as a source address.
    hosts.sh("etcd03", f"ip address del {FURTHER}", check=False)
    file = hosts.directory / "known_there"
    file.write_text("\n".join([known, *lines, ""]))

    def new(**sections: object) -> Project:
        made: Project = project(
            **{"ssh": {"connect_timeout": 1, "known_hosts": str(file)}, **sections}
        )
        made.inv("deploy").ok()
        return made

    yield new
    for name in NAMES:
        hosts.sh(
            name, CHANGE.format(new=address(name), old=new_address(name)), check=False
        )
    hosts.sh("etcd03", f"ip address add {FURTHER}", check=False)


@pytest.mark.slow
def test_member_moves_with_its_data(moving: NewProject, hosts: Hosts) -> None:
    ours = moving()
    ids, inode = (
        members(ours, "etcd01"),
        hosts.sh("etcd03", "stat -c %i /var/lib/etcd/default.etcd"),
    )
    task = ("move-member", "etcd03", f"--address={NEW}")
    ours.inv(*task, "--dry-run").failed(4, f"{NEW}:22: ")
    hosts.sh("etcd03", f"ip address add {NEW}/24 dev host0")
    flush_arp_cache()  # a connection that joins the dry run's lookup fails with it
    ours.refuses(3, address("etcd03"), task=task, kind="old-address")
    hosts.sh("etcd03", f"ip address del {address('etcd03')}/24 dev host0")
    with Writer(ours) as writer:
        hosts.eventually(lambda: writer.acknowledged)
        lines = ours.inv(*task, "--dry-run").ok().lines
        assert any(
            f"etcdctl member update {ids['etcd03']:x} --peer-urls=https://{NEW}:2380"
            in line
            for line in lines
        )
        ours.as_planned(*task)
    assert writer.lost(without=[address("etcd03")]) == {}
    is_whole(ours, hosts, *NAMES)
    assert members(ours, "etcd01") == ids
    assert hosts.sh("etcd03", "stat -c %i /var/lib/etcd/default.etcd") == inode
    assert phrase("nothing to do") in ours.inv("move-member", "etcd03").ok().stdout


@pytest.mark.slow
def test_source_address_missing_from_the_certificate_is_refused(
    moving: NewProject, hosts: Hosts
) -> None:
    ours = moving()
    hosts.sh("etcd03", f"ip address add {FURTHER}; ip address add {NEW}/24 dev host0")
    hosts.sh("etcd03", f"ip address del {address('etcd03')}/24 dev host0")
    task = ("move-member", "etcd03", f"--address={NEW}")
    source = FURTHER.partition("/")[0]
    ours.refuses(3, source, task=task, kind="unnamed-source-address")
    ours.config["members"][2]["names"] = [source]
    ours.write()
    ours.inv(*task).ok()
    is_whole(ours, hosts, *NAMES)


@pytest.mark.slow
def test_recover_is_required_when_all_addresses_change(
    moving: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """No member can find its peers, so every other task must point to recover."""
    ours = moving(backup={"dir": str(tmp_path / "store")})
    ours.inv("put", "/kept", "yes").ok()
    for name in NAMES:  # as after a reboot: etcd cannot listen
        change = CHANGE.format(new=new_address(name), old=address(name))
        hosts.sh(name, f"{change}; systemctl restart --no-block etcd")
    text = (ours.directory / "config.yaml").read_text()
    for name in NAMES:
        text = text.replace(address(name), new_address(name))
    (ours.directory / "config.yaml").write_text(text)
    for task in (
        ["deploy"],
        ["start"],
        ["move-member", "etcd01", f"--address={new_address('etcd01')}"],
    ):
        ours.inv(*task).failed(3, phrase("the hosts have new addresses"), "inv recover")
    done = ours.inv("recover", "--yes").ok()
    assert phrase("only writes that reached no survivor") in done.stderr
    assert ours.inv("get", "/kept").ok().lines == ["yes"]
    is_whole(ours, hosts, *NAMES)


@pytest.mark.slow
def test_stopped_member_moves_to_the_address_in_config(
    moving: NewProject, hosts: Hosts
) -> None:
    ours = moving()
    hosts.sh(
        "etcd03",
        f"systemctl stop etcd; {CHANGE.format(new=NEW, old=address('etcd03'))}",
    )
    text = (ours.directory / "config.yaml").read_text().replace(address("etcd03"), NEW)
    (ours.directory / "config.yaml").write_text(text)
    ours.inv("deploy").failed(3, f"inv move-member etcd03 --address={NEW}")
    ours.inv("move-member", "etcd03").ok()
    assert (ours.directory / "config.yaml").read_text() == text
    is_whole(ours, hosts, *NAMES)


@pytest.mark.slow
def test_stopped_cluster_is_started_for_a_move_as_advised(
    moving: NewProject, hosts: Hosts
) -> None:
    """Until the move, the member that has stayed cannot become ready."""
    names = "etcd01", "etcd03"
    ours = moving(members=section(*names))
    ours.inv("stop", "--yes").ok()
    hosts.sh("etcd03", CHANGE.format(new=NEW, old=address("etcd03")))
    config = ours.directory / "config.yaml"
    config.write_text(config.read_text().replace(address("etcd03"), NEW))
    commands = "start etcd01", f"move-member etcd03 --address={NEW}"
    ours.inv("deploy").failed(3, *(f"inv {command}" for command in commands))
    for command in commands:
        ours.inv(*command.split()).ok()
    is_whole(ours, hosts, *names)


@pytest.mark.slow
@pytest.mark.parametrize(
    "names", [("etcd03",), ("etcd01", "etcd03")], ids=["one", "two"]
)
def test_member_needed_for_quorum_can_move(
    moving: NewProject, hosts: Hosts, names: tuple[str, ...]
) -> None:
    ours = moving(members=section(*names))
    ours.inv("put", "/kept", "yes").ok()
    hosts.sh(
        "etcd03",
        f"systemctl stop etcd; {CHANGE.format(new=NEW, old=address('etcd03'))}",
    )
    ours.inv("move-member", "etcd03", f"--address={NEW}").ok()
    assert ours.inv("get", "/kept").ok().lines == ["yes"]
    is_whole(ours, hosts, *names)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("where", "program", "when"),
    [
        ("etcd03", "tar", "true"),
        ("etcd03", "systemctl", '[ "$1" = start ]'),
        ("etcd01", "tar", "true"),
    ],
    ids=["its files", "its start", "the others"],
)
def test_killed_move_resumes(
    moving: NewProject, hosts: Hosts, where: str, program: str, when: str
) -> None:
    ours = moving()
    hosts.sh(
        "etcd03",
        f"systemctl stop etcd; {CHANGE.format(new=NEW, old=address('etcd03'))}",
    )
    with Writer(ours) as writer:
        held = hosts.hold(where, program, when)
        killed_at(
            ours, held, program, ours.start("move-member", "etcd03", f"--address={NEW}")
        )
        ours.inv("move-member", "etcd03", f"--address={NEW}").ok()
    assert writer.lost(without=[address("etcd03")]) == {}
    is_whole(ours, hosts, *NAMES)
