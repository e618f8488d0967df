"""PostgreSQL under Patroni keeps its primary and takes every write while the etcd
cluster below it changes."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.hosts import BARE, VERSION, Hosts, Project
from tests.lab import kept
from tests.lab.application import DENIED, shop
from tests.lab.conftest import NewProject
from tests.lab.postgres import Postgres
from tests.lab.releases import archives

LONG = 400  # seconds for two restarts of every member, on a machine that is busy


@pytest.fixture
def new(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    """A cluster that can be upgraded, with access for two applications, and two hosts
    more."""
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        new = project(version="3.5.30", release=archives(hosts, "3.5.30", VERSION))
        new.inv("deploy").ok()
        new.inv("client.add", "patroni").ok()
        new.inv("client.add", "shop", "--prefix=/shop/", "--for=env").ok()
        yield new


@pytest.mark.third_party
@pytest.mark.timeout(2400)
def test_the_primary_stays(new: Project, hosts: Hosts) -> None:
    """Authentication is off at first, and on at the end, when Patroni 3.0 must be
    paused for a restart."""
    postgres = Postgres(new, "etcd04", "etcd05")
    postgres.install()
    postgres.start()

    def renew() -> str:
        new.inv("client.renew").ok()
        postgres.copy_certificates()
        return "yes"

    for task in (
        "restart",
        "defrag --force",
        "rotate-certs",
        f"upgrade --to={VERSION}",
    ):
        new.start(*task.split()).end(LONG).ok()
        assert postgres.never_failed(), task
    questions = {
        "before the third. Go on? [yes/no]": "yes",
        "which has both; for the applications": renew,
        "-key.pem. Go on? [yes/no]": renew,
    }
    new.terminal("rotate-ca", answers=questions, seconds=LONG).ok()
    assert postgres.never_failed(), "rotate-ca"

    new.inv("auth-enable", "--yes").failed(
        3, "Patroni runs PostgreSQL", "patronictl pause"
    )
    postgres.patronictl("pause")
    postgres.log_in()
    new.inv("auth-enable", "--yes").ok()
    hosts.eventually(postgres.leads)
    assert "patronictl" not in new.inv("restart").ok().stderr
    hosts.eventually(postgres.leads)
    postgres.patronictl("resume")
    asked = new.terminal("restart", answers={"Go on? [yes/no]": "no"})
    assert asked.code == 3 and "Patroni 3.0.2 loses its login" in asked.stdout
    assert DENIED in shop(new, hosts, "get --prefix /service/")
    assert postgres.never_failed()


@pytest.mark.third_party
@pytest.mark.timeout(1500)
def test_a_primary_leads_again_after_going_back(new: Project, hosts: Hosts) -> None:
    """Its lock is in the restored data, with a lease that has ended since."""
    postgres = Postgres(new, "etcd04", "etcd05")
    postgres.install()
    postgres.start()
    new.etcdctl("etcd01", "put /shop/1 good")
    revision = kept.revision(new)
    new.etcdctl("etcd01", "del --prefix ''")
    # Patroni writes its keys anew
    hosts.eventually(lambda: kept.revision(new) > revision + 1)
    new.inv("restore", f"--revision={revision}", "--yes").ok()
    assert new.etcdctl("etcd01", "get --print-value-only /shop/1") == "good"
    hosts.eventually(lambda: postgres.leads() and postgres.can_fail_over(), 180)
