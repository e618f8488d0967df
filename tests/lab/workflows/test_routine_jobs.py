"""Backups and upkeep, while the operator does something else to the cluster."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.pki.ca import CA
from tests.support.cluster import scheduled_backups
from tests.support.cluster.directories import HOST, LONG, elsewhere, run_all
from tests.support.hosts import NAMES, Hosts, members
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]

WRITER = "for n in $(seq 3000); do /usr/local/bin/etcdctl put /busy $n; sleep .1; done"


def test_backups_continue_around_a_manual_restart(
    project: NewProject, hosts: Hosts
) -> None:
    """A member that is catching up could be reported as having skipped writes."""
    ours = project(tls=False)
    run_all(ours, "deploy", "snapshot.schedule")
    hosts.put(HOST, "/run/test-writer", WRITER)
    hosts.sh(HOST, "systemd-run -qG -u test-writer sh /run/test-writer")
    try:
        for action, running in (("stop", NAMES[:2]), ("start", NAMES)):
            hosts.sh(NAMES[2], f"systemctl {action} etcd")
            backup = ours.inv("backup", "--json").ok().json()
            manifest = Path(backup["store"], f"{backup['name']}.json")
            assert "disputed" not in manifest.read_text()
            hosts.each(f"rm -f {scheduled_backups.DIR}/*")
            scheduled_backups.one(hosts, running)
        assert ours.inv("upkeep", "--json").ok().json()["healthy"]
    finally:
        hosts.sh(HOST, "systemctl stop test-writer", check=False)


def test_upkeep_waits_for_a_colleagues_reboot(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    """Upkeep could give up on a host that was down while it waited for the lock."""
    ours = project(backup={"dir": str(safe / "store")})
    run_all(ours, "deploy", "backup")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    name = NAMES[2]
    late_sshd = "/etc/systemd/system/ssh.service.d/late.conf"
    hosts.put(name, late_sshd, "[Service]\nExecStartPre=/bin/sleep 15", 0o644)
    boot = hosts.pid(name)
    reboot = theirs.start("reboot", name)
    try:
        hosts.eventually(lambda: hosts.pid(name) != boot, LONG)
        assert ours.start("upkeep", "--json").end(LONG).ok().json()["healthy"]
    finally:
        done = reboot.end(LONG)
        hosts.sh(name, f"rm {late_sshd}; systemctl daemon-reload")
    done.ok()


def test_upkeep_succeeds_after_a_manual_repair(
    project: NewProject, hosts: Hosts
) -> None:
    """The record of a failed upkeep could keep status failing after the repair."""
    ours = project(members=members(HOST))
    run_all(ours, "deploy", "put /a 1", "upkeep")
    hosts.sh(HOST, "systemctl stop etcd")
    ours.inv("upkeep").failed(5)
    assert not hosts.sh(HOST, "pidof etcd", check=False)
    run_all(ours, "start", "status")
    hosts.sh(HOST, "systemctl stop etcd")
    ours.inv("upkeep").failed(5)
    hosts.sh(HOST, "systemctl start etcd")
    run_all(ours, "upkeep", "status")


def test_company_ca_fails_upkeep_only_near_its_expiry(
    project: NewProject, safe: Path
) -> None:
    """A CA that lasts for decades could keep upkeep and status failing for years."""
    ours = project(members=members(HOST))
    lifetime = timedelta(days=20 * 365)

    def trust(name: str, left: timedelta) -> None:
        ca = CA.create(
            name, "ecdsa-p256", lifetime, datetime.now(UTC) + left - lifetime
        )
        (safe / name).write_bytes(ca.certificate_pem)
        run_all(ours, f"trust-ca {safe / name}")

    run_all(ours, "deploy")
    trust("current", timedelta(days=600))
    trust("successor", lifetime)
    run_all(ours, "deploy", "upkeep", "status")
    trust("overdue", timedelta(days=3))
    run_all(ours, "deploy")
    ours.inv("upkeep").failed(5, "overdue")
