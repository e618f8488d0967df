"""doctor on a real cluster: each test causes a fault, finds it, and repairs it."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.pki.ca import CA, LeafRequest
from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.doctor.doctor import DOCTOR_RULES
from tests.support.cluster.certificates import old_authorities
from tests.support.cluster.findings import MEASURED, OFF_CLOCK, calm, findings, states
from tests.support.hosts import NAMES, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

SSL = "/etc/etcd/ssl"
# In bytes: large enough to make defragmentation worthwhile, but quick to fill.
QUOTA = 192 << 20
MIB = 1 << 20
Fault = Callable[[Project], AbstractContextManager[None]]


@pytest.fixture(scope="module", autouse=True)
def end(hosts: Hosts) -> Iterator[None]:
    """Keep other modules from reusing this cluster, which has a small quota."""
    yield
    hosts.cluster = None


@pytest.fixture
def patient(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Project:
    """Return a healthy cluster with a backup, shared by the tests of this module."""
    settings = {"quota-backend-bytes": QUOTA}
    known = hosts.cluster
    if (
        known is None
        or known.config["cluster"].get("settings") != settings
        or not known.as_deployed()
    ):
        known = Project(hosts, tmp_path_factory.mktemp("patient"))
        known.config["cluster"]["settings"] = settings
        known.write()
        old_authorities(known.directory / "pki")
        hosts.cluster = known.deployed()
        known.inv("backup").ok()
    return known


def test_doctor_passes_on_a_healthy_cluster(patient: Project, hosts: Hosts) -> None:
    before = hosts.listing()
    done = patient.inv("doctor", "--json")
    calm(done)
    document = done.json()
    assert document["cluster"] == "test"
    assert list(states(done)) == list(DOCTOR_RULES)
    remarked = {check for check, state in states(done).items() if state != "ok"}
    # Notes may report a newer patch release, and that backup.include_folder is not set.
    assert remarked <= {*MEASURED, "release", "folder"}
    rows = document["members"]
    assert [row["member"] for row in rows] == list(NAMES)
    assert sorted(row["role"] for row in rows) == ["follower", "follower", "leader"]
    for row in rows:
        assert (row["version"], row["quota"], row["running"], row["at_boot"]) == (
            VERSION,
            QUOTA,
            True,
            True,
        )
        assert {connection["state"] for connection in row["reach"]} == {"open"}
        assert len(row["reach"]) == 4
        days = {
            row[f"{kind}days_left_{port}"]
            for kind in ("", "served_")
            for port in (2379, 2380)
        }
        assert days <= {363, 364, 365}
        assert row["leader_changes"] >= 1
    brief = patient.inv("doctor").lines
    assert not any(line.startswith("ok") for line in brief)
    assert "inv doctor --all" in brief[0]
    table = patient.inv("doctor", "--all")
    assert (table.stderr == "") == (table.code == 0)
    words = table.stdout.replace(":", " ").split()
    assert [rule for rule in DOCTOR_RULES if rule not in words] == []
    assert hosts.listing() == before
    assert "SSLv2" in patient.inv("logs", "--since=10m").ok().stdout
    errors = patient.inv("logs", "--since=10m", "--errors").ok().lines
    rejections = [line for line in errors if "rejected connection" in line]
    assert not any("SSLv2" in line or "read tcp" in line for line in rejections)


@contextmanager
def script(project: Project, name: str, make: str, mend: str) -> Iterator[None]:
    project.hosts.sh(name, make)
    try:
        yield
    finally:
        project.hosts.sh(name, mend)
        project.hosts.eventually(lambda: project.inv("health").code == 0)


def on(name: str, make: str, mend: str) -> Fault:
    """Return a fault that the script ``make`` causes and ``mend`` repairs."""
    return lambda project: script(project, name, make, mend)


@contextmanager
def clock_off(project: Project) -> Iterator[None]:
    """Make `date` report a wrong time on etcd02, since all hosts share one clock."""
    project.hosts.put("etcd02", "/usr/local/sbin/date", OFF_CLOCK)
    try:
        yield
    finally:
        project.hosts.sh("etcd02", "rm /usr/local/sbin/date")


@contextmanager
def firewalled(project: Project) -> Iterator[None]:
    project.hosts.firewall("etcd02", "ip saddr 198.18.40.103 tcp dport 2379 drop")
    try:
        yield
    finally:
        project.hosts.firewall("etcd02", "")


@contextmanager
def small_packets_only(project: Project) -> Iterator[None]:
    """Drop large packets between members, like a tunnel with a smaller MTU."""
    rule = "ip saddr {198.18.40.101, 198.18.40.102} meta length > 1400 drop"
    project.hosts.firewall("etcd03", rule)
    try:
        yield
    finally:
        project.hosts.firewall("etcd03", "")


@contextmanager
def foreign_member(project: Project) -> Iterator[None]:
    words = (
        "member add ghost --learner --peer-urls=https://198.18.40.199:2380 >/dev/null"
        " 2>&1 && echo added; true"
    )
    # etcd rejects this within 5 s of a member's start.
    project.hosts.eventually(lambda: project.etcdctl("etcd01", words))
    try:
        yield
    finally:
        listed = project.etcdctl("etcd01", "member list").splitlines()
        (ghost,) = [
            line.partition(",")[0] for line in listed if "198.18.40.199" in line
        ]
        project.etcdctl("etcd01", f"member remove {ghost}")


@contextmanager
def pair(project: Project, name: str, role: str, ends: timedelta) -> Iterator[None]:
    """Install a certificate from the cluster's CA that expires ``ends`` from now."""
    pki = project.directory / "pki"
    stem = "ca" if role == "server" else "peer-ca"
    now = datetime.now(UTC)
    lifetime = timedelta(days=365)
    authority = CA.load(
        (pki / f"{stem}.pem").read_bytes(), (pki / f"{stem}-key.pem").read_bytes()
    )
    address = next(
        member["address"]
        for member in project.config["members"]
        if member["name"] == name
    )
    request = LeafRequest("server" if role == "server" else "peer", name, (address,))
    leaf = authority.issue(request, "ecdsa-p256", lifetime, now - lifetime + ends)
    path = f"{SSL}/{role}.pem"
    project.hosts.sh(name, f"cp -a {path} /root/kept.pem; chmod 600 /root/kept.pem")
    project.hosts.sh(
        name, f"cat >{path}.new <<'END'\n{leaf.pem.decode()}END\nchmod 600 {path}.new"
    )
    with script(
        project,
        name,
        f"chown etcd: {path}.new; mv {path}.new {path}",
        f"cp -a /root/kept.pem {path}",
    ):
        yield


