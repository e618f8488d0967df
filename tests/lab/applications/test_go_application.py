"""A long-lived application on etcd's Go client judges the tasks that change a cluster.

Run with -s to see the failed operations and the longest gap between writes for each
task, first with a certificate and then with a password.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev import go_modules
from etcdops.tasks.lab.process import run
from tests.support.clients.certificate_login import may
from tests.support.clients.go_application import SOURCE, VIOLATIONS, GoApplication
from tests.support.cluster.releases import archives
from tests.support.hosts import BARE, NEW, VERSION, Hosts, Project
from tests.support.namespaces import outside
from tests.support.projects import NewProject
from tests.support.scenarios import under_go_application as steps
from tests.support.scenarios.application_operator import Operator, Step

pytestmark = [pytest.mark.third_party, pytest.mark.timeout(1800)]

# The violations that each planted fault must cause.
FAULTS = {
    "stale-read": {"not-linearizable"},
    "old-revision": {"revision-went-back"},
    "forbidden-key": {"cannot-write"},
    "drop-event": {"watch-gap"},
    "repeat-event": {"watch-order"},
    "frozen-watch": {"cache-stale"},
    "extra-entry": {"cache-differs"},
    "delete-leader": {"two-leaders", "false-leader"},
    "delete-mutex": {"two-mutex-owners"},
    "abandoned-locks": {"no-leader", "mutex-stuck"},
    "revoke-session": {"session-lost"},
    "revoke-service": {"registration-lost"},
    "delete-service": {"not-registered"},
}


@pytest.fixture
def secured(project: NewProject, hosts: Hosts, tmp_path: Path) -> Project:
    """A cluster with authentication, where shop has a certificate, cart a password."""
    known_hosts = shutil.copy(hosts.directory / "lab/known_hosts", tmp_path)
    new = project(
        ssh={"known_hosts": known_hosts, "host_keys": "accept-new"},
        backup={"dir": "backup"},
    )
    new.inv("deploy").ok()
    new.inv("backup", f"{new.directory}/early.db").ok()
    new.inv("client.add", "shop", "/shop/").ok()  # enables authentication
    # Its certificate has no CN, so only the password identifies it.
    new.inv("client.add", "cart", "/cart/", "--password").ok()
    return new


@pytest.fixture
def operator(
    secured: Project, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Operator]:
    directory = tmp_path_factory.mktemp
    with (
        GoApplication(secured, "shop", directory("shop")) as shop,
        GoApplication(secured, "cart", directory("cart"), uses_password=True) as cart,
    ):
        yield Operator(secured, [shop, cart])


@pytest.fixture
def spare_host(hosts: Hosts) -> Iterator[None]:
    with hosts.more(4):
        hosts.sh("etcd04", BARE)
        yield
    hosts.lab.off("etcd02")  # a failed test may have left it at its new address


def test_application_survives_routine_tasks(operator: Operator) -> None:
    operator.follow(steps.ROUTINE)


def test_application_survives_changes_to_certificates_and_access(
    operator: Operator,
) -> None:
    operator.follow(steps.ACCESS)


def test_application_survives_changes_to_members_and_releases(
    spare_host: None, operator: Operator, hosts: Hosts
) -> None:
    operator.project.config["release"] = archives(hosts, VERSION, NEW)
    operator.project.write()
    operator.follow(steps.MEMBERS)


def test_application_works_again_after_restores(operator: Operator) -> None:
    operator.follow(steps.RESTORES)


def test_application_keeps_its_limit_after_restoring_a_backup_without_users(
    operator: Operator,
) -> None:
    restore = f"restore {operator.project.directory}/early.db --yes"
    operator.follow([Step(restore, allowed=steps.ROLLBACK, may_ask_for_restart=True)])
    assert not may(operator.project, "shop", "get /cart/a")


def test_each_checker_detects_a_planted_fault(
    secured: Project, tmp_path_factory: pytest.TempPathFactory
) -> None:
    assert set().union(*FAULTS.values()) == VIOLATIONS
    for fault, violations in FAULTS.items():
        directory = tmp_path_factory.mktemp(fault)
        with GoApplication(secured, "shop", directory, prefix=f"{fault}/") as shop:
            assert shop.check().violations == {}
            shop.send("plant", fault)
            wait_for_violations(shop, violations)


def wait_for_violations(application: GoApplication, wanted: set[str]) -> None:
    seen: set[str] = set()

    def has_all() -> bool:
        seen.update(application.check(patience=5).violations)
        print(f"waiting for {sorted(wanted)}, and saw {sorted(seen)}")
        return wanted <= seen

    Hosts.eventually(has_all)


def test_sources_pass_gofmt_and_go_vet() -> None:
    with outside():
        go_root = go_modules.run_go(SOURCE, "env", "GOROOT").strip()
        assert run([f"{go_root}/bin/gofmt", "-l", SOURCE]) == ""
        go_modules.run_go(SOURCE, "vet", "-trimpath")
