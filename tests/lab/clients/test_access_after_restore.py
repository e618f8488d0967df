"""A restore or recovery never grants more than the project directory does."""

import pytest

from tests.support.clients.certificate_login import HOST, may
from tests.support.clients.gateway import Gateway
from tests.support.cluster.authentication import SECRET, WORD
from tests.support.cluster.directories import elsewhere, run_all, stored_in, way_back
from tests.support.cluster.restores import killed
from tests.support.hosts import BARE, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

RECORD = "pki/authentication.json"


def back_up(project: Project) -> str:
    return str(project.inv("backup", "--json").ok().json()["name"])


def with_backup(project: NewProject, **settings: object) -> tuple[Project, str]:
    """Return a cluster of one member, and a backup without users or authentication."""
    new = project(members=members(HOST), **settings)
    run_all(new, "deploy", "put /billing/card secret")
    return new, back_up(new)


def is_on(project: Project) -> bool:
    return bool(project.inv("client.list", "--json").ok().json()["authentication"])


def is_limited(project: Project) -> bool:
    """Return whether shop can read its own keys, but cannot delete any others."""
    assert may(project, "shop", "get /shop/a")
    return not may(project, "shop", "del /billing/none")


def test_authentication_stays_on_and_missing_users_are_listed(
    project: NewProject,
) -> None:
    new, early = with_backup(project)
    new.inv("client.add", "shop", "/shop/", "--read-only").ok()
    new.etcdctl(HOST, "user add school --no-password")
    (new.directory / RECORD).unlink()  # as if an earlier release had enabled it
    done = new.inv("restore", early, "--yes").failed(5, "school")
    assert phrase("keep authentication on") in done.stderr
    assert phrase("Turn authentication on") not in done.stderr  # it was never off
    assert is_limited(new) and not may(new, "shop", "put /shop/a 1")
    assert (new.directory / RECORD).exists()


@pytest.mark.slow
def test_authentication_survives_the_loss_of_hosts_and_project_directory(
    project: NewProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    store = stored_in(tmp_path_factory.mktemp("safe"))
    lost, early = with_backup(project, backup=store)
    run_all(lost, "client.add shop /shop/", "client.add cart /cart/ --password")
    fetch = way_back(lost)
    hosts.each(BARE, [HOST])
    new = elsewhere(lost, tmp_path_factory.mktemp("new"))
    new.inv(*fetch).ok()
    new.inv("restore", early, "--yes").ok()
    assert is_limited(new)
    cart = Gateway(lost.directory / "pki/clients/cart")
    cart.log_in()
    assert cart.put("/cart/a") == "" and cart.put("/shop/a") != ""

    # An empty cluster on the new hosts does not show that authentication was off.
    hosts.each(BARE, [HOST])
    with new.changed(
        "backup", dir=str(tmp_path_factory.mktemp("empty")), include_folder=False
    ):
        new.inv("deploy").ok()
    new.inv("restore", early, "--yes").ok()
    assert is_limited(new)


@pytest.mark.slow
@pytest.mark.parametrize("evidence", ["backup", "deploy"])
def test_authentication_from_an_earlier_release_survives_the_loss_of_all_hosts(
    project: NewProject, hosts: Hosts, evidence: str
) -> None:
    new, early = with_backup(project)
    new.inv("client.add", "shop", "/shop/").ok()
    (new.directory / RECORD).unlink()
    new.inv(evidence).ok()
    hosts.each(BARE, [HOST])
    new.inv("restore", early, "--yes").ok()
    assert is_limited(new)


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [False, True], ids=["serving", "lost"])
def test_applications_get_their_current_permissions(
    project: NewProject, hosts: Hosts, is_lost: bool
) -> None:
    new = project(members=members(HOST))
    run_all(new, "deploy", "client.add shop /shop/", "client.add blog /old/")
    run_all(new, "client.add cart /cart/", "client.add gone /gone/ --password")
    run_all(new, "client.add pay /pay/")
    new.etcdctl(HOST, "role grant-permission pay read --prefix=true /common/")
    new.etcdctl(HOST, "role grant-permission blog read --from-key ''")
    new.etcdctl(HOST, "role grant-permission blog write /x /y")
    backup = back_up(new)
    new.etcdctl(HOST, "role revoke-permission blog --from-key ''")
    new.etcdctl(HOST, "role revoke-permission blog /x /y")
    run_all(new, "client.add shop --read-only --yes", "client.add blog /new/ --yes")
    run_all(new, "client.add cart --password", "client.revoke gone --yes")
    if is_lost:
        hosts.each(BARE, [HOST])
    new.inv("restore", backup, "--yes").ok()

    assert is_limited(new) and not may(new, "shop", "put /shop/a 1")
    assert may(new, "blog", "put /new/a 1")
    assert not may(new, "blog", "get /old/a") and not may(new, "blog", "put /x1 1")
    assert may(new, "pay", "get /common/a")
    cart = Gateway(new.directory / "pki/clients/cart")
    cart.log_in()
    assert cart.put("/cart/a") == ""
    assert "gone" not in new.etcdctl(HOST, "user list") + new.etcdctl(HOST, "role list")


