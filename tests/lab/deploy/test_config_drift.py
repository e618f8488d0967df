"""Manual changes on a host survive upkeep, and can be kept permanently."""

import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from etcdops import paths
from etcdops.pki.ca import CA, LeafRequest
from tests.support.cluster.certificates import greet, issued, shown
from tests.support.hosts import NAMES, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

YEAR = timedelta(days=365)
KEY = "ecdsa-p256"
CONNECT = (
    f"/usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 --cacert={paths.CLIENT_CA}"
    " --cert=/etc/etcd/app.pem --key=/etc/etcd/app.pem put /app it 2>/dev/null || :"
)


def add_company_ca(project: Project, *names: str) -> None:
    """Trust a second CA, as etcd's maintainers advise, and issue a client from it."""
    now = datetime.now(UTC)
    ca = CA.create("Company", KEY, YEAR, now)
    pair = ca.issue(LeafRequest("client", "app"), KEY, YEAR, now)
    (project.directory / "company.pem").write_bytes(ca.certificate_pem)
    for name in names:
        project.hosts.put(name, "/etc/etcd/app.pem", pair.pem.decode())
        append = f"printf %s '{ca.certificate_pem.decode()}' >>{paths.CLIENT_CA}"
        project.hosts.sh(name, f"{append}; systemctl restart etcd")


def keep(project: Project, said: str) -> None:
    """Run every command that the output suggests for keeping a manual change."""
    for command in re.findall(phrase("to keep it: ") + r"\S*inv (.*)", said):
        project.inv(*shlex.split(command)).ok()


def test_manually_added_ca_survives_upkeep_and_can_be_trusted(
    project: NewProject,
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.hosts.sh("etcd03", f"rm {paths.WRITTEN}")  # as left by an earlier release
    add_company_ca(new, *NAMES)
    edited = new.hosts.each(f"cat {paths.CLIENT_CA}")
    new.inv("config", "pki.names", "[etcd.example.net]").ok()  # makes a renewal due
    loss = ("etcd01, etcd02, etcd03", paths.CLIENT_CA, "CN=Company")
    new.inv("upkeep").failed(5, *loss, phrase("jobs that need attention: ") + "by-hand")
    assert new.hosts.each(f"cat {paths.CLIENT_CA}") == edited
    assert shown(new) == issued(new)
    greet(new, "etcd03", "etcd.example.net")
    findings = new.inv("doctor", "--json").json()["findings"]
    ways = {finding["do"] for finding in findings if finding["check"] == "config"}
    (way,) = ways
    assert "inv trust-ca etcd01" in way
    warnings = new.inv("restart", "--dry-run").ok().stderr
    assert all(detail in warnings for detail in loss), warnings
    keep(new, new.refuses(3, *loss, kind="no-terminal").stderr)
    new.inv("deploy").ok()
    assert set(new.hosts.each(CONNECT).values()) == {"OK"}
    new.inv("status").ok()
    new.inv("upkeep").ok()


def test_dropped_ca_is_backed_up_and_can_be_trusted_again(
    project: NewProject,
) -> None:
    new = project(members=members("etcd01"))
    new.inv("deploy").ok()
    add_company_ca(new, "etcd01")
    edited = new.hosts.sh("etcd01", f"cat {paths.CLIENT_CA}")
    new.inv("distribute", "--yes").ok()
    assert phrase("next restart of etcd locks out") in new.inv("restart").ok().stderr
    assert new.hosts.sh("etcd01", CONNECT) == ""
    assert new.inv("deploy", "--json").ok().json()["changes"] == []
    new.as_planned("trust-ca", str(new.directory / "company.pem"))
    new.inv("deploy").ok()
    new.inv("rotate-ca", "--yes", "--no-canary").ok()
    assert new.hosts.sh("etcd01", CONNECT) == "OK"
    (trusted,) = new.directory.glob("pki/trusted/*")
    trusted.unlink()
    new.inv("deploy").ok()
    assert new.hosts.sh("etcd01", CONNECT) == ""
    assert new.hosts.sh("etcd01", "cat $(find /etc -name '*.before-*')") == edited


def test_edited_files_survive_upkeep_and_are_backed_up(project: NewProject) -> None:
    new = project(members=members("etcd01"))
    new.inv("deploy").ok()
    new.inv("snapshot.schedule").ok()
    pki = new.directory / "pki"
    ca = CA.load((pki / "ca.pem").read_bytes(), (pki / "ca-key.pem").read_bytes())
    request = LeafRequest("server", "etcd01", (members()[0]["address"], "lb.example"))
    pair = ca.issue(request, KEY, YEAR, datetime.now(UTC))
    new.hosts.put("etcd01", paths.SERVER, pair.pem.decode(), 0o600)
    new.hosts.sh(
        "etcd01",
        f"chmod 640 {paths.CLIENT}; echo '# mine' >>{paths.BACKUP_TIMER};"
        f" echo '# mine' >>{paths.TIMES}; echo ETCD_MAX_TXN_OPS=999 >>{paths.CONF};"
        f" sed -i '/^.Service/a MemoryMax=3G' {paths.UNIT}; systemctl daemon-reload",
    )
    look = "ls -lR --full-time /etc/etcd /etc/systemd/system /usr/local/lib"
    before = new.hosts.sh("etcd01", look)
    mode = phrase("and mode ") + "640"
    named = ("lb.example", mode, paths.BACKUP_TIMER, paths.TIMES, "999", "3G")
    new.inv("upkeep").failed(5, *named)
    assert new.hosts.sh("etcd01", look) == before
    keep(new, new.inv("deploy").failed(3).stderr)
    new.inv("deploy").ok()
    new.inv("snapshot.schedule").ok()
    greet(new, "etcd01", "lb.example")
    assert new.hosts.sh("etcd01", "systemctl show etcd -P MemoryMax") == str(3 << 30)
    copies = new.hosts.sh("etcd01", "find /etc /usr/local -name '*.before-*'").split()
    kept = {paths.SERVER, paths.BACKUP_TIMER, paths.TIMES, paths.CONF, paths.UNIT}
    assert {copy.partition(".before-")[0] for copy in copies} == kept
    new.inv("upkeep").ok()
