"""Adoption of manually built clusters, and the first deploy that takes them over."""

import json
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.formats.etcd.releases import LATEST_PATCHES
from etcdops.formats.etcd.runtime import AdoptedUnit
from tests.support.clients.writer import Writer
from tests.support.cluster.adoption import reread, skeleton, taken_over, unwrapped
from tests.support.cluster.authentication import issues_no_limited_certificate
from tests.support.cluster.certificates import greet
from tests.support.cluster.disks import BOTH, DISKS
from tests.support.cluster.findings import findings
from tests.support.cluster.kept import keys
from tests.support.cluster.releases import archives
from tests.support.cluster.restarts import leader
from tests.support.hosts import NAMES, Hosts, install
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide
from tests.support.scenarios.every_task import failed_tasks

VERSION = "3.5.30"
RUNS = (
    "systemctl show -P MainPID etcd member; stat -c %i"
    " /var/lib/etcd/default.etcd/member /data/etcd/member; true"
)
# Kills the host script before it changes the member that it is about to take over.
CUT_SHORT = r"""
held=$(pgrep -f /usr/local/sbin/cp | head -n 1)
kill -KILL $(ps -o ppid= -p $held) $held
rm -f /run/etcdops-hold /usr/local/sbin/cp
"""
TAKE_OVER = phrase("take over the existing etcd")
NOT_TO_START = (
    "systemctl is-active etcd; systemctl is-enabled etcd; pgrep -x etcd; true"
)
NO_COMPACTION = {"auto-compaction-retention": "0"}


@pytest.fixture
def by_hand(hosts: Hosts) -> Iterator[Hosts]:
    """Remove the guide's files from the hosts before and after, and install cfssl."""
    install(["golang-cfssl"])
    for _ in ("before", "after"):
        hosts.bare()
        hosts.each(guide.CLEAN)
        if _ == "before":
            yield hosts


def who(hosts: Hosts, command: str) -> tuple[str, dict[str, str], str]:
    """Return the cluster ID, the member IDs and the name of the leader.

    ``command`` is etcdctl with its flags. It runs on the first host.
    """
    document = json.loads(
        hosts.sh(
            NAMES[0],
            f"PATH=/usr/local/bin:$PATH {command} member list --write-out=json",
        )
    )
    statuses = json.loads(
        hosts.sh(
            NAMES[0],
            f"PATH=/usr/local/bin:$PATH {command} endpoint status --cluster"
            " --write-out=json",
        )
    )
    names = {member["ID"]: member["name"] for member in document["members"]}
    ids = {name: f"{id_:x}" for id_, name in names.items()}
    return (
        f"{document['header']['cluster_id']:x}",
        ids,
        names[statuses[0]["Status"]["leader"]],
    )


@pytest.mark.slow
def test_supported_tasks_work_before_the_first_deploy(
    project: NewProject, by_hand: Hosts
) -> None:
    guide.build(by_hand, VERSION)
    ours = project(version=VERSION)
    skeleton(ours)
    ours.inv("adopt", f"--hosts={guide.ALL[0]}").ok()
    ours.inv("put", "/a", "1").ok()
    ours.inv("backup").ok()
    assert findings(ours.inv("doctor", "--json"), "boot", "warning") == []
    # The cluster does not require client certificates, and upkeep is not allowed to
    # replace its certificates.
    assert failed_tasks(ours, AdoptedUnit) == {"auth-enable": 3, "upkeep": 5}
    reread(ours)
    with ours.changed("cluster", name="staging"):
        for task in (("del", "/a"), ("compact",), ("adopt",)):
            ours.refuses(3, task=task, kind="other-cluster")
        ours.inv("get", "/a").ok()