@pytest.mark.slow
def test_authentication_stays_off(project: NewProject, hosts: Hosts) -> None:
    """It was never on at first, and is then disabled after a backup that has it on."""
    new, early = with_backup(project)
    run_all(new, "client.add shop /shop/ --unenforced", f"restore {early} --yes")
    assert not is_limited(new)
    new.inv("auth-enable", "--yes").ok()
    secured = back_up(new)
    new.inv("auth-disable", "--yes").ok()
    hosts.each(BARE, [HOST])
    new.inv("restore", secured, "--yes").ok()
    assert not is_limited(new)
    new.inv("restore", early, "--yes").ok()
    assert not is_limited(new)

    # The record does not apply to data from after it.
    new.etcdctl(HOST, "user add root --no-password")
    new.etcdctl(HOST, "user grant-role root root")
    new.etcdctl(HOST, "auth enable")
    by_hand = back_up(new)
    hosts.each(BARE, [HOST])
    new.inv("restore", by_hand, "--yes").ok()
    assert is_limited(new)


@pytest.mark.slow
@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plain"])
def test_password_of_etcdops_keeps_working(project: NewProject, tls: bool) -> None:
    """Without TLS, the procedure for a lost password turns authentication off."""
    new, early = with_backup(project, tls=tls, auth={})
    new.env = {WORD: SECRET}
    with new.changed("auth", user="admin"):
        run_all(new, "auth-enable --yes", f"restore {early} --yes")
        assert is_on(new)
    new.env = {}
    new.inv("ssh", "all", "systemctl stop etcd").ok()
    new.inv("restore", early, "--yes").ok()
    assert is_on(new) == tls
    assert new.inv("get", "/billing/card").ok().stdout.strip() == "secret"


@pytest.mark.slow
def test_interrupted_restore_and_recovery_keep_the_limits(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(ssh={"connect_timeout": 1})
    run_all(new, "deploy", "put /billing/card secret")
    early = back_up(new)
    new.inv("client.add", "shop", "/shop/").ok()
    killed(new, early, "end")
    assert not may(new, "shop", "del /billing/card")
    new.inv("restore-undo", "--yes").ok()  # which completes it
    assert is_limited(new)

    new.etcdctl(HOST, "role grant-permission shop read --prefix=true /common/")
    hosts.each(BARE, ["etcd02", "etcd03"])
    new.inv("recover", "--yes").ok()
    assert is_limited(new) and may(new, "shop", "get /common/a")


@pytest.mark.slow
def test_new_cluster_keeps_the_limits_of_existing_certificates(
    project: NewProject,
) -> None:
    new = project(members=members(HOST))
    run_all(new, "deploy", "client.add shop /shop/ --read-only")
    run_all(new, "destroy --yes", "deploy --start-over")
    assert is_limited(new) and not may(new, "shop", "put /shop/a 1")

    run_all(new, "auth-disable --yes")
    run_all(new, "destroy --yes", "deploy --start-over")
    assert not is_on(new)
