"""Unsafe deployments exit with 3, report every reason, and change no host."""

import re
import ssl
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPSConnection
from typing import Any

import pytest
import yaml

from etcdops.errors import Refused
from etcdops.pki.ca import CA
from tests.support.clients.writer import Writer
from tests.support.cluster.deployment import settled
from tests.support.cluster.restarts import PROCESS
from tests.support.hosts import NAMES, NEW, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject

OTHERS = ("etcd01", "etcd03")
WAL = "/var/lib/etcd/default.etcd/member/wal"
FAKE = (
    '#!/bin/sh\n[ "$*" = "{arguments}" ] && {{ {answer}; exit; }}\nexec'
    ' /usr/bin/{program} "$@"'
)


def refused(project: Project, kinds: Mapping[str, Sequence[str]]) -> None:
    """Assert that deploy is refused for exactly these ``kinds`` and hosts."""
    done = project.refuses(3)
    assert project.refusal_kinds() == {kind: [*names] for kind, names in kinds.items()}
    assert done.stdout == ""
    said = [line for line in done.stderr.splitlines() if line.startswith(Refused.label)]
    # The last line is the summary. A shared hint follows the last of its refusals.
    assert "; " in said[-2], f"{said} does not say what to do"


def set_aside_commands(refusal: Done) -> str:
    """Return the suggested shell commands that stop etcd and set its data aside."""
    match = re.search(r"(systemctl stop etcd).*?(mv \S+ \S+\.old)", refusal.stderr)
    assert match, refusal
    return "; ".join(match.groups())


TROUBLE = {
    "data of another cluster": (
        f"mkdir -p {WAL}",
        "unknown-data",
    ),
    "leftover files": (
        "mkdir -p /var/lib/etcd/default.etcd; touch /var/lib/etcd/default.etcd/notes",
        "foreign-files",
    ),
    "port taken": (
        (
            "systemd-run --quiet --unit=test-thief --property=Type=notify"
            " /usr/sbin/sshd -D -p 2380"
        ),
        "port-taken",
    ),
    "no room for the data": (
        "mkdir -p /var/lib/etcd && mount -t tmpfs -o size=64M tmpfs /var/lib/etcd",
        "no-space",
    ),
    "no room for the release": (
        "mkdir -p /opt/etcd && mount -t tmpfs -o size=100M tmpfs /opt/etcd",
        "no-space",
    ),
    "own etcd there": (
        "cp /usr/bin/true /usr/local/bin/etcdctl",
        "foreign-program",
    ),
}


@pytest.mark.parametrize(
    ("trouble", "kind"),
    [
        pytest.param(
            *values,
            id=name,
            marks=[pytest.mark.slow]
            * (name in {"leftover files", "no room for the data"}),
        )
        for name, values in TROUBLE.items()
    ],
)
def test_unsuitable_host_is_refused(
    project: NewProject, hosts: Hosts, trouble: str, kind: str
) -> None:
    new = project()
    hosts.sh("etcd02", trouble)
    refused(new, {kind: ["etcd02"]})


@pytest.mark.parametrize(
    ("program", "arguments", "answer", "kind"),
    [
        (
            "date",
            "+%s.%N",
            "/usr/bin/date -d '+3 seconds' +%s.%N",
            "clocks-differ",
        ),
        ("systemctl", "--version", "exit 127", "no-systemd"),
    ],
)
def test_clock_skew_or_missing_systemd_is_refused(
    project: NewProject,
    hosts: Hosts,
    program: str,
    arguments: str,
    answer: str,
    kind: str,
) -> None:
    new = project()
    text = FAKE.format(program=program, arguments=arguments, answer=answer)
    hosts.put("etcd02", f"/usr/local/sbin/{program}", text)
    refused(new, {kind: ["etcd02"]})


