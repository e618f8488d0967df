"""CA rotation: its effect on clients, the resulting trust, and interrupted runs."""

import shutil
import socket
import ssl
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.config.settings import PkiSection
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts.facts import CA_VARIABLES, fingerprints
from tests.support.builders import keystore
from tests.support.clients.writer import Writer
from tests.support.cluster.certificates import SSL, expire, expire_cas, issued, shown
from tests.support.cluster.findings import findings
from tests.support.cluster.members import killed_at
from tests.support.cluster.restarts import THIEF, leader
from tests.support.cluster.rotation_prompts import (
    LEAVES_PROMPT,
    RETIRE_PROMPT,
    START_PROMPT,
)
from tests.support.hosts import NAMES, NEW, Held, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.procedures import code_blocks, run_tasks
from tests.support.projects import NewProject

RESTART = '[ "$2" = systemctl ] && [ "$3" = restart ]'
GO_ON = phrase("continue with: inv rotate-ca")
NOTHING_TO_DO = phrase("nothing to do")
LONG = 400  # seconds for two restarts of every member on a busy machine


def handshake(member: dict[str, str], port: int, ca: Path, pair: Path) -> str:
    """Return '' if the port's certificate is from ``ca`` and it accepts ``pair``.

    Otherwise, return which side rejected the other. The peer port accepts a peer only
    from that member's address, so it closes a trusted connection from this machine
    without a TLS alert. An untrusted certificate gets an alert.
    """
    context = ssl.create_default_context(cafile=str(ca))
    context.load_cert_chain(f"{pair}.pem", f"{pair}-key.pem")
    context.set_alpn_protocols(["h2"])
    with socket.create_connection((member["address"], port), timeout=5) as raw:
        try:
            with context.wrap_socket(raw, server_hostname=member["address"]) as tls:
                tls.settimeout(5)
                return "" if tls.recv(1) or port == 2380 else "no answer"
        except ssl.SSLCertVerificationError:
            return "not trusted"
        except (ssl.SSLError, ConnectionError) as error:
            return f"refused: {getattr(error, 'reason', error)}"


class Pki:
    """A copy of pki.dir at one point in time."""

    def __init__(self, project: Project, to: Path) -> None:
        self.directory = to
        shutil.copytree(project.directory / "pki", to)

    def handshakes(self, project: Project) -> set[str]:
        """Return the results of using this copy on both ports of every member."""
        return {
            handshake(member, port, self.directory / ca, pair)
            for member in project.config["members"]
            for port, ca, pair in (
                (2379, "ca.pem", self.directory / "client"),
                (
                    2380,
                    "peer-ca.pem",
                    self.directory / "members" / member["name"] / "peer",
                ),
            )
        }


def assert_separate_cas(project: Project) -> None:
    """Assert that each port rejects certificates from the other port's CA."""
    pki = project.directory / "pki"
    for member in project.config["members"]:
        peer, client = pki / "members" / member["name"] / "peer", pki / "client"
        for port, ca, pair in ((2380, "peer-ca.pem", client), (2379, "ca.pem", peer)):
            assert handshake(member, port, pki / ca, pair).startswith("refused: "), (
                port,
                member,
            )


def assert_rotated(project: Project) -> None:
    """Assert that the members use and trust only the new CAs; the old are kept."""
    pki = project.directory / "pki"
    assert not [path.name for path in pki.iterdir() if path.name in {"next", "old"}]
    retired, *_ = pki.glob("retired-*")
    for stem in ("ca", "peer-ca"):
        assert (retired / f"{stem}.pem").read_bytes() != (
            pki / f"{stem}.pem"
        ).read_bytes()
        assert (pki / f"{stem}.pem").read_text().count("BEGIN CERTIFICATE") == 1
    assert shown(project) == issued(project)
    assert Pki(
        project, project.directory / f"now-{len([*project.directory.iterdir()])}"
    ).handshakes(project) == {""}
    assert_separate_cas(project)
    project.healthy()
    assert project.inv("status", "--json").ok().json()["ca_rotation"] is None
    assert project.inv("deploy").ok().stdout.startswith(NOTHING_TO_DO)


def stage(project: Project) -> str:
    """Return the rotation's stage, after checking that status and doctor report it."""
    rotation = project.inv("status", "--json").json()["ca_rotation"]
    text = project.inv("status").stdout
    assert phrase("CA rotation, stage ") + str(rotation["number"]) in text
    assert GO_ON in text
    told = [
        finding
        for finding in project.inv("doctor", "--json").json()["findings"]
        if finding["check"] == "pki"
    ]
    assert [finding["do"] for finding in told] == [GO_ON]
    name: str = rotation["stage"]
    return name


