"""Ordinary work with offline keys, a colleague, and another account's files."""

import os
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from etcdops import paths
from tests.support.cluster.directories import (
    HOST,
    elsewhere,
    gets_in,
    keep_files,
    run_all,
    stored_in,
)
from tests.support.hosts import Hosts, members
from tests.support.process import Done, Launcher, Process
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

RELEASE_0_5 = "1e23177c"
WITH_PERMISSIONS = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]


def test_offline_ca_keys_return_for_a_renewal(project: NewProject, safe: Path) -> None:
    """Without an identity, a returning key could conflict with its stored deletion."""
    backup = stored_in(safe)
    del backup["age"]["identity"]
    ours = project(members=members(HOST), backup=backup)
    run_all(ours, "deploy", "client.add shop /shop/", "backup")
    keep_files(ours, "shop")
    pki = ours.directory / "pki"
    for task in ("rotate-certs", "client.add pay /pay/"):
        offline = [shutil.move(key, safe) for key in [*pki.glob("*ca-key.pem")]]
        run_all(ours, "backup", "deploy")
        assert len(offline) == 2 and not [*pki.glob("*ca-key.pem")]
        for key in offline:
            shutil.move(key, pki)
        run_all(ours, task, "backup")
    assert gets_in(ours, "shop")


def test_configured_setting_waits_for_its_restart(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    """A colleague's timer could apply a prepared setting, or keep a withdrawn one."""
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy", "backup")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    pid = hosts.sh(HOST, "pidof etcd")
    with ours.changed("cluster", settings={"log-level": "debug"}):
        run_all(ours, "configure")
        run_all(theirs, "upkeep", "backup", "status")
        assert "debug" in hosts.sh(HOST, f"cat {paths.CONF}")
    run_all(ours, "configure")
    run_all(theirs, "deploy")
    assert "debug" not in hosts.sh(HOST, f"cat {paths.CONF}")
    assert hosts.sh(HOST, "pidof etcd") == pid


def test_unfinished_edit_stays_local_during_other_work(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    """A task that writes config.yaml or starts etcd could share an unrelated edit."""
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy", "backup")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    ours.config["cluster"]["settings"] = {"log-level": "debug"}
    ours.write()
    hosts.sh(HOST, "systemctl stop etcd")
    run_all(ours, "start", "snapshot.schedule 02:30 --keep=14", "rotate-certs")
    run_all(ours, "config cluster.settings.max-txn-ops 256")
    run_all(theirs, "deploy")
    conf = hosts.sh(HOST, f"cat {paths.CONF}")
    assert "MAX_TXN_OPS" in conf and "debug" not in conf
    assert theirs.inv("config", "backup.schedule.keep").ok().lines == ["14"]


def test_colleague_updates_etcdops_later(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    """Each release could take the other's unit for a manual edit, or restart etcd."""
    archive = ["git", "archive", RELEASE_0_5]
    code = subprocess.run(archive, cwd=paths.ROOT, capture_output=True, timeout=60)
    if code.returncode:
        pytest.skip("needs the Git history")
    subprocess.run(["tar", "-xC", safe], input=code.stdout, check=True, timeout=60)
    theirs = project(members=members(HOST), backup=stored_in(safe))
    with closing(Launcher(safe / "tests")) as old:

        def run_old(*tasks: str) -> None:
            for task in tasks:
                Process([task], theirs.environment, b"", old).end().ok()

        run_old("deploy", "snapshot.schedule", "backup")
        pid = hosts.sh(HOST, "pidof etcd")
        ours = elsewhere(theirs, safe / "ours", copied=True)
        run_all(ours, "upkeep", "status", "rotate-certs", "deploy")
        run_old("upkeep", "status", "deploy")
    run_all(ours, "deploy")
    assert hosts.sh(HOST, "pidof etcd") == pid


def test_application_may_own_its_directory(project: NewProject) -> None:
    """One unreadable application could block the cluster, or the others' renewals."""
    ours = project(members=members(HOST))
    run_all(ours, "deploy", "client.add shop /shop/", "client.add pay /pay/")
    os.chown(ours.directory / "pki/clients/shop", 1001, 1001)
    (ours.directory / "pki/clients/pay/client.pem").unlink()

    def run(*words: str) -> Done:
        argv = [*WITH_PERMISSIONS, ours.program, *words]
        return Process(argv, ours.environment, b"").end().ok()

    for task in ("deploy", "backup", "client.renew", "status"):
        run(task)
    listed = run("client.list", "--json").json()["clients"]
    assert [client["name"] for client in listed] == ["pay"]
    keep_files(ours, "pay")
    assert gets_in(ours, "pay")


def test_read_only_pki_with_authentication_blocks_no_task(project: NewProject) -> None:
    """As in a pipeline that mounts its secrets. No task can record authentication."""
    ours = project(members=members(HOST))
    run_all(ours, "deploy", "client.add shop /shop/", "auth-enable --yes", "backup")
    pki = ours.directory / "pki"
    (pki / "authentication.json").unlink(missing_ok=True)
    subprocess.run(["mount", "--bind", "--read-only", pki, pki], check=True)
    try:
        run_all(ours, "deploy", "restore latest --yes", "auth-enable --yes")
        assert "true" in ours.etcdctl(HOST, "auth status")
        run_all(ours, "auth-disable --yes")
    finally:
        subprocess.run(["umount", pki], check=True)


def test_restore_from_an_outdated_copy_keeps_the_current_prefix(
    project: NewProject, safe: Path
) -> None:
    ours = project(members=members(HOST), backup={"dir": str(safe / "store")})
    run_all(ours, "deploy", "client.add shop /shop/", "auth-enable --yes")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    run_all(ours, "client.add shop /store/ --yes", "backup")
    run_all(theirs, "restore latest --yes")
    role = ours.etcdctl(HOST, "role get shop")
    assert "/store/" in role and "/shop/" not in role