@contextmanager
def old_pair_served(project: Project) -> Iterator[None]:
    """Make etcd serve a different certificate from the one on the host's disk."""
    enter = "nsenter -m -t $(systemctl show -P MainPID etcd)"
    with pair(project, "etcd02", "server", timedelta(days=200)):
        project.hosts.sh(
            "etcd02",
            f"cp -a {SSL}/server.pem /var/lib/etcd/old.pem; cp -a /root/kept.pem"
            f" {SSL}/server.pem",
        )
        project.hosts.sh(
            "etcd02", f"{enter} mount --bind /var/lib/etcd/old.pem {SSL}/server.pem"
        )
        try:
            yield
        finally:
            project.hosts.sh(
                "etcd02", f"{enter} umount {SSL}/server.pem; rm /var/lib/etcd/old.pem"
            )


@contextmanager
def stale_backup(project: Project) -> Iterator[None]:
    store = project.directory / "backups"
    manifest = next(store.glob("*.json"))
    text = manifest.read_text()
    old_one = Manifest.read(manifest).model_copy(
        update={"taken": datetime.now(UTC) - timedelta(days=3)}
    )
    moved = {
        store / f"{manifest.stem}{kind}": store / f"{old_one.name}{kind}"
        for kind in (".json", ".db")
    }
    manifest.write_bytes(old_one.dump())
    for old, new in moved.items():
        old.rename(new)
    try:
        # Hide the local record of the newer backup.
        with away(project.directory / ".etcdops/backup-test.json"):
            yield
    finally:
        for old, new in moved.items():
            new.rename(old)
        manifest.write_text(text)


