"""The first deploy and its individual steps, across accounts, releases and TLS."""

import pytest

from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests.support.cluster.deployment import settled, shown
from tests.support.hosts import NAMES, NEW, VERSION, Hosts, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

STEPS = ("gen-ca", "gen-server-cert", "install", "distribute", "configure", "start")


NOTHING_TO_DO = phrase("nothing to do")
SAID = (
    "journalctl --no-pager -o {} _SYSTEMD_INVOCATION_ID=$(systemctl show -P"
    " InvocationID etcd)"
)


def no_stray_words(hosts: Hosts) -> None:
    """Check the journal, because etcd only warns about an unknown setting."""
    said = hosts.each(SAID.format("cat"))
    for name, text in said.items():
        assert "recognized and used environment variable" in text, name
        assert "unrecognized environment variable" not in text, name


def one_answered_before_the_others_began(hosts: Hosts) -> None:
    """Check that etcd01 served peer traffic before the other members started.

    Otherwise each member may wait 1 s for every peer whose port is open but not yet
    served.
    """
    said = {
        name: text.splitlines()
        for name, text in hosts.each(SAID.format("short-unix")).items()
    }
    began = {name: float(lines[0].split()[0]) for name, lines in said.items()}
    answers = [
        float(line.split()[0])
        for line in said["etcd01"]
        if "serving peer traffic" in line
    ]
    assert answers[0] < min(began[name] for name in NAMES[1:])


@pytest.mark.parametrize(
    ("version", "tls", "user"),
    [
        (NEW, True, "opspw"),  # most other tests use 3.6
        pytest.param(VERSION, False, "root", marks=pytest.mark.slow),
        pytest.param("3.4.23", True, "root", marks=pytest.mark.slow),
        pytest.param("3.5.30", True, "ops", marks=pytest.mark.slow),
    ],
)
def test_deploy_creates_a_cluster_and_is_idempotent(
    project: NewProject, hosts: Hosts, version: str, tls: bool, user: str
) -> None:
    new = project(version=version, tls=tls, ssh={"user": user})
    if user == "opspw":
        new.env["ETCDOPS_SUDO_PASSWORD"] = SUDO_PASSWORD
    listed = new.inv("deploy", "--dry-run").ok()
    assert {line.split()[0] for line in listed.lines} >= set(NAMES)
    first = new.inv("deploy", "--details").ok()
    assert sorted(shown(first)) == sorted(listed.lines)
    assert version in first.stdout
    new.healthy()
    no_stray_words(hosts)
    one_answered_before_the_others_began(hosts)
    assert new.inv("deploy", "--dry-run").ok().lines == [NOTHING_TO_DO]
    settled(new)


@pytest.mark.slow
def test_sudo_password_is_asked_once_and_not_echoed(project: NewProject) -> None:
    new = project(ssh={"user": "opspw"})
    prompt = phrase("[sudo] password for ")
    done = new.terminal("deploy", answers={f"{prompt}opspw": SUDO_PASSWORD}).ok()
    assert done.stdout.count(prompt) == 1  # one prompt for all hosts
    assert SUDO_PASSWORD not in done.stdout
    assert set(new.hosts.each("systemctl is-active etcd").values()) == {"active"}


@pytest.mark.parametrize("tls", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_guide_steps_are_equivalent_to_deploy(project: NewProject, tls: bool) -> None:
    new = project(tls=tls)
    for step in STEPS if tls else STEPS[2:]:
        listed = new.inv(step, "--dry-run").ok()
        done = new.inv(step).ok()
        assert listed.lines, step
        if step in STEPS[:2]:
            assert done.lines == listed.lines
        else:
            assert new.inv(step, "--dry-run").ok().lines == [NOTHING_TO_DO], step
    new.healthy()
    settled(new)
    for step in STEPS if tls else STEPS[2:]:
        lines = new.inv(step, "--dry-run").ok().lines
        if step in STEPS[:2]:
            assert {line.split()[0] for line in lines} <= {phrase("keep")}, step
        else:
            assert lines == [NOTHING_TO_DO], step


def test_deploy_supports_ipv6_addresses(project: NewProject, hosts: Hosts) -> None:
    new = project(members=members(ipv6=True))
    new.inv("deploy").ok()
    new.healthy()
    settled(new)
    urls = [
        url
        for member in new.inv("members", "--json").ok().json()
        for url in member["peer_urls"]
    ]
    assert sorted(urls) == [
        f"https://[fd00:e7cd:40::{101 + number}]:2380" for number in range(3)
    ]
    assert (
        hosts.sh(
            "etcd01", "journalctl --no-pager -u ssh | grep -c 'from fd00:e7cd:40::1 '"
        )
        != "0"
    )
    new.inv("etcdctl", "--", "endpoint", "health").ok()


@pytest.mark.slow
def test_single_member_cluster_deploys_and_restarts(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(members=members("etcd02"))
    new.inv("deploy").ok()
    new.healthy()
    settled(new)
    new.inv("restart").ok()
    assert (
        hosts.sh("etcd01", "ls /etc/etcd /opt/etcd/current 2>&1; true").count(
            "No such file"
        )
        == 2
    )


@pytest.mark.slow
def test_verify_passes_on_a_plain_http_cluster(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(version="3.4.23", tls=False, ssh={"user": "ops"})
    new.inv("verify").failed(3, "inv deploy")
    assert "no-cluster" in new.refusal_kinds()
    new.inv("deploy").ok()
    before = hosts.listing()
    done = new.inv("verify").ok()
    assert " passed" in done.stdout
    assert "skipped" not in done.stdout
    assert hosts.listing() == before


@pytest.mark.slow
def test_deploy_creates_a_missing_usr_local_bin(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(members=members("etcd01"))
    hosts.sh("etcd01", "rmdir /usr/local/bin")
    try:
        new.inv("deploy").ok()
        assert hosts.sh("etcd01", "stat -c '%a %U' /usr/local/bin") == "755 root"
        new.healthy()
    finally:
        hosts.sh("etcd01", "install -d /usr/local/bin")