def killed(project: Project, held: Held, program: str) -> None:
    """Start a rotation, and kill it when it reaches ``held``."""
    run = project.start("rotate-ca", "--yes")
    held.reached(LONG)
    killed_at(project, held, program, run)


@pytest.mark.slow
def test_rotation_replaces_both_cas_without_losing_writes(
    cluster: Project, hosts: Hosts, tmp_path: Path
) -> None:
    before = Pki(cluster, tmp_path / "before")
    assert before.handshakes(cluster) == {""}
    lines = cluster.inv("rotate-ca", "--dry-run").ok().lines
    stages = [line.split()[1] for line in lines if line.startswith(phrase("stage "))]
    assert stages == ["1", "2", "3"]
    cluster.refuses(
        3, phrase("--yes does not wait"), task=("rotate-ca",), kind="no-terminal"
    )
    led = leader(cluster)
    with Writer(cluster, fresh=True) as writer:
        done = cluster.start("rotate-ca", "--yes", "--json").end(LONG).ok()
        cluster.has_done(lines)
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
    document = done.json()
    assert [row["stage"] for row in document["stages"]] == ["trust", "leaves", "retire"]
    for row in document["stages"]:
        print(f"{row['stage']}: {row['seconds']} s, {row['canary']}")
        assert row["canary"]["writes"] > 0
        assert (row["canary"]["failed"], row["canary"]["lost"]) == (0, 0)
    print(
        f"{len(writer.acknowledged)} writes, {len(writer.failures)} tried again:"
        f" {set(writer.failures)}"
    )
    assert writer.lost() == {}
    assert done.stderr.index(phrase(f"Restart {led}")) > max(
        done.stderr.index(phrase(f"Restart {name}")) for name in {*NAMES} - {led}
    )
    for words in (LEAVES_PROMPT, RETIRE_PROMPT, phrase("no longer need the old CA")):
        assert words in done.stderr
    assert_rotated(cluster)
    assert before.handshakes(cluster) == {"not trusted"}
    # A client that trusts the new CA but has an old certificate is rejected, too.
    for member in cluster.config["members"]:
        pair = before.directory / "client"
        assert handshake(
            member, 2379, cluster.directory / "pki/ca.pem", pair
        ).startswith("refused: ")
    cluster.adopt()


@pytest.mark.slow
def test_single_imported_ca_is_replaced_by_two(
    project: NewProject, hosts: Hosts
) -> None:
    """The CA's key is absent, and other tasks run between the stages."""
    new = project()
    pki = new.directory / "pki"
    pki.mkdir()
    ca = CA.create("etcd ca", "ecdsa-p256", timedelta(days=365), datetime.now(UTC))
    for stem in ("ca", "peer-ca"):
        (pki / f"{stem}.pem").write_bytes(ca.certificate_pem)
        (pki / f"{stem}-key.pem").write_bytes(ca.key_pem or b"")
    new.inv("deploy").ok()
    assert phrase("clients and members share one CA") in new.inv("doctor").stdout
    for stem in ("ca", "peer-ca"):
        (pki / f"{stem}-key.pem").rename(new.directory / stem)
    answers = {START_PROMPT: "yes", LEAVES_PROMPT: "no"}
    asked = new.terminal("rotate-ca", answers=answers)
    assert asked.code == 3
    assert stage(new) == "trust"
    assert new.inv("deploy").ok().stdout.startswith(NOTHING_TO_DO)
    answers = {LEAVES_PROMPT: "yes", RETIRE_PROMPT: "no"}
    assert new.terminal("rotate-ca", answers=answers).code == 3
    assert stage(new) == "leaves"
    new.inv("backup").ok()
    new.start("rotate-ca", "--yes").end(LONG).ok()
    assert_rotated(new)


CHANGES = (
    "deploy",
    "distribute",
    "rotate-certs",
    "rotate-ca",
    "replace-member etcd03 --yes",
    "restore latest --yes",
    "recover --yes",
)
# The state in which an unchecked deploy from a stale copy would leave the first member.
PAIRS = (
    "for role in server peer client; do cat $role-key.pem >>$role.pem; ln -sf $role.pem"
    " $role-key.pem; done"
)
SET_BACK = f"cd {SSL} && {PAIRS} && systemctl restart --no-block etcd"