@contextmanager
def away(path: Path) -> Iterator[None]:
    path.rename(f"{path}.away")
    try:
        yield
    finally:
        Path(f"{path}.away").rename(path)


CRASHES = """
mkdir -p /run/systemd/system/etcd.service.d
printf '[Service]\\nRestartSec=0.1\\n' >/run/systemd/system/etcd.service.d/test.conf && systemctl daemon-reload
for n in 1 2 3; do
    systemctl kill --signal=KILL etcd
    t=0; until [ "$(systemctl show -P NRestarts etcd)" = $n ] && systemctl is-active --quiet etcd; do
        sleep 0.1; t=$((t + 1)); [ $t -lt 250 ] || exit 1
    done
done
"""
CALM = """
rm -r /run/systemd/system/etcd.service.d && systemctl daemon-reload && systemctl restart etcd
"""

FAULTS: dict[str, tuple[Fault, str, str, str, list[str]]] = {
    "member stopped": (
        on("etcd02", "systemctl stop etcd", "systemctl start etcd"),
        "service",
        "error",
        "etcd02",
        ["inv start"],
    ),
    "unit disabled": (
        on("etcd02", "systemctl disable etcd", "systemctl enable etcd"),
        "boot",
        "warning",
        "etcd02",
        ["disabled", "inv start"],
    ),
    "crashes": (
        on("etcd02", CRASHES, CALM),
        "service",
        "warning",
        "etcd02",
        [phrase(f"restarted it {3} times"), "journalctl -u etcd"],
    ),
    "clock": (clock_off, "clock", "error", "etcd02", ["chrony"]),
    "firewall": (
        firewalled,
        "reach",
        "warning",
        "etcd03",
        ["etcd02", "2379", phrase("no response within"), phrase("in every firewall")],
    ),
    "small MTU": (
        small_packets_only,
        "reach",
        "error",
        "",
        ["MTU", *(phrase(f"{name} and {NAMES[2]}") for name in NAMES[:2])],
    ),
    "foreign member": (
        foreign_member,
        "membership",
        "error",
        "",
        ["https://198.18.40.199:2380", "inv remove-member"],
    ),
    "another configuration": (
        on(
            "etcd02",
            "cp -a /etc/etcd/etcd.conf /root/etcd.conf && echo"
            " 'ETCD_MAX_TXN_OPS=\"99\"' >>/etc/etcd/etcd.conf",
            "mv /root/etcd.conf /etc/etcd/etcd.conf",
        ),
        "config",
        "warning",
        "etcd02",
        ["/etc/etcd/etcd.conf", "max-txn-ops 99", "inv deploy --dry-run"],
    ),
    "another release installed": (
        on(
            "etcd02",
            f"ln -s {VERSION} /opt/etcd/3.6.99 && ln -sfn 3.6.99 /opt/etcd/current",
            f"ln -sfn {VERSION} /opt/etcd/current && rm /opt/etcd/3.6.99",
        ),
        "version",
        "warning",
        "etcd02",
        [VERSION, "3.6.99", "inv restart"],
    ),
    "restore cut short": (
        on(
            "etcd02",
            "echo 20260101T000000Z-1 >/var/lib/etcd/restoring",
            "rm /var/lib/etcd/restoring",
        ),
        "data",
        "error",
        "etcd02",
        ["20260101T000000Z-1", "inv restore-undo"],
    ),
    "certificate ends soon": (
        lambda project: pair(project, "etcd02", "peer", timedelta(days=10)),
        "certificates",
        "warning",
        "etcd02",
        [f"{SSL}/peer.pem"],
    ),
    "certificate has ended": (
        lambda project: pair(project, "etcd02", "server", timedelta(days=-1)),
        "certificates",
        "error",
        "etcd02",
        [f"{SSL}/server.pem", phrase("expired on")],
    ),
    "another certificate served": (
        old_pair_served,
        "served",
        "warning",
        "etcd02",
        ["2379", f"{SSL}/server.pem"],
    ),
    "stale backup": (
        stale_backup,
        "backup",
        "warning",
        "",
        [phrase("the newest backup in")],
    ),
    "no backup": (
        lambda project: away(project.directory / "backups"),
        "backup",
        "error",
        "",
        [phrase("is no longer in")],
    ),
    "pki lost": (
        lambda project: away(project.directory / "pki"),
        "trust",
        "error",
        "etcd02",
        [f"{SSL}/ca.pem", "pki.dir", phrase("use the newest copy")],
    ),
}