@pytest.mark.slow
def test_takeover_enables_neither_authentication_nor_compaction(
    project: NewProject, by_hand: Hosts
) -> None:
    guide.build(by_hand, VERSION)
    ours = project(version=VERSION)
    skeleton(ours)
    ours.inv("adopt", f"--hosts={guide.ALL[0]}").ok()
    unknown = phrase("the clients of an adopted cluster are unknown")
    issues_no_limited_certificate(ours, unknown)
    ours.inv("deploy", "--yes").ok()
    issues_no_limited_certificate(ours, unknown)
    retention = "grep -az ^ETCD_AUTO_COMPACTION_RETENTION= /proc/$(pidof etcd)/environ"
    running = {line.rstrip("\0") for line in by_hand.each(retention).values()}
    assert running == {"ETCD_AUTO_COMPACTION_RETENTION=0"}


def test_guide_cluster_is_taken_over_without_lost_writes(
    project: NewProject, by_hand: Hosts, tmp_path: Path
) -> None:
    hosts = by_hand
    guide.build(
        hosts, VERSION, extra='ETCD_QUOTA_BACKEND_BYTES="4294967296"\nETCD_FANCY="1"\n'
    )
    ours = project(version=VERSION)
    skeleton(ours)
    ssl = "/etc/etcd/ssl"
    command = (
        f"etcdctl --cacert={ssl}/ca.pem --cert={ssl}/server.pem"
        f" --key={ssl}/server-key.pem"
    )
    command += f" --endpoints=https://{guide.ALL[0]}:2379"
    before, runs, (cluster, ids, _) = (
        hosts.listing(),
        hosts.each(RUNS),
        who(hosts, command),
    )
    dry = ours.inv("adopt", f"--hosts={guide.ALL[1]}", "--dry-run").ok()
    assert hosts.listing() == before
    assert any(re.fullmatch(r"here  .*pki/ca-key\.pem", line) for line in dry.lines)
    assert not (ours.directory / "pki").exists()
    with Writer(guide.client(hosts, tmp_path / "client")) as writer:
        document = ours.inv("adopt", f"--hosts={guide.ALL[1]}", "--json").ok().json()
        assert hosts.each(RUNS) == runs
        config = reread(ours)
        ours.inv("health").ok()
        ours.inv("backup").ok()
        ours.refuses(3, task=("configure",), kind="not-taken-over")
        ours.inv("stop", "--yes").ok()
        ours.inv("start").ok()
        led = who(hosts, command)[2]
        deployed = ours.inv("deploy").ok()
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
    assert writer.lost() == {}
    assert config["cluster"] == {
        "name": "etcd-cluster",
        "version": VERSION,
        "tls": True,
        "settings": {"quota-backend-bytes": "4294967296", **NO_COMPACTION},
    }
    environ = "tr '\\0' '\\n' </proc/$(pidof etcd)/environ | grep COMPACTION_RETENTION"
    assert {*hosts.each(environ).values()} == {"ETCD_AUTO_COMPACTION_RETENTION=0"}
    assert [member["name"] for member in config["members"]] == [*NAMES]
    assert all(member["names"] == guide.DNS for member in config["members"])
    greet(ours, "etcd02", guide.DNS[1])
    assert "# ours\nssh:\n" in (ours.directory / "config.yaml").read_text()
    assert {
        "what": "fancy",
        "why": phrase("etcd does not recognize it"),
        "members": [*NAMES],
    } in document["left"]
    assert document["ca_keys"] == {"ca": f"etcd01:/{guide.CERT}/ca-key.pem"}
    assert any(TAKE_OVER in line for line in document["deploy"]["etcd03"])
    turns = re.findall(
        rf"(?m)^==> \(\d of 3\) {phrase('Restart ')}(\w+)", deployed.stderr
    )
    assert turns == [*(name for name in NAMES if name != led), led]
    now = who(hosts, command)
    assert now[:2] == (cluster, ids)
    kept = hosts.sh("etcd02", "cd /etc/etcd/adopted && find . -type f | sort")
    assert {
        "./adopted.conf",
        "./etc/etcd/etcd.conf",
        "./etc/etcd/ssl/server-key.pem",
    } <= set(kept.split("\n"))
    assert ours.inv("get", writer.acknowledged[0]).ok().stdout == "x"
    taken_over(ours, hosts, VERSION)