def test_all_refusals_are_reported_together(project: NewProject, hosts: Hosts) -> None:
    new = project()
    hosts.sh("etcd01", f"mkdir -p {WAL}; cp /usr/bin/true /usr/local/bin/etcd")
    hosts.sh(
        "etcd02", "mount --bind /dev/null /usr/bin/tar; mount -t tmpfs -o ro tmpfs /opt"
    )
    hosts.put("etcd03", "/usr/local/sbin/uname", "#!/bin/sh\necho i686")
    refused(
        new,
        {
            "foreign-program": ["etcd01"],
            "missing-programs": ["etcd02"],
            "read-only-folder": ["etcd02"],
            "unsupported-machine": ["etcd03"],
            "unknown-data": ["etcd01"],
        },
    )


def test_two_members_on_one_machine_are_refused(project: NewProject) -> None:
    one, two, three = members()
    new = project(members=[one, {**two, "ssh": one["address"]}, three])
    refused(new, {"not-own-address": ["etcd02"], "same-machine": ["etcd02"]})


def test_address_missing_from_the_host_is_refused(project: NewProject) -> None:
    one, two, three = members()
    new = project(
        members=[one, {**two, "address": "198.18.40.250", "ssh": two["address"]}, three]
    )
    refused(new, {"not-own-address": ["etcd02"]})


@pytest.fixture
def public_address(hosts: Hosts) -> Iterator[str]:
    """An address that the tests' network translates to that of etcd01."""
    public = "198.18.40.250"
    rules = (
        "table ip test_nat { chain output { type nat hook output priority -100;"
        f" ip daddr {public} dnat to {members()[0]['address']}; }}; }}"
    )
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True, timeout=60)
    yield public
    subprocess.run(["nft", "delete table ip test_nat"], check=True, timeout=60)


@pytest.mark.slow
def test_hint_for_a_host_behind_nat_works(
    project: NewProject, public_address: str
) -> None:
    (member,) = members("etcd01")
    new = project(
        members=[{**member, "address": public_address}],
        ssh={"host_keys": "accept-new", "known_hosts": "known_hosts"},
    )
    (entry,) = re.findall(r"\{name: .*\}", new.inv("deploy").failed(3).stderr)
    entry = entry.replace("PRIVATE_ADDRESS", member["address"])
    new.config["members"] = [yaml.safe_load(entry)]
    new.write()
    new.inv("deploy").ok()
    new.inv("client.add", "shop", "/shop/").ok()

    files = new.directory / "pki/clients/shop"
    context = ssl.create_default_context(cafile=files / "ca.pem")
    context.load_cert_chain(files / "client.pem", files / "client-key.pem")
    client = HTTPSConnection(public_address, 2379, timeout=10, context=context)
    with closing(client):
        client.request("GET", "/health")
        assert client.getresponse().status == 200


def test_release_that_loses_data_is_refused(project: NewProject) -> None:
    new = project()
    new.config["cluster"]["version"] = "3.5.1"
    new.write()
    refused(new, {"bad-release": []})


def test_host_of_another_cluster_is_refused(
    project: NewProject, hosts: Hosts, tmp_path: Any
) -> None:
    (tmp_path / "other").mkdir()
    new = project(cluster={"name": "main"})
    other = Project(
        hosts, tmp_path / "other", cluster={"name": "other"}, members=members("etcd03")
    )
    other.inv("deploy").ok()
    refused(new, {"other-cluster": ["etcd03"]})
    with new.changed("cluster", data_dir="/var/lib/etcd-second", client_port=12379):
        refused(new, {"other-cluster": ["etcd03"]})


