"""check on bare hosts: each test causes a real fault, finds it, and repairs it."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from etcdops.pki.ca import CA
from etcdops.tasks.doctor.check_hosts import CHECK_RULES
from tests.support.cluster.findings import OFF_CLOCK, calm, findings, states
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.terminal import visible_lines

Fault = Callable[[Project], AbstractContextManager[None]]
SSHD = (
    "systemd-run --quiet --unit=test-thief --property=Type=notify /usr/sbin/sshd -D -p"
    " 2380"
)
SLOW = (
    '#!/bin/sh\n/usr/bin/dd "$@" 2>/dev/null\necho \'2300 bytes copied, 0.05 s, 46'
    " kB/s' >&2"
)
NO_TCP = "#!/bin/sh\necho 'bash: /dev/tcp/a/1: No such file or directory' >&2\nexit 1"
# These checks may have findings without a fault: the test machine's disk may be slow,
# root owns the data directory on one host, and a newer patch release may exist.
DEPENDS = {"disk", "account", "release"}
READ_ONLY = "mount --bind /usr/local /usr/local && mount -o remount,ro,bind /usr/local"
FOREIGN = (
    "cp /usr/bin/sleep /usr/bin/etcd && systemd-run --quiet --unit=etcd"
    " /usr/bin/etcd 600"
)
SMALL = "mkdir -p /var/lib/etcd && mount -t tmpfs -o size=64M tmpfs /var/lib/etcd"


@pytest.fixture(scope="module")
def fresh(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Project:
    """Return a project on bare hosts, shared by the tests of this module."""
    hosts.bare(releases=False)
    return Project(hosts, tmp_path_factory.mktemp("check"))


def test_check_passes_on_bare_hosts(fresh: Project, hosts: Hosts) -> None:
    done = fresh.inv("check", "--json")
    calm(done)
    assert done.json()["cluster"] == "test"
    assert list(states(done)) == list(CHECK_RULES)
    assert {check for check, state in states(done).items() if state != "ok"} <= DEPENDS
    for row in done.json()["members"]:
        assert {connection["state"] for connection in row["reach"]} == {"refused"}
        assert len(row["reach"]) == 4
        assert row["sync_ms"] > 0
    assert set(
        hosts.each("find / -xdev -name '.etcdops*' 2>/dev/null; true").values()
    ) == {""}
    table = fresh.inv("check")
    assert (table.stderr == "") == (table.code == 0)
    words = table.stdout.replace(":", " ").split()
    assert [rule for rule in CHECK_RULES if rule not in words] == []


@pytest.mark.slow
def test_check_passes_on_a_deployed_cluster(fresh: Project, hosts: Hosts) -> None:
    fresh.inv("deploy").ok()
    done = fresh.inv("check", "--json")
    calm(done)
    assert {
        connection["state"]
        for row in done.json()["members"]
        for connection in row["reach"]
    } == {"open"}
    hosts.bare(releases=False)


def on(name: str, make: str, mend: str) -> Fault:
    """Return a fault that the script ``make`` causes and ``mend`` repairs."""

    @contextmanager
    def fault(project: Project) -> Iterator[None]:
        project.hosts.sh(name, make)
        try:
            yield
        finally:
            project.hosts.sh(name, mend)

    return fault


def instead(name: str, program: str, text: str) -> Fault:
    """Return a fault that shadows ``program`` on one host with the script ``text``."""

    @contextmanager
    def fault(project: Project) -> Iterator[None]:
        project.hosts.put(name, f"/usr/local/sbin/{program}", text)
        try:
            yield
        finally:
            project.hosts.sh(name, f"rm /usr/local/sbin/{program}")

    return fault


def firewall(rule: str) -> Fault:
    """Return a fault that applies an nftables rule on etcd02."""

    @contextmanager
    def fault(project: Project) -> Iterator[None]:
        project.hosts.firewall("etcd02", rule)
        try:
            yield
        finally:
            project.hosts.firewall("etcd02", "")

    return fault


def section(name: str, **values: object) -> Fault:
    return lambda project: project.changed(name, **values)


@contextmanager
def ended_authority(project: Project) -> Iterator[None]:
    pki = project.directory / "ended"
    pki.mkdir(mode=0o700)
    made = CA.create(
        "ca", "ecdsa-p256", timedelta(days=10), datetime.now(UTC) - timedelta(days=20)
    )
    assert made.key_pem
    for path, pem in (
        (pki / "ca.pem", made.certificate_pem),
        (pki / "ca-key.pem", made.key_pem),
    ):
        path.write_bytes(pem)
        path.chmod(0o600)
    project.config["pki"] = {"dir": pki.name}
    project.write()
    try:
        yield
    finally:
        del project.config["pki"]
        project.write()


FAULTS: dict[str, tuple[Fault, str, str, str, list[str]]] = {
    "packets dropped": (
        firewall("tcp dport 2380 drop"),
        "reach",
        "error",
        "etcd01",
        ["etcd02", "2380", phrase("no response within"), phrase("in every firewall")],
    ),
    "packets rejected": (
        firewall("tcp dport 2380 reject with icmp type host-unreachable"),
        "reach",
        "error",
        "etcd03",
        ["etcd02", "2380", "No route to host"],
    ),
    "one way only": (
        firewall("ip saddr 198.18.40.103 tcp dport 2379 drop"),
        "reach",
        "warning",
        "etcd03",
        ["etcd02", "2379", phrase("no response within")],
    ),
    "bash without /dev/tcp": (
        instead("etcd02", "bash", NO_TCP),
        "reach",
        "note",
        "etcd02",
        ["/dev/tcp"],
    ),
    "port taken": (
        on("etcd02", SSHD, "systemctl stop test-thief"),
        "machine",
        "error",
        "etcd02",
        ["2380", "sshd"],
    ),
    "clock": (
        instead("etcd02", "date", OFF_CLOCK),
        "clock",
        "error",
        "etcd02",
        ["chrony"],
    ),
    "data in memory": (
        on("etcd02", SMALL, "umount /var/lib/etcd; rmdir /var/lib/etcd"),
        "room",
        "error",
        "etcd02",
        ["/var/lib/etcd/default.etcd", "tmpfs"],
    ),
    "no room": (
        on("etcd02", SMALL, "umount /var/lib/etcd; rmdir /var/lib/etcd"),
        "machine",
        "error",
        "etcd02",
        ["/var/lib/etcd/default.etcd", "64.0 MiB", "512.0 MiB"],
    ),
    "read-only folder": (
        on("etcd02", READ_ONLY, "umount /usr/local"),
        "machine",
        "error",
        "etcd02",
        ["/usr/local/bin/etcd", phrase("is read-only, but")],
    ),
    "etcd of the distribution": (  # an unresponsive binary named etcd
        on("etcd02", FOREIGN, "systemctl stop etcd; rm /usr/bin/etcd"),
        "machine",
        "error",
        "etcd02",
        ["/usr/bin/etcd", "inv adopt"],
    ),
    "slow disk": (
        instead("etcd02", "dd", SLOW),
        "disk",
        "warning",
        "etcd02",
        ["50.0 ms"],
    ),
    "hosts mixed up": (
        on("etcd02", "hostname etcd03", "hostname etcd02"),
        "names",
        "warning",
        "etcd02",
        ["etcd03"],
    ),
    "account that can log in": (
        on("etcd02", "useradd --shell /bin/sh etcd", "userdel etcd"),
        "account",
        "note",
        "etcd02",
        ["/bin/sh"],
    ),
    "data of another cluster": (
        on(
            "etcd02",
            "mkdir -p /var/lib/etcd/default.etcd/member/wal",
            "rm -r /var/lib/etcd",
        ),
        "data",
        "error",
        "etcd02",
        ["/var/lib/etcd/default.etcd", "/etc/etcd/etcd.conf"],
    ),
    "archive that is not there": (
        section("release", archive="nowhere.tar.gz"),
        "release",
        "error",
        "",
        [],
    ),
    "release that loses data": (
        section("cluster", version="3.5.2"),
        "release",
        "error",
        "",
        ["3.5.2", phrase("loses data when")],
    ),
    "CA that has ended": (ended_authority, "pki", "error", "", []),
}


# Marked slow, because tests/lab/deploy/test_deploy_refusals.py or a similar case also
# covers them.
AGAIN = {
    "packets rejected",
    "read-only folder",
    "port taken",
    "no room",
    "data of another cluster",
    "release that loses data",
    "one way only",
    "data in memory",
    "slow disk",
    "hosts mixed up",
    "folder of somebody else",
    "account that can log in",
}


@pytest.mark.parametrize(
    ("fault", "check", "level", "member", "fragments"),
    [
        pytest.param(*values, id=name, marks=[pytest.mark.slow] * (name in AGAIN))
        for name, values in FAULTS.items()
    ],
)
def test_check_reports_fault(
    fresh: Project,
    fault: Fault,
    check: str,
    level: str,
    member: str,
    fragments: list[str],
) -> None:
    with fault(fresh):
        done = fresh.inv("check", "--json")
        if level == "note":
            calm(done)
        else:
            done.failed(5, check)
        said = findings(done, check, level)
        assert [
            text
            for name, text in said
            if name == member and all(part in text for part in fragments)
        ], said
        assert [text for _, text in said if text.endswith("; ")] == [], (
            "a finding has no advice"
        )


def test_check_passes_after_the_faults_are_repaired(fresh: Project) -> None:
    assert {
        check
        for check, state in states(fresh.inv("check", "--json")).items()
        if state != "ok"
    } <= DEPENDS


def test_check_continues_past_an_unreachable_host(fresh: Project, hosts: Hosts) -> None:
    hosts.lab.off("etcd03")
    try:
        done = fresh.inv("check", "--json").failed(
            4, "error: etcd03: 198.18.40.103:22: "
        )
        assert [row["reached"] for row in done.json()["members"]] == [True, True, False]
        assert states(done)["reach"] == "ok"
    finally:
        hosts.lab.on("etcd03")


@pytest.mark.slow
def test_check_detects_two_members_on_one_host(project: NewProject) -> None:
    one, two, three = members()
    new = project(members=[one, {**two, "ssh": one["address"]}, three])
    done = new.inv("check", "--json").failed(5)
    assert {name for name, _ in findings(done, "machine")} == {"etcd02"}


@pytest.mark.slow
def test_check_output_fits_80_columns(fresh: Project, hosts: Hosts) -> None:
    """Findings are wrapped, but the names of checks are never split."""
    hosts.firewall("etcd02", "tcp dport 2380 drop")
    try:
        fresh.env = {"COLUMNS": "80", "TERM": "xterm"}
        shown = fresh.terminal("check", answers={}).stdout
    finally:
        fresh.env = {}
        hosts.firewall("etcd02", "")
    lines = visible_lines(shown)
    assert max(map(len, lines)) <= 80, shown
    words = {word.removesuffix(":") for line in lines for word in line.split()}
    assert words >= set(CHECK_RULES)
    assert any(line.startswith("error: reach: ") for line in lines), shown
    assert all(name in shown for name in NAMES[:1])