@pytest.mark.slow
def test_custom_layout_is_taken_over_without_the_ca_key(
    project: NewProject, by_hand: Hosts, tmp_path: Path
) -> None:
    hosts = by_hand
    guide.build_otherwise(hosts, VERSION)
    ours = project(version=VERSION)
    (ours.directory / "config.yaml").unlink()
    ssh = hosts.home / ".ssh"
    ssh.mkdir(mode=0o700, exist_ok=True)
    (ssh / "config").write_text(
        f"Host 198.18.*\n  IdentityFile {ours.config['ssh']['key']}\n"
    )
    (ssh / "known_hosts").write_text(
        Path(ours.config["ssh"]["known_hosts"]).read_text()
    )
    archive = ours.config["release"]["archive"]
    try:
        with Writer(
            guide.client(hosts, tmp_path / "client", ssl=guide.PKI.lstrip("/"))
        ) as writer:
            named = ",".join(f"root@{address}" for address in guide.ALL)
            said = ours.inv("adopt", f"--hosts={named}", "--name=prod").ok()
            config = reread(ours)
            with (ours.directory / "config.yaml").open("a") as file:
                file.write(f"release: {{archive: {json.dumps(archive)}}}\n")
            led = leader(ours)
            first, second = (name for name in NAMES if name != led)
            held = hosts.hold(second, "cp", '[ "$1" = -p ]')
            deploy = ours.start("deploy")
            held.reached()
            deploy.signal(signal.SIGKILL)
            deploy.end()
            hosts.sh(second, CUT_SHORT)
            half = ours.inv("adopt", "--json").ok().json()
            assert {row["member"]: row["taken_over"] for row in half["members"]} == {
                name: name == first for name in NAMES
            }
            assert half["written"] == []
            assert not any(TAKE_OVER in line for line in half["deploy"][first])
            assert any(TAKE_OVER in line for line in half["deploy"][led])
            ours.inv("deploy").ok()
            written = len(writer.acknowledged)
            hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
        assert writer.lost() == {}
        assert config["cluster"]["name"] == "prod"
        assert config["cluster"]["settings"] == {
            "snapshot-count": "20000",
            **NO_COMPACTION,
        }
        assert config["cluster"]["unit"] == {"Service": {"MemoryMax": "2G"}}
        assert config["ssh"] == {"user": "root"}
        lines = unwrapped(said.stdout).splitlines()
        for subject, consequence in (
            ("log-outputs /data/etcd.log", phrase("replaced by the journal")),
            ("ExecStartPre=/bin/true", phrase("will be removed; to keep it")),
            (guide.UNNAMED, phrase("locking out its clients")),
            (phrase("clients and peers"), phrase("certificates stay")),
        ):
            assert any(subject in line and consequence in line for line in lines)
        pem = guide.root(hosts, "etcd01") / "etc/pki-of-etcd/server.pem"
        assert (
            ours.directory / "pki/members/etcd01/peer.pem"
        ).read_bytes() == pem.read_bytes()
        assert hosts.sh(
            "etcd02", "systemctl is-active member; ls /data/etcd/member 2>&1; true"
        ).startswith("inactive")
        taken_over(ours, hosts, VERSION)
        backup = ours.inv("backup", "--json").ok().json()
        assert backup["revision"] > 1
    finally:
        for name in ("config", "known_hosts"):
            (ssh / name).unlink()


