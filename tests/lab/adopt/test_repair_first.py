"""The manual's repairs for a cluster that is broken before its adoption."""

import re
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.formats.etcd.runtime import REPAIR_BEFORE_ADOPTING
from tests.support.cluster.retire import retire
from tests.support.hosts import NAMES, ROOT, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide
from tests.support.scenarios.installations import (
    CLUSTER,
    KUBESPRAY,
    OF_PACKAGE,
    RELEASE,
    Installation,
    built,
    files_in,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("service_wants_etcd")]
FIRST = NAMES[0]
ADOPT = ("adopt", guide.ALL[0])
REPLACES = phrase("this replaces another etcd installation")
LOCKS_OUT = phrase("this locks out")
ELSEWHERE = replace(KUBESPRAY, settings=CLUSTER)
# The guide uses the same paths as etcdops.
IN_PLACE = Installation(
    KUBESPRAY.version,
    {**CLUSTER, "data-dir": paths.DATA_DIR},
    programs="/usr/bin",
    unit=OF_PACKAGE,
    variables=paths.CONF,
    tls=files_in("/etc/etcd/ssl", "ca.pem ca-key.pem server.pem server-key.pem"),
)


def from_manual(start: str) -> str:
    """Return the first code block or inline command that begins with ``start``."""
    manual = (ROOT / "docs/adopt.md").read_text()
    _, text = manual.split("## Repair a cluster before adopting it\n")
    pieces = re.findall(r"(?m)(?:^ {4,}.+\n)+|`[^`]+`", text)
    commands: list[str] = [piece.strip("` \n") for piece in pieces]
    return next(command for command in commands if command.startswith(start))


def bash(script: str, directory: Path) -> None:
    subprocess.run(["bash", "-ec", script], cwd=directory, check=True, timeout=60)


def old_client_reads(hosts: Hosts, kind: Installation) -> bool:
    read = f"{kind.etcdctl(FIRST)} --command-timeout=2s get /before"
    return hosts.sh(FIRST, read, check=False) == "/before\n1"


def test_expired_certificates_are_signed_again(
    project: NewProject, bare: Hosts
) -> None:
    ours = built(project, bare, IN_PLACE, NAMES)
    directories = [guide.root(bare, name) / "etc/etcd/ssl" for name in NAMES]
    sign = from_manual("openssl")
    for directory in reversed(directories):
        bash(sign.replace("-days 365", "-days -1"), directory)
        ours.inv(*ADOPT).failed(3, "expired", REPAIR_BEFORE_ADOPTING)
        assert [*ours.refusal_kinds()] == ["unhealthy"]

    for directory in directories:
        bash(sign, directory)
    assert old_client_reads(bare, IN_PLACE)
    ours.inv(*ADOPT).ok()
    ours.inv("deploy", "--yes").ok()


def test_dead_member_is_rejoined(project: NewProject, bare: Hosts) -> None:
    ours = built(project, bare, ELSEWHERE, NAMES)
    bare.sh("etcd03", "systemctl stop etcd; rm -r /var/lib/etcd/member")
    ours.refuses(3, REPAIR_BEFORE_ADOPTING, task=ADOPT, kind="no-etcd-runs")
    bare.sh("etcd03", "systemctl stop ssh")
    try:
        assert REPAIR_BEFORE_ADOPTING in ours.inv(*ADOPT).stderr
    finally:
        bare.sh("etcd03", "systemctl start ssh")

    def on_intact(command: str) -> str:
        """Run ``command``; etcd rejects member changes in its first seconds."""
        command = command.replace("etcdctl", ELSEWHERE.etcdctl(FIRST))
        return bare.sh(
            FIRST, f"for n in $(seq 15); do {command} && exit; sleep 1; done; false"
        )

    id_ = on_intact("etcdctl member list | grep etcd03 | cut -d, -f1")
    on_intact(from_manual("etcdctl member remove").replace("ID", id_))
    add = from_manual("etcdctl member add").replace("NAME", "etcd03")
    printed = on_intact(add.replace("URL", f"https://{guide.ALL[2]}:2380"))
    settings = "\n".join(re.findall("ETCD_INITIAL_CLUSTER.*", printed))
    bare.sh("etcd03", f"echo '{settings}' >>/etc/etcd.env; systemctl start etcd")
    ours.inv(*ADOPT).ok()
    ours.inv("deploy").ok()
    assert old_client_reads(bare, ELSEWHERE)