# Marked slow, because a similar case here or for `check` also covers them.
AGAIN = {
    "unit disabled",
    "crashes",
    "clock",
    "firewall",
    "another release installed",
    "certificate ends soon",
    "another certificate served",
    "no backup",
    "another configuration",
    "restore cut short",
    "stale backup",
}


@pytest.mark.parametrize(
    ("fault", "check", "level", "member", "fragments"),
    [
        pytest.param(*values, id=name, marks=[pytest.mark.slow] * (name in AGAIN))
        for name, values in FAULTS.items()
    ],
)
def test_doctor_reports_fault(
    patient: Project,
    fault: Fault,
    check: str,
    level: str,
    member: str,
    fragments: list[str],
) -> None:
    with fault(patient):
        done = patient.inv("doctor", "--json").failed(5, check)
        assert not done.json()["well"]
        said = findings(done, check, level)
        assert [
            text
            for name, text in said
            if name == member and all(part in text for part in fragments)
        ], said
        assert [text for _, text in said if text.endswith("; ")] == [], (
            "a finding has no advice"
        )
    assert patient.as_deployed()


def test_days_left_cover_served_and_installed_certificates(patient: Project) -> None:
    with old_pair_served(patient):
        row = patient.inv("doctor", "--json").failed(5).json()["members"][1]
        assert (row["served_days_left_2379"], row["served_days_left_2380"]) == (
            199,
            row["days_left_2380"],
        )
        assert row["days_left_2379"] >= 363


def test_doctor_notes_when_ssh_forwarding_is_disabled(
    patient: Project, hosts: Hosts
) -> None:
    """Without forwarding, doctor reports which checks it could not perform."""
    config = "/etc/ssh/sshd_config.d/test.conf"
    hosts.sh("etcd02", f"echo AllowTcpForwarding no >{config} && systemctl reload ssh")
    try:
        done = patient.inv("doctor", "--json")
    finally:
        hosts.sh("etcd02", f"rm {config} && systemctl reload ssh")
    calm(done)
    for check in ("disk", "served"):
        assert any(
            name == "etcd02" and "AllowTcpForwarding" in text
            for name, text in findings(done, check, "note")
        )
    assert done.json()["members"][1]["served_days_left_2379"] is None


@pytest.mark.slow
def test_doctor_continues_past_an_unreachable_host(
    patient: Project, hosts: Hosts
) -> None:
    hosts.lab.off("etcd03")
    try:
        hosts.sh("etcd02", "systemctl disable etcd")
        done = patient.inv("doctor", "--json").failed(
            4, "error: etcd03: 198.18.40.103:22: "
        )
        assert [row["reached"] for row in done.json()["members"]] == [True, True, False]
        ((name, text),) = findings(done, "hosts")
        assert (name, text.partition(" ")[0]) == ("etcd03", "198.18.40.103:22:")
        assert [name for name, _ in findings(done, "boot")] == ["etcd02"]
        assert states(done)["data"] == states(done)["served"] == "ok"
    finally:
        hosts.sh("etcd02", "systemctl enable etcd")
        hosts.lab.on("etcd03")
    hosts.eventually(lambda: patient.inv("health").code == 0)