@pytest.mark.slow
def test_plain_http_takeover_resumes_after_a_power_cut(
    project: NewProject, by_hand: Hosts, tmp_path: Path
) -> None:
    hosts = by_hand
    guide.build(hosts, "3.5.1", tls=False)
    ours = project(version="3.5.1", tls=False)
    other = ours.directory / "config.yaml"
    other.write_text(other.read_text().replace("198.18.40.103", "198.18.40.113"))
    text = other.read_text()
    ours.refuses(
        3,
        task=("adopt", f"--hosts={guide.ALL[0]},{guide.ALL[2]}"),
        kind="config-of-other-cluster",
    )
    assert other.read_text() == text
    skeleton(ours)
    hosts.sh("etcd03", "systemctl stop etcd")
    ours.refuses(
        3,
        f"{guide.ALL[2]}: ",
        task=("adopt", f"--hosts={guide.ALL[0]}"),
        kind="no-etcd-runs",
    )
    hosts.sh("etcd03", "systemctl start etcd")
    hosts.eventually(lambda: ours.inv("adopt", f"--hosts={guide.ALL[0]}").code == 0)
    assert reread(ours)["cluster"] == {
        "name": "etcd-cluster",
        "version": "3.5.1",
        "tls": False,
        "settings": NO_COMPACTION,
    }
    assert ours.inv("adopt", "--json").ok().json()["written"] == []
    assert phrase("loses data when") in unwrapped(ours.inv("adopt").ok().stdout)
    led = who(hosts, f"etcdctl --endpoints=http://{guide.ALL[0]}:2379")[2]
    first = min(set(NAMES) - {led})
    with Writer(guide.client(hosts, tmp_path / "client", tls=False)) as writer:
        held = hosts.hold(first, "chown", '[ "$1" = -R ]')
        deploy = ours.start("deploy")
        held.reached()
        deploy.signal(signal.SIGKILL)
        hosts.lab.off(first)
        deploy.end()
        hosts.lab.on(first)
        hosts.sh(first, "rm -f /run/etcdops-hold /usr/local/sbin/chown")
        assert hosts.sh(first, NOT_TO_START) == "inactive\ndisabled"
        ours.inv("deploy").ok()
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
    assert writer.lost() == {}
    assert len(keys(ours)) >= len(writer.acknowledged)
    taken_over(ours, hosts, "3.5.1")


@pytest.mark.slow
@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plain"])
def test_adopt_with_authentication_needs_the_root_password(
    project: NewProject, by_hand: Hosts, tls: bool
) -> None:
    """Without the correct password for root, adopt fails and changes nothing."""
    hosts = by_hand
    # Every command verifies the password, so use the lowest bcrypt cost.
    guide.build(hosts, VERSION, tls=tls, extra='ETCD_BCRYPT_COST="4"\n')
    ssl = "/etc/etcd/ssl"
    command = f"etcdctl --endpoints={'https' if tls else 'http'}://{guide.ALL[0]}:2379"
    command += (
        f" --cacert={ssl}/ca.pem --cert={ssl}/server.pem --key={ssl}/server-key.pem"
        if tls
        else ""
    )
    for words in (
        "user add root:Ad0pt-ed",
        "user grant-role root root",
        "put /before 1",
        "auth enable",
    ):
        hosts.sh("etcd01", f"{command} {words}")
    ours = project(version=VERSION, tls=tls)
    skeleton(ours)
    before = hosts.listing()
    task = ("adopt", f"--hosts={guide.ALL[0]}")
    ours.inv(*task).failed(1, phrase("no user is configured"), "auth.user")
    with (ours.directory / "config.yaml").open("a") as file:
        file.write("auth: {user: root}\n")
    ours.inv(*task).failed(2, "ETCDOPS_ETCD_PASSWORD")
    ours.env = {"ETCDOPS_ETCD_PASSWORD": "wrong"}
    ours.inv(*task).failed(1, phrase("etcd rejected the password"))
    assert hosts.listing() == before
    ours.env = {"ETCDOPS_ETCD_PASSWORD": "Ad0pt-ed"}
    hosts.eventually(lambda: ours.inv(*task).code == 0)
    assert reread(ours)["auth"] == {"user": "root"}
    ours.inv("status").ok()
    if tls:  # the guide does not set client-cert-auth
        ours.inv("deploy").failed(3, "client-cert-auth")
    done = ours.inv("deploy", "--canary", *(["--yes"] if tls else [])).ok()
    report = done.stderr.partition(phrase("canary: "))[2]
    assert phrase(f" writes, {0} failed") in report
    assert ours.inv("get", "/before").ok().stdout == "1"
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
    assert set(
        hosts.each(
            "grep -rl Ad0pt-ed /etc /run /var/lib/etcd --include=*.conf"
            " --include=*.json; true"
        ).values()
    ) == {""}


