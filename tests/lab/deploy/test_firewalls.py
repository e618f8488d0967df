"""Hosts with RHEL's defaults, especially firewalld, and the same hosts with ufw."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from etcdops.config.load import load_config
from etcdops.tasks.lab import network
from etcdops.tasks.lab.host_kind import ENTERPRISE
from tests.support.cluster.addresses import CHANGE, flush_arp_cache
from tests.support.hosts import START_FIREWALLD, Hosts, Project
from tests.support.phrases import phrase
from tests.support.process import Done

ADDRESS = {f"etcd{number:02d}": network.address(number) for number in (4, 5, 6)}
ALL = FIRST, SECOND, THIRD = tuple(ADDRESS)
CLIENT = "etcd01"  # a host in the same network, without a member
NETWORK = f"{network.IPV4}.0/24"
INSTALL_TAR = "dnf -y install tar"
MOVED = {name: address.replace(".10", ".11") for name, address in ADDRESS.items()}
NEW_HOST_KEYS = {"host_keys": "accept-new", "known_hosts": "known_hosts"}
SET_UP = ("gen-ca", "gen-server-cert", "install", "distribute", "configure", "start")


@pytest.fixture
def new(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    """Yield a project for three new hosts on which only SSH is open."""
    hosts.bare()
    # An earlier test may have given one of the MOVED addresses to a different host.
    flush_arp_cache()
    with hosts.more(6, kinds=[ENTERPRISE]):
        hosts.each(START_FIREWALLD, ALL)
        ssh = {"user": "ops", "command_timeout": 120, "connect_timeout": 10}
        yield Project(hosts, tmp_path, members=members(*ALL), ssh=ssh)


def members(*names: str) -> list[dict[str, str]]:
    return [{"name": name, "address": ADDRESS[name]} for name in names]


def configure(project: Project, **sections: object) -> None:
    project.config |= sections
    project.write()


def open_ports(hosts: Hosts, source: str, name: str) -> list[int]:
    """Return the etcd ports on ``name`` that the host ``source`` can connect to."""
    connect = f"timeout 3 bash -c 'exec 3<>/dev/tcp/{ADDRESS[name]}/$0' $port"
    script = f"for port in 2379 2380; do ! {connect} || echo $port; done"
    return [*map(int, hosts.sh(source, script).split())]


def peers(hosts: Hosts, name: str) -> set[str]:
    """Return the addresses that firewalld allows on the peer port."""
    running, permanent = (
        set(re.findall(r'"([\d.]+)/32" port port="2380"', hosts.sh(name, command)))
        for command in (
            "firewall-cmd --list-rich-rules",
            "firewall-cmd --permanent --list-rich-rules",
        )
    )
    assert running == permanent
    return running


def closed(port: int, firewall: str = "firewalld") -> str:
    """Return the fragment that identifies a closed port and its firewall."""
    return phrase(f"{firewall} blocks port {port}")


def refused(project: Project, task: Sequence[str], *words: str) -> Done:
    """Run a task that must refuse because of a closed port, and change nothing."""
    before = project.hosts.listing(ALL)
    done = project.inv(*task).failed(3, *words)
    print(done.stderr)
    assert [*project.refusal_kinds()] == ["port-closed"]
    assert project.hosts.listing(ALL) == before
    return done


def type_advice(hosts: Hosts, done: Done) -> None:
    """Run the commands that the hints recommend, on the hosts that each line names."""
    # Problems that share a hint are on consecutive lines, and the last has the hint.
    lines = r"(?:^\w+: [^;\n]+\n)*^\w+: .*"
    pattern = rf"(?m)({lines}); on {phrase('each host listed')}: ([^;\n]+)"
    advice = re.findall(pattern, done.stderr)
    assert advice, done
    for problems, command in advice:
        prefixes = re.findall(r"(?m)^\w+: ([\w, ]+): ", problems)
        named = ", ".join(prefixes).split(", ")
        hosts.each(command, [name for name in ALL if name in named])


def firewall_of_init(project: Project) -> object:
    """Run init with working SSH access, and return the firewall section it writes."""
    home = project.directory / "home"
    (home / ".ssh").mkdir(parents=True)
    (home / ".ssh/config").write_text(f"IdentityFile {project.config['ssh']['key']}\n")
    project.env = {"HOME": str(home), "ETCDOPS_CONFIG": str(home / "config.yaml")}
    print(project.inv("init", *(f"ops@{ip}" for ip in ADDRESS.values())).ok().stderr)
    project.env = {}
    return load_config(home / "config.yaml").model_dump()["firewall"]


@pytest.mark.slow
def test_guide_steps_work_with_firewalld(new: Project, hosts: Hosts) -> None:
    new.inv("deploy").failed(3, f"ssh all '{INSTALL_TAR}'")
    assert "missing-programs" in new.refusal_kinds()
    new.inv("ssh", "all", INSTALL_TAR).ok()

    configure(new, firewall=firewall_of_init(new))
    assert new.config["firewall"] == {"clients": [NETWORK]}
    for step in SET_UP:
        new.inv(step).ok()
    assert open_ports(hosts, CLIENT, FIRST) == [2379]

    new.inv("move-leader", SECOND).ok()
    new.inv("remove-member", THIRD, "--yes").ok()
    assert open_ports(hosts, THIRD, FIRST) == [2379]
    new.inv("add-member", THIRD, ADDRESS[THIRD]).ok()
    assert open_ports(hosts, THIRD, FIRST) == [2379, 2380]

    new.inv("put", "/kept", "before").ok()
    new.inv("backup").ok()
    new.inv("put", "/kept", "after").ok()
    new.inv("restore", "latest", "--yes").ok()
    assert new.inv("get", "/kept").ok().lines == ["before"]
    new.inv("status").ok()
    # firewall-cmd is slow to start, so a deploy without changes must not run it.
    hosts.each("ln -sf false /usr/bin/firewall-cmd", ALL)
    assert new.inv("deploy", "--json").ok().json()["changes"] == []


@pytest.mark.slow
def test_reboot_is_refused_without_permanent_rules(new: Project, hosts: Hosts) -> None:
    hosts.each(INSTALL_TAR, ALL)
    refused(new, ["deploy"], closed(2380))
    hosts.each("firewall-cmd --add-port=2379-2380/tcp", ALL)
    new.inv("deploy").ok()
    at_boot = "firewalld" + phrase(f" will close port {2379}")
    assert at_boot in new.inv("doctor", "--json").failed(5).stdout
    type_advice(hosts, refused(new, ["reboot", SECOND], at_boot))
    new.inv("reboot", SECOND).ok()

    reason = f"{SECOND}: {closed(2379)}"
    closing = "--before=firewall-cmd --permanent --remove-port=2379/tcp"
    print(new.inv("reboot", SECOND, closing).failed(4, reason).stderr)
    status = new.inv("status").failed(5, reason)
    assert phrase(f"{2} of {3} members") in status.stdout
    type_advice(hosts, status)
    new.inv("status").ok()

    hosts.sh(THIRD, "systemctl stop firewalld")  # but it stays enabled
    done = new.inv("reboot", THIRD).failed(3, at_boot)
    type_advice(hosts, done)
    new.inv("reboot", THIRD).ok()


@pytest.mark.slow
def test_tasks_refuse_hosts_with_closed_ports(new: Project, hosts: Hosts) -> None:
    hosts.each(INSTALL_TAR, ALL)
    new.config["ssh"] |= NEW_HOST_KEYS
    configure(new, members=members(FIRST))
    assert closed(2379) in new.inv("check", "--json").failed(5).stdout
    refused(new, ["deploy"], closed(2379), "config firewall.clients '[]'")
    new.inv("config", "firewall.clients", "[]").ok()
    new.inv("deploy", "--dry-run").ok()
    new.write()  # removes that key again
    hosts.sh(FIRST, "firewall-cmd --add-service=etcd-client")
    new.inv("deploy").ok()
    new.inv("put", "/kept", "yes").ok()
    new.inv("backup").ok()

    add = ["add-member", SECOND, ADDRESS[SECOND]]
    type_advice(hosts, refused(new, add, closed(2380)))
    new.inv(*add).ok()
    replace = ["replace-member", SECOND, ADDRESS[THIRD], "--yes"]
    refused(new, replace, ADDRESS[THIRD], closed(2379))
    assert len(new.inv("members", "--json").ok().json()) == 2

    hosts.sh(SECOND, CHANGE.format(new=MOVED[SECOND], old=ADDRESS[SECOND]))
    hosts.sh(SECOND, "firewall-cmd --remove-port=2379/tcp")
    move = ["move-member", SECOND, f"--address={MOVED[SECOND]}", "--yes"]
    refused(new, move, MOVED[SECOND], closed(2379))

    hosts.each("systemctl stop etcd", [FIRST, SECOND])
    configure(new, members=members(FIRST, THIRD))
    refused(new, ["recover", "--yes"], f"{THIRD}: {closed(2380)}")
    configure(new, members=members(THIRD))
    restore = ["restore", "latest", "--yes"]
    refused(new, restore, closed(2379))
    configure(new, firewall={"clients": [NETWORK]})
    new.as_planned(*restore)
    assert open_ports(hosts, CLIENT, THIRD) == [2379]
    assert new.inv("get", "/kept").ok().lines == ["yes"]


@pytest.mark.slow
def test_rules_follow_the_members(new: Project, hosts: Hosts) -> None:
    hosts.each(INSTALL_TAR, ALL)
    hosts.sh(FIRST, "firewall-cmd --add-port=5432/tcp")  # a reload would delete it
    # Put the client in a different zone from the members.
    hosts.sh(FIRST, f"firewall-cmd --zone=work --add-source={network.address(1)}")
    new.config["ssh"] |= NEW_HOST_KEYS
    configure(new, members=members(FIRST, SECOND), firewall={"clients": [NETWORK]})
    findings = new.inv("check", "--json").json()["findings"]
    assert {one["level"] for one in findings if one["check"] == "reach"} == {"note"}
    print(new.as_planned("deploy").stderr)
    assert open_ports(hosts, CLIENT, FIRST) == [2379]

    new.as_planned("replace-member", SECOND, ADDRESS[THIRD], "--yes")
    assert peers(hosts, FIRST) == {ADDRESS[THIRD]}
    assert peers(hosts, SECOND) == set()

    moved = MOVED[THIRD]
    hosts.sh(THIRD, CHANGE.format(new=moved, old=ADDRESS[THIRD]))
    new.inv("move-member", SECOND, f"--address={moved}", "--yes").ok()
    assert peers(hosts, FIRST) == {moved}

    new.inv("config", "firewall.clients", "['fd00:1::/64']").ok()
    assert new.inv("deploy", "--json").ok().json()["restarted"] == []
    assert open_ports(hosts, CLIENT, FIRST) == []
    hosts.sh(FIRST, "rm /usr/bin/busctl")  # firewall-cmd must list the same rules
    assert new.inv("deploy", "--json").ok().json()["changes"] == []

    # All hosts get new addresses, so none of the existing rules match.
    new.inv("stop", "--yes").ok()
    hosts.sh(FIRST, CHANGE.format(new=MOVED[FIRST], old=ADDRESS[FIRST]))
    hosts.sh(THIRD, CHANGE.format(new=MOVED[SECOND], old=moved))
    two = [{"name": name, "address": MOVED[name]} for name in (FIRST, SECOND)]
    configure(new, members=two)
    new.inv("recover", "--yes").ok()
    assert peers(hosts, FIRST) == {MOVED[SECOND]}
    assert hosts.sh(FIRST, "firewall-cmd --zone=public --list-ports") == "5432/tcp"
    new.inv("status").ok()


@pytest.mark.slow
def test_rules_handle_ipv6_dns_names_and_a_failed_join(
    new: Project, hosts: Hosts
) -> None:
    first, second, third = map(network.address6, (4, 5, 6))
    hosts.each(f"{INSTALL_TAR}; echo {second} b.example.lan >>/etc/hosts", ALL)
    hosts.sh(SECOND, "systemctl stop firewalld")  # it gets permanent rules only
    two = [
        {"name": FIRST, "address": first},
        {"name": SECOND, "address": "b.example.lan", "ssh": second},
    ]
    configure(new, members=two, firewall={"clients": []})
    new.inv("deploy").ok()
    new.inv("stop", "--yes").ok()  # starting firewalld cuts existing connections
    hosts.sh(SECOND, START_FIREWALLD)
    new.inv("start").ok()
    new.inv("status").ok()

    with new.changed("cluster", unit={"Service": {"ExecStartPre": "/bin/false"}}):
        done = new.inv("add-member", THIRD, third)
        done.failed(4, phrase("Open ports"), phrase("the cluster is unchanged"))
    assert hosts.sh(THIRD, "firewall-cmd --list-rich-rules") == ""
    assert new.inv("deploy", "--json").ok().json()["changes"] == []


@pytest.mark.slow
def test_ufw_rules_are_managed_and_foreign_ones_kept(
    new: Project, hosts: Hosts
) -> None:
    to_ufw = "systemctl disable --now firewalld && ufw allow 22 && ufw --force enable"
    hosts.each(f"{INSTALL_TAR} && {to_ufw}", ALL)
    own_rule = f"allow from {ADDRESS[THIRD]} to any port 2380 proto tcp comment 'mine'"
    hosts.sh(SECOND, f"ufw {own_rule}")
    refused(new, ["deploy"], closed(2379, "ufw"), "ufw allow 2379/tcp")

    configure(new, firewall=firewall_of_init(new))
    new.as_planned("deploy")
    assert open_ports(hosts, CLIENT, FIRST) == [2379]
    assert new.inv("deploy", "--json").ok().json()["changes"] == []
    new.inv("reboot", FIRST).ok()
    new.as_planned("remove-member", THIRD, "--yes")
    assert open_ports(hosts, THIRD, FIRST) == [2379]
    assert own_rule in hosts.sh(SECOND, "ufw show added")
    assert "etcdops" not in hosts.sh(THIRD, "ufw show added")

    configure(new, members=members(THIRD), pki={"dir": "other"})
    del new.config["firewall"]
    new.write()
    type_advice(hosts, refused(new, ["deploy"], closed(2379, "ufw")))
    new.inv("deploy").ok()
    assert open_ports(hosts, CLIENT, THIRD) == [2379]
