"""PostgreSQL under Patroni keeps its primary and takes every write while the etcd
cluster below it changes."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.hosts import BARE, VERSION, Hosts, Project
from tests.lab.application import DENIED, shop
from tests.lab.conftest import NewProject
from tests.lab.members import address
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
        "move-leader",
        "remove-member etcd03 --yes",
        f"add-member etcd03 --address={address('etcd03')} --yes",
    ):
        done = new.start(*task.split()).end(LONG).ok()
        assert "etcd04 is the primary" in done.stdout, task
        assert postgres.never_failed(), task
    new.inv("config", "cluster.client_port", "12379").ok()
    asked = new.terminal("deploy", answers={"Go on? [yes/no]": "no"})
    new.inv("config", "cluster.client_port", "2379").ok()
    assert asked.code == 3 and address("etcd04") in asked.stdout
    for task in ("disable-tls --close-https", "rotate-ca"):
        assert address("etcd05") in new.inv(*task.split(), "--dry-run").ok().stderr
    questions = {
        "before the third. Go on? [yes/no]": "yes",
        "which has both; for the applications": renew,
        "-key.pem. Go on? [yes/no]": renew,
    }
    new.terminal("rotate-ca", answers=questions, seconds=LONG).ok()
    assert postgres.never_failed(), "rotate-ca"

    new.refuses(3, task=["auth-enable", "--yes"], kind="patroni-cut-off")
    postgres.patronictl("pause")
    postgres.log_in()
    new.inv("auth-enable", "--yes").ok()
    hosts.eventually(postgres.leads)
    assert "patronictl pause" not in new.inv("restart").ok().stderr
    hosts.eventually(postgres.leads)
    postgres.patronictl("resume")
    asked = new.terminal("restart", answers={"Go on? [yes/no]": "no"})
    assert asked.code == 3 and "patronictl pause demo" in asked.stdout
    assert DENIED in shop(new, hosts, "get --prefix /service/")
    assert postgres.never_failed()


@pytest.fixture
def postgres(
    project: NewProject, hosts: Hosts, request: pytest.FixtureRequest
) -> Iterator[Postgres]:
    """With authentication, and with a backup from before the last switchover. The
    replica lags, and its name is the leader's in that backup."""
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        new = project()
        (new.folder / "early").mkdir()
        early = f"backup {new.folder}/early/"
        for task in ("deploy", early, "client.add patroni", "auth-enable --yes"):
            new.inv(*task.split()).ok()
        new.inv("client.add", "patroni").ok()  # now with its password
        postgres = Postgres(new, "etcd04", "etcd05")
        postgres.install()
        if getattr(request, "param", "") == "4.1.5":
            postgres.update_patroni()
        postgres.start()
        new.inv("put", "/shop/1", "good").ok()
        new.inv("backup").ok()
        postgres.switch_over()
        postgres.let_replica_lag()
        yield postgres


@pytest.mark.timeout(900)
def test_a_restore_costs_no_commit_and_no_write(
    postgres: Postgres, hosts: Hosts
) -> None:
    """Patroni has a newer password than the backup, and a token of the old cluster."""
    new = postgres.project
    new.refuses(
        3, task=["client.renew", "patroni", "--password"], kind="patroni-cut-off"
    )
    since = time.time_ns()
    postgres.patronictl("pause")
    old_password = (postgres.folder / "password").read_text()
    new.inv("client.renew", "patroni", "--password").ok()
    assert (postgres.folder / "password").read_text() != old_password
    postgres.log_in()
    # it fails until Patroni has logged in with the new password
    hosts.eventually(lambda: postgres.patronictl("resume") or not postgres.is_paused)

    new.inv("restore", "latest", "--as-it-is", "--yes").failed(3)
    new.inv("del", "/shop/1").ok()
    done = new.inv("restore", "latest", "--yes").ok()
    print(done.stderr, done.stdout)
    assert f"{postgres.primary} is the primary" in done.stdout
    assert new.inv("get", "/shop/1").ok().stdout.strip() == "good"
    assert not postgres.is_paused
    postgres.has_lost_nothing(since)


@pytest.mark.third_party
@pytest.mark.timeout(900)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_a_pause_stays_when_going_back(postgres: Postgres, hosts: Hosts) -> None:
    new = postgres.project
    since = time.time_ns()
    backups = new.inv("snapshot.list", "--json").ok().json()["backups"]
    revision = max(backup["revision"] for backup in backups) + 1
    postgres.patronictl("pause")
    done = new.inv("restore", f"--revision={revision}", "--yes").ok()
    print(done.stderr, done.stdout)
    assert postgres.is_paused
    assert postgres.advice().endswith("patronictl resume demo")
    assert "patronictl resume demo" in done.stderr
    new.inv("stop", "--yes").ok()
    done = new.inv("start").ok()
    assert f"{postgres.primary} is the primary" in done.stdout
    assert postgres.type_what_is_left(done.stderr) == ["resume"]
    assert not postgres.is_paused
    postgres.has_lost_nothing(since)


@pytest.mark.third_party
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_no_commit_is_lost_with_the_cluster(postgres: Postgres, hosts: Hosts) -> None:
    """First all hosts are new, and the primary has stepped down. Then the quorum is
    lost while Patroni is paused, so that the primary stays one."""
    new = postgres.project
    since = time.time_ns()
    hosts.each(BARE)
    hosts.eventually(postgres.is_read_only, 90)
    done = new.inv("restore", "latest", "--yes").ok()
    print(done.stderr, done.stdout)
    assert postgres.is_read_only()
    assert postgres.type_what_is_left(done.stderr) == [
        "show-config",
        "failover",
        "resume",
    ]
    postgres.has_lost_nothing(since, failed_writes=True)

    hosts.eventually(postgres.leads)
    since = time.time_ns()
    postgres.patronictl("pause")
    hosts.each(BARE, ["etcd02", "etcd03"])
    done = new.inv("recover", "--yes").ok()
    print(done.stderr, done.stdout)
    assert postgres.type_what_is_left(done.stderr) == ["show-config", "resume"]
    postgres.has_lost_nothing(since)


@pytest.mark.third_party
@pytest.mark.timeout(1200)
def test_an_older_patroni_is_restarted_first(postgres: Postgres, hosts: Hosts) -> None:
    """After an outage, 3.0.2 asks for the members with its old token, and never logs in
    again."""
    since = time.time_ns()
    hosts.each(BARE)
    hosts.eventually(postgres.is_read_only, 90)
    (before_patroni,) = postgres.project.folder.glob("early/*.db")
    postgres.project.inv("restore", str(before_patroni), "--yes").failed(3)
    assert "patroni-unknown" in postgres.project.refusal_kinds()
    done = postgres.project.start("restore", "latest", "--yes").end(LONG).ok()
    print(done.stderr, done.stdout)
    assert postgres.type_what_is_left(done.stderr) == ["show-config"]
    postgres.restart_patroni()
    hosts.eventually(lambda: all(name in postgres.advice() for name in postgres.names))
    hosts.eventually(lambda: "resume" in postgres.type_what_is_left(postgres.advice()))
    postgres.has_lost_nothing(since, failed_writes=True)