def test_member_with_a_different_token_is_reported(
    project: NewProject, hosts: Hosts
) -> None:
    """The others keep serving, and only the data that never joined is set aside."""
    new = project(ssh={"command_timeout": 15})
    for step in ("install", "distribute", "configure"):
        new.inv(step).ok()
    hosts.sh(
        "etcd02",
        "sed -i 's/^ETCD_INITIAL_CLUSTER_TOKEN=.*/ETCD_INITIAL_CLUSTER_TOKEN=other/'"
        " /etc/etcd/etcd.conf",
    )
    hosts.each("systemctl start --no-block etcd")
    hosts.eventually(
        lambda: (
            "is healthy"
            in new.etcdctl("etcd01", "--command-timeout=1s endpoint health 2>&1; true")
        )
    )
    with Writer(new, patience=1) as writer:
        writer.goes_on()
        before = hosts.each(PROCESS, OTHERS)
        new.inv("status").failed(5, "etcd02", phrase("not a member of the cluster"))
        refusal = new.inv("deploy").failed(3)
        assert "data-of-different-clusters" in new.refusal_kinds()
        new.inv("start").failed(3)
        assert "data-of-different-clusters" in new.refusal_kinds()
        new.inv("replace-member", "etcd02", "--yes").failed(3)
        assert new.refusal_kinds()["data-of-other-cluster"] == ["etcd02"]
        hosts.sh("etcd02", set_aside_commands(refusal))
        new.inv("deploy").ok()
        assert hosts.each(PROCESS, OTHERS) == before
    assert writer.lost() == {}
    assert hosts.sh("etcd02", "ls /var/lib/etcd") == "default.etcd\ndefault.etcd.old"
    new.healthy()
    settled(new)


@pytest.mark.slow
def test_member_list_mismatch_is_refused(project: NewProject) -> None:
    new = project(members=members("etcd01", "etcd02"))
    new.inv("deploy").ok()
    new.config["members"] = members()
    new.write()
    refused(new, {"not-a-member": ["etcd03"]})
    new.config["members"] = members("etcd01")
    new.write()
    refused(new, {"not-in-config": []})


@pytest.mark.slow
def test_deploy_refuses_to_enable_tls(project: NewProject) -> None:
    new = project(tls=False)
    new.inv("deploy").ok()
    with new.changed("cluster", tls=True):
        refused(new, {"other-tls-mode": NAMES})


def test_deploy_is_refused_without_the_pki_directory(cluster: Project) -> None:
    pki, away = cluster.directory / "pki", cluster.directory / "away"
    pki.rename(away)
    try:
        refused(cluster, {"pki-of-other-cluster": NAMES})
        assert not pki.exists()
    finally:
        away.rename(pki)
    cluster.inv("deploy").ok()


@pytest.mark.slow
def test_new_ca_signs_only_after_members_restart(project: NewProject) -> None:
    """A distributed CA bundle takes effect only when the members restart."""
    new = project()
    new.inv("deploy").ok()
    pki, now = new.directory / "pki", datetime.now(UTC)
    ca = CA.create("another client CA", "ecdsa-p256", timedelta(days=9), now)
    (pki / "ca.pem").write_bytes((pki / "ca.pem").read_bytes() + ca.certificate_pem)
    new.inv("distribute").ok()
    (pki / "ca-key.pem").write_bytes(ca.key_pem or b"")
    new.refuses(3, task=["distribute"])
    assert new.refusal_kinds() == {"new-ca-not-loaded": [*NAMES]}
    new.inv("restart").ok()
    assert "server.pem" in new.inv("distribute").ok().stderr
    new.healthy()
    settled(new)


@pytest.mark.slow
def test_new_ca_after_a_failed_first_start_gets_working_advice(
    project: NewProject, hosts: Hosts
) -> None:
    """The members have data but never formed a cluster, so they may start over."""
    new = project(ssh={"command_timeout": 15})
    for name in NAMES:
        # Until etcd listens, this rule is indistinguishable from an open port.
        hosts.firewall(name, "tcp dport 2380 reject with tcp reset")
    new.inv("deploy").failed(4, "not ready after 15 s")
    pki = new.directory / "pki"
    pki.rename(new.directory / "away")
    pki.mkdir(mode=0o700)
    ca = CA.create("company CA", "ecdsa-p256", timedelta(days=9), datetime.now(UTC))
    # Some editors add a byte order mark.
    (pki / "ca.pem").write_bytes(b"\xef\xbb\xbf" + ca.certificate_pem)
    (pki / "ca-key.pem").write_bytes(ca.key_pem or b"")
    done = new.refuses(3, kind="pki-of-other-cluster")
    hosts.each(set_aside_commands(done))
    for name in NAMES:
        hosts.firewall(name, "")
    new.inv("deploy").ok()
    new.healthy()
    settled(new)