@pytest.mark.slow
def test_stale_copy_of_the_pki_directory_is_refused(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """Two operators each have a copy, and one has started a rotation.

    A member that has received the stale files can be repaired with deploy.
    """
    new = project()
    new.inv("deploy").ok()
    new.inv("backup").ok()
    directory = tmp_path / "other"
    shutil.copytree(new.directory, directory, ignore=shutil.ignore_patterns("other"))
    other = Project(hosts, directory)
    answers = {START_PROMPT: "yes", LEAVES_PROMPT: "yes", RETIRE_PROMPT: "no"}
    assert new.terminal("rotate-ca", answers=answers, seconds=LONG).code == 3
    for words in CHANGES:
        other.refuses(3, task=words.split(), kind="older-pki")
    first = f"/proc/{hosts.pid(NAMES[0])}/root{SSL}"
    hosts.sh(NAMES[0], f"rm {SSL}/*-key.pem")
    for path in (
        *directory.glob("pki/members/etcd01/*.pem"),
        directory / "pki/ca.pem",
        directory / "pki/peer-ca.pem",
    ):
        shutil.copyfile(path, f"{first}/{path.name}")
    cas = zip(CA_VARIABLES.values(), ("ca", "peer-ca"), strict=True)
    read = [
        f"{name}={','.join(fingerprints((directory / f'pki/{stem}.pem').read_text()))}"
        for name, stem in cas
    ]
    hosts.put(NAMES[0], f"{SSL}/trust.env", "\n".join(read), 0o644)
    hosts.sh(NAMES[0], SET_BACK)
    hosts.eventually(lambda: new.inv("health").code == 5)
    for task in ("start", "distribute", "rotate-certs", "rotate-ca"):
        new.refuses(3, "inv deploy", task=[task])
        assert new.refusal_kinds()["member-has-older-cas"] == ["etcd01"]
    assert phrase("and start it: inv deploy") in new.inv("doctor").stdout
    new.inv("deploy").ok()
    new.start("rotate-ca", "--yes").end(LONG).ok()
    assert_rotated(new)
    other.refuses(3, "#recover-a-lost-pki", kind="pki-of-other-cluster")


def copy_pki_from_the_hosts(project: Project) -> str:
    """Run the manual's shell commands, and return the task that follows them."""
    (block,) = code_blocks("certificates.md", "Recover a lost `pki/`")
    mkdir, _, cp, task = block.splitlines()
    # This replaces scp, which fails on the host whose shell prints a greeting.
    copies = [
        f"cp -rL /proc/{project.hosts.pid(name)}/root{SSL} pki/members/{name}"
        for name in (member["name"] for member in project.config["members"])
    ]
    script = "\n".join([mkdir, *copies, cp])
    subprocess.run(
        ["bash", "-ec", script], cwd=project.directory, check=True, timeout=60
    )
    return task


@pytest.mark.slow
def test_additional_ca_survives_the_loss_of_the_pki_directory(
    project: NewProject, tmp_path_factory: pytest.TempPathFactory
) -> None:
    company = Keystore(tmp_path_factory.mktemp("company"), PkiSection())
    keystore.make_ca(company, keystore.NOW, "Company")
    company.update(keystore.NOW, {"client": LeafRequest("client", "shop")})
    new = project(members=members("etcd01"))
    pki = new.directory / "pki"
    new.inv("deploy").ok()
    new.inv("trust-ca", str(company.directory / "ca.pem")).ok()
    new.inv("deploy").ok()
    lost = pki.rename(new.directory / "lost")

    trust = copy_pki_from_the_hosts(new)
    assert "Company" in new.inv("rotate-ca", "--dry-run").ok().stderr
    run_tasks(new, trust)
    assert "Company" not in new.inv("rotate-ca", "--yes", "--no-canary").ok().stderr

    (member,) = new.config["members"]
    assert handshake(member, 2379, pki / "ca.pem", company.directory / "client") == ""
    assert handshake(member, 2379, pki / "ca.pem", lost / "client").startswith(
        "refused"
    )


@pytest.mark.slow
def test_lost_pki_directory_is_recreated_from_the_hosts(
    project: NewProject, hosts: Hosts
) -> None:
    """Follow docs/certificates.md, in a cluster that has a revoked application."""
    new = project()
    new.inv("deploy").ok()
    pki, shop = (
        new.directory / "pki",
        ("client.add", "shop", "--prefix=/shop/", "--unenforced"),
    )
    new.inv(*shop).ok()
    new.inv("client.add", "blog", "--prefix=/blog/", "--unenforced").ok()
    new.inv("client.revoke", "blog", "--yes").ok()
    pki.rename(new.directory / "lost")
    found = findings(new.inv("doctor", "--json"), "pki", "error")
    assert any("pki/ca.pem" in text and "pki/peer-ca.pem" in text for _, text in found)
    new.refuses(3, "docs/certificates.md#recover-a-lost-pki", task=["rotate-ca"])
    run_tasks(new, copy_pki_from_the_hosts(new))
    assert not [*pki.glob("trusted*")]
    with Writer(new, fresh=True) as writer:
        new.start("rotate-ca", "--yes").end(LONG).ok()
    assert writer.lost() == {}
    assert_rotated(new)
    new.inv(*shop).ok()


@pytest.mark.slow
def test_expired_cas_are_replaced_on_all_members_at_once(
    cluster: Project, hosts: Hosts
) -> None:
    """The cluster is down, so no stage could be verified on its own."""
    expire(cluster, expire_cas(cluster))
    hosts.eventually(lambda: cluster.inv("health").code == 5)
    cluster.inv("distribute").failed(2, phrase("expired on"), "inv rotate-ca")
    assert "etcd01  " in cluster.inv("rotate-ca", "--dry-run").ok().stdout
    killed(cluster, hosts.hold("etcd02", "timeout", when=RESTART), "timeout")
    cluster.start("rotate-ca", "--yes").end(LONG).ok()
    assert_rotated(cluster)
    cluster.adopt()


@pytest.mark.slow
def test_failed_restart_stops_the_rotation(cluster: Project, hosts: Hosts) -> None:
    led = leader(cluster)
    first, second = sorted(set(NAMES) - {led})
    held = hosts.hold(first, "timeout", when=RESTART)
    run = cluster.start("rotate-ca", "--yes")
    held.reached(LONG)
    hosts.sh(first, f"systemctl stop etcd; {THIEF}")
    held.release()
    failed = run.end().failed(
        4, first, "test-thief.service", phrase(f"{second}, {led} not changed")
    )
    assert "inv rotate-ca --yes" in failed.stderr
    assert phrase("canary: ") in failed.stderr
    assert sum(row["healthy"] for row in cluster.inv("health", "--json").json()) == 2
    cluster.inv("rotate-ca", "--yes").failed(3, first)
    hosts.sh(first, "systemctl stop test-thief; rm /usr/local/sbin/timeout")
    cluster.inv("start").ok()
    assert stage(cluster) == "trust"
    cluster.start("rotate-ca", "--yes").end(LONG).ok()
    assert_rotated(cluster)
    cluster.adopt()


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.4.23", "3.5.30", NEW])
def test_rotation_works_with_every_release(project: NewProject, version: str) -> None:
    """Stages are verified by TLS handshakes, which differ between releases."""
    new = project(version=version)
    new.inv("deploy").ok()
    new.inv("rotate-certs").ok()
    new.start("rotate-ca", "--yes").end(LONG).ok()
    assert_rotated(new)


# Where to kill the run: the stage, the host's position in the order, and the program to
# hold there with its condition.
RUNS = "[ $(grep -c BEGIN /etc/etcd/ssl/ca.pem) = {} ] && " + RESTART
DEATHS = {
    "first is to read both": ("trust", 0, "timeout", RUNS.format(2)),
    "last is to read both": ("trust", 2, "timeout", RUNS.format(2)),
    "first gets new ones": ("leaves", 0, "install", '[ "$2" = 600 ]'),
    "second gets new ones": ("leaves", 1, "install", '[ "$2" = 600 ]'),
    "first is to forget": ("retire", 0, "timeout", RUNS.format(1)),
    "last is to forget": ("retire", 2, "timeout", RUNS.format(1)),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("at", "turn", "program", "when"), DEATHS.values(), ids=DEATHS.keys()
)
def test_killed_rotation_resumes_after_a_deploy(
    cluster: Project, hosts: Hosts, at: str, turn: int, program: str, when: str
) -> None:
    led = leader(cluster)
    name = (
        [*sorted(set(NAMES) - {led}), led][turn]
        if program == "timeout"
        else NAMES[turn]
    )
    with Writer(cluster, fresh=True) as writer:
        killed(cluster, hosts.hold(name, program, when=when), program)
        assert stage(cluster) == at
        cluster.inv("deploy").ok()
        rotation = cluster.inv("status", "--json").ok().json()["ca_rotation"]
        assert rotation["behind"] == {}
        cluster.start("rotate-ca", "--yes").end(LONG).ok()
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 10)
    assert writer.lost() == {}
    assert_rotated(cluster)
    cluster.adopt()