BY_HAND = """
ETCD_LISTEN_PEER_URLS="https://0.0.0.0:12380"
ETCD_LISTEN_CLIENT_URLS="https://0.0.0.0:12379"
ETCD_INITIAL_ADVERTISE_PEER_URLS="https://{name}.example.lan:12380"
ETCD_ADVERTISE_CLIENT_URLS="https://{address}:12379"
"""


@pytest.mark.slow
def test_adopt_keeps_ports_names_and_addresses(
    project: NewProject, by_hand: Hosts, in_hosts_file: None, tmp_path: Path
) -> None:
    cluster = ",".join(f"{name}=https://{name}.example.lan:12380" for name in NAMES)
    guide.build(by_hand, VERSION, extra=f'{BY_HAND}ETCD_INITIAL_CLUSTER="{cluster}"\n')
    ours = project(version=VERSION)
    skeleton(ours)
    with Writer(guide.client(by_hand, tmp_path / "client"), ports=(12379,)) as writer:
        ours.inv("adopt", f"--hosts={','.join(guide.ALL)}").ok()
        config = reread(ours)
        ours.inv("deploy").ok()
        writer.goes_on()
    assert not writer.lost()
    assert (
        config["cluster"].items()
        >= {
            "client_port": 12379,
            "peer_port": 12380,
            "listen": ["0.0.0.0"],
        }.items()
    )
    places = [
        (member["address"], member["peer_address"]) for member in config["members"]
    ]
    assert places == [(guide.ADDRESS[name], f"{name}.example.lan") for name in NAMES]
    ours.inv("backup").ok()
    ours.inv("restore", "latest", "--yes").ok()
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []


@pytest.mark.slow
def test_adopt_keeps_data_and_log_on_their_disks(
    project: NewProject, by_hand: Hosts, disks: None, tmp_path: Path
) -> None:
    guide.build(
        by_hand,
        VERSION,
        extra='ETCD_DATA_DIR="/disks/data/etcd"\nETCD_WAL_DIR="/disks/log/etcd"\n',
    )
    # This host has a disk at the default location, which deploy would refuse.
    by_hand.sh("etcd03", "umount /var/lib/etcd")
    before = by_hand.each("stat -c %i /disks/data/etcd/member/snap/db")
    ours = project(
        version=VERSION, release=archives(by_hand, VERSION, LATEST_PATCHES["3.6"])
    )
    skeleton(ours)
    with Writer(guide.client(by_hand, tmp_path / "client")) as writer:
        ours.inv("adopt", f"--hosts={guide.ALL[0]}").ok()
        config = reread(ours)
        ours.inv("deploy").ok()
        ours.inv("upgrade", f"--to={LATEST_PATCHES['3.6']}").ok()
        writer.goes_on()
    assert not writer.lost()
    assert (
        config["cluster"].items()
        >= {
            "data_dir": "/disks/data/etcd",
            "wal_dir": "/disks/log/etcd",
        }.items()
    )
    assert (
        by_hand.each("stat -c %i /var/lib/etcd/default.etcd/member/snap/db") == before
    )
    assert by_hand.each(DISKS) == dict.fromkeys(NAMES, BOTH)
    ours.inv("backup").ok()
    ours.inv("restore", "latest", "--yes").ok()
    by_hand.each(
        "systemctl kill --signal=KILL etcd; systemctl stop etcd; rm -rf"
        " /disks/data/etcd/*",
        NAMES[:2],
    )
    ours.inv("recover", "--yes").ok()
    assert by_hand.each(DISKS) == dict.fromkeys(NAMES, BOTH)
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