def dead_cluster(project: NewProject, hosts: Hosts, kind: Installation) -> Project:
    """Build a cluster, damage every database, and follow steps 1 and 2."""
    kind.build(hosts, NAMES)
    hosts.sh(FIRST, f"{kind.etcdctl(FIRST)} put /before 1")
    hosts.sh(FIRST, f"cp {' '.join(kind.tls)} {RELEASE}")
    database = f"{kind.settings['data-dir']}/member/snap/db"
    hosts.each(
        f"systemctl stop etcd; dd if=/dev/zero of={database} bs=8k count=1"
        " conv=notrunc; ! systemctl start etcd"
    )
    retire(hosts, *NAMES)
    hosts.each("rm -f /usr/local/bin/etcd*")
    return project(version=kind.version)


def run_here(ours: Project, kind: Installation, line: str, *flags: str) -> str:
    """Run a line of step 3 with this installation's paths; return a task's stderr."""
    line = line.strip().replace("10.0.0.11", guide.ALL[0])
    line = line.replace("/etc/ssl/etcd/ssl", str(Path(kind.tls[0]).parent))
    line = line.replace("/var/lib/etcd", str(kind.settings["data-dir"]))
    if not line.startswith("./inv"):
        ssh = ours.config["ssh"]
        login = f"-F none -i {ssh['key']} -o UserKnownHostsFile={ssh['known_hosts']}"
        bash(re.sub("^(ssh|scp)", rf"\1 {login}", line), ours.directory)
        return ""
    line = re.sub(r"(\./)?(\w+\.(db|tar))", rf"{ours.directory}/\2", line)
    if "snapshot.rebuild" in line:
        line += f" --etcd={ours.hosts.archive(kind.version)}"
    return ours.inv(*shlex.split(line)[1:], *flags).ok().stderr


@pytest.mark.parametrize("kind", [ELSEWHERE, IN_PLACE], ids=["kubespray", "guide"])
def test_dead_cluster_is_replaced_with_its_data_and_ca(
    project: NewProject, bare: Hosts, kind: Installation
) -> None:
    ours = dead_cluster(project, bare, kind)
    mkdir, copy_ca, fetch, rebuild, restore = from_manual("mkdir").splitlines()
    refused = ours.refuses(3, REPAIR_BEFORE_ADOPTING, task=("recover", "--yes")).stderr
    for line in (mkdir, fetch, rebuild):
        run_here(ours, kind, line)
    if kind is ELSEWHERE:
        assert "/var/lib/etcd/member" in refused
        assert "snapshot.rebuild" in refused
        advice = run_here(ours, kind, restore, "--dry-run")
        assert LOCKS_OUT in advice
        unconfirmed = ("restore", str(ours.directory / "rebuilt.db"))
        ours.inv(*unconfirmed).failed(3, REPLACES, LOCKS_OUT)
    else:
        advice = refused
    assert kind.tls[0] in advice
    assert "ca-key.pem" in advice

    run_here(ours, kind, copy_ca)
    if kind is IN_PLACE:
        ours.inv("recover", "--dry-run").ok()
    warnings = run_here(ours, kind, restore, "--yes")
    assert REPLACES in warnings
    assert LOCKS_OUT not in warnings
    copies = [f"{RELEASE}/{Path(path).name}" for path in kind.tls]
    assert old_client_reads(bare, replace(kind, tls=copies))
    ours.healthy()
    assert REPLACES not in run_here(ours, kind, restore, "--dry-run")


def test_dead_cluster_is_replaced_without_its_ca_key(
    project: NewProject, bare: Hosts
) -> None:
    ours = dead_cluster(project, bare, IN_PLACE)
    mkdir, _, fetch, rebuild, restore = from_manual("mkdir").splitlines()
    bare.each(from_manual("mv "))
    for line in (mkdir, fetch, rebuild):
        run_here(ours, IN_PLACE, line)
    assert LOCKS_OUT in run_here(ours, IN_PLACE, restore, "--yes")
    assert ours.inv("keys").ok().lines == ["/before"]