@pytest.mark.slow
def test_doctor_reports_a_fragmented_or_full_database(
    patient: Project, hosts: Hosts
) -> None:
    """The data stays on the hosts, so the cluster cannot be reused afterward."""
    hosts.sh("etcd01", FILL.format(count=100, key="/big/$n"))
    patient.etcdctl("etcd01", "del --prefix /big/ >/dev/null")
    revision = patient.inv("put", "/after", "1", "--json").ok().json()["revision"]
    patient.etcdctl("etcd01", f"compact {revision} --physical")
    # Each member frees compacted revisions at its own pace, and updates its size on the
    # next write.
    write = "put /next 1 >/dev/null"
    hosts.eventually(
        lambda: [
            patient.etcdctl("etcd01", write),
            findings(patient.inv("doctor", "--json"), "database", "warning"),
        ][1][2:]
    )
    shown = patient.inv("doctor").failed(5).lines
    lines = [line for line in shown if line.split()[1:2] == ["database:"]]
    assert lines
    for line in lines:
        reference = line.split()[-1]
        (footnote,) = [line for line in shown if line.startswith(reference)]
        assert "inv defrag" in footnote
    patient.inv("defrag").ok()
    patient.inv("backup").ok()
    calm(patient.inv("doctor", "--json"))

    hosts.sh("etcd01", FILL.format(count=200, key="/full/$n"))
    done = patient.inv("doctor", "--json").failed(5)
    _, alarm = findings(done, "alarms")[0]
    assert "NOSPACE" in alarm and "inv space" in alarm
    assert any(
        "192.0 MiB" in text and "inv space" in text
        for _, text in findings(done, "database")
    )
    assert states(done)["service"] == "ok"  # the alarm is reported only once
    hosts.cluster = None


FILL = f"""
export PATH=/usr/local/bin:$PATH ETCDCTL_API=3 ETCDCTL_ENDPOINTS=https://127.0.0.1:2379
export ETCDCTL_CACERT={SSL}/ca.pem ETCDCTL_CERT={SSL}/server.pem ETCDCTL_KEY={SSL}/server-key.pem
head -c 1400000 /dev/zero | tr '\\0' x >/run/big
n=0
while [ $n -lt {{count}} ] && etcdctl put "{{key}}" </run/big >/dev/null 2>&1; do n=$((n + 1)); done
rm /run/big
"""


@pytest.mark.slow
@pytest.mark.parametrize(("version", "tls"), [("3.4.23", False), ("3.5.30", True)])
def test_doctor_supports_older_releases(
    project: NewProject, version: str, tls: bool
) -> None:
    new = project(version=version, tls=tls)
    new.inv("deploy").ok()
    done = new.inv("doctor", "--json").failed(5, "backup")
    rows = done.json()["members"]
    assert {row["version"] for row in rows} == {version}
    assert {row["leader_changes"] for row in rows} & {1, 2}
    assert {row["served_days_left_2380"] is None for row in rows} == {not tls}
    ill = {
        name for name, state in states(done).items() if state in {"error", "warning"}
    }
    assert ill - MEASURED <= {"backup", "release"}


def test_doctor_advises_deploy_on_bare_hosts(project: NewProject) -> None:
    new = project()
    done = new.inv("doctor", "--json").failed(5, "service")
    assert [name for name, _ in findings(done, "service")] == [*NAMES]
    assert all("inv deploy" in text for _, text in findings(done, "service"))
    assert [
        name for name, state in states(done).items() if state in {"error", "warning"}
    ] == ["service"]
    assert states(done)["leader"] == "unseen"