def test_tasks_fail_without_a_deployment_or_a_usable_ca(project: NewProject) -> None:
    new = project()
    advice = (phrase("nothing is deployed"), "inv deploy")
    new.refuses(1, advice[0], "inv status", task=["get", "/a"])
    new.inv("status").failed(5, *advice)
    new.refuses(127, *advice, task=["etcdctl", "--", "member", "list"])
    for task in (["stop", "--yes"], ["restart"]):
        new.refuses(3, task=task, kind="not-deployed")
    pki = new.directory / "pki"
    pki.mkdir(mode=0o700)
    ca = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-subj",
        "/CN=company CA",
    ]
    ca += [
        "-addext",
        "extendedKeyUsage=serverAuth",
        "-keyout",
        str(pki / "ca-key.pem"),
        "-out",
        str(pki / "ca.pem"),
    ]
    subprocess.run(ca, check=True, capture_output=True)
    for name in ("deploy", "gen-ca", "gen-server-cert"):
        new.refuses(2, "pki/ca.pem", phrase("extended key usage"), task=[name])


def test_member_without_its_data_directory_stays_down(
    cluster: Project, hosts: Hosts
) -> None:
    hosts.sh(
        "etcd02",
        "systemctl stop etcd; mv /var/lib/etcd/default.etcd /var/lib/etcd/away",
    )
    refused(cluster, {"data-gone": ["etcd02"]})
    for task in ("start", "configure", "install", "distribute", "restart"):
        cluster.refuses(3, task=[task], kind="data-gone")
    # The start guard also blocks a manual start, and a start at boot.
    assert "Assertion failed" in hosts.sh(
        "etcd02", "systemctl start etcd 2>&1", check=False
    )
    hosts.lab.off("etcd02")
    hosts.lab.on("etcd02")
    hosts.eventually(
        lambda: (
            "running"
            in hosts.sh("etcd02", "systemctl is-system-running --wait", check=False)
        )
    )
    assert (
        hosts.sh("etcd02", "systemctl show etcd -p AssertResult; ls /var/lib/etcd")
        == "AssertResult=no\naway"
    )
    # Simulate the return of the disk.
    hosts.sh("etcd02", "mv /var/lib/etcd/away /var/lib/etcd/default.etcd")
    cluster.inv("deploy").ok()
    cluster.healthy()


@pytest.mark.parametrize(
    ("change", "kind"),
    [
        pytest.param(
            {"name": "renamed"},
            "other-cluster",
            marks=pytest.mark.slow,
        ),
        ({"tls": False}, "other-tls-mode"),
        ({"version": NEW}, "other-minor"),
        pytest.param(
            {"version": "3.5.30"},
            "other-minor",
            marks=pytest.mark.slow,
        ),
    ],
    ids=["name", "transport", "upgrade", "downgrade"],
)
def test_deploy_refuses_a_new_name_transport_or_minor(
    cluster: Project, change: dict[str, Any], kind: str
) -> None:
    with cluster.changed("cluster", **change):
        refused(cluster, {kind: NAMES})


def test_dry_run_is_refused_like_the_run(cluster: Project) -> None:
    with cluster.changed("cluster", tls=False):
        cluster.refuses(3, task=["deploy", "--dry-run"])
    assert cluster.refusal_kinds() == {"other-tls-mode": [*NAMES]}


def test_swapped_members_are_refused(cluster: Project) -> None:
    """Two hosts have exchanged their addresses."""
    one, two, three = members()
    before = cluster.config["members"]
    cluster.config["members"] = [
        {**one, "name": "etcd02"},
        {**two, "name": "etcd01"},
        three,
    ]
    cluster.write()
    try:
        cluster.refuses(3)
        assert cluster.refusal_kinds()["other-member"] == ["etcd02", "etcd01"]
    finally:
        cluster.config["members"] = before
        cluster.write()
