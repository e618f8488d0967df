"""PostgreSQL under Patroni keeps its primary and its writes while etcd changes."""

import re
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.clients.application import DENIED, shop
from tests.support.clients.certificate_login import may
from tests.support.cluster.addresses import CHANGE, new_address
from tests.support.cluster.adoption import skeleton
from tests.support.cluster.alarms import QUOTA, fill
from tests.support.cluster.directories import run_all
from tests.support.cluster.members import address
from tests.support.cluster.outages import lose_a_disk
from tests.support.cluster.releases import archives
from tests.support.cluster.restores import killed
from tests.support.hosts import BARE, OLD, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject
from tests.support.scenarios import guide, under_patroni
from tests.support.scenarios.under_patroni import has_run
from tests.support.services.postgres import PATRONICTL, Postgres

LONG = 400  # seconds to restart every member twice on a busy machine
CONFIRM = phrase("[yes/no]")
IS_PRIMARY = phrase(" is the primary, and holds its lock")


def change_members(postgres: Postgres) -> None:
    new = postgres.project
    for task in (
        "restart",
        "defrag --force",
        "rotate-certs",
        f"upgrade --to={VERSION}",
        "move-leader",
        "remove-member etcd03 --yes",
        f"add-member etcd03 --address={address('etcd03')} --yes",
    ):
        done = new.start(*task.split()).end(LONG)
        # Two members cannot restart to close Patroni's connections. add-member does.
        assert done.code in ((0, 5) if task.startswith("remove-member") else (0,)), done
        assert f"etcd04{IS_PRIMARY}" in done.stdout, task
        assert postgres.never_failed(), task


def rotate_ca(postgres: Postgres) -> None:
    new = postgres.project

    def renew() -> str:
        new.inv("client.renew").ok()
        postgres.copy_certificates()
        return "yes"

    new.inv("config", "cluster.client_port", "12379").ok()
    asked = new.terminal("deploy", answers={CONFIRM: "no"})
    new.inv("config", "cluster.client_port", "2379").ok()
    assert asked.code == 3 and address("etcd04") in asked.stdout
    for task in ("disable-tls --close-https", "rotate-ca"):
        assert address("etcd05") in new.inv(*task.split(), "--dry-run").ok().stderr
    questions = {
        CONFIRM: "yes",
        phrase("every client must trust both CAs"): renew,
        "openssl x509 -req": renew,
    }
    new.terminal("rotate-ca", answers=questions, seconds=LONG).ok()


def enable_authentication(postgres: Postgres) -> None:
    """Enable authentication, after which Patroni 3.0 must be paused for a restart."""
    new = postgres.project
    new.refuses(3, task=["auth-enable", "--yes"], kind="patroni-cut-off")
    postgres.patronictl("pause")
    postgres.log_in()
    new.inv("auth-enable", "--yes").ok()
    new.hosts.eventually(postgres.leads)
    assert f"{PATRONICTL} pause" not in new.inv("restart").ok().stderr
    new.hosts.eventually(postgres.leads)
    postgres.patronictl("resume")
    asked = new.terminal("restart", answers={CONFIRM: "no"})
    assert asked.code == 3 and f"{PATRONICTL} pause demo" in asked.stdout
    assert DENIED in shop(new, new.hosts, "get --prefix /service/")


CA_TASKS, AUTH_TASKS = {"client.renew", "rotate-ca"}, {"auth-enable"}
MEMBER_TASKS = {*under_patroni.ROLLING.split()} - CA_TASKS - AUTH_TASKS


@pytest.mark.third_party
@pytest.mark.timeout(2400)
@pytest.mark.parametrize(
    ("version", "change", "tasks"),
    [
        pytest.param("3.5.30", change_members, MEMBER_TASKS, id="members"),
        pytest.param(VERSION, rotate_ca, CA_TASKS, id="rotate-ca"),
        pytest.param(VERSION, enable_authentication, AUTH_TASKS, id="auth-enable"),
    ],
)
def test_primary_accepts_writes_during_rolling_changes(
    project: NewProject,
    hosts: Hosts,
    version: str,
    change: Callable[[Postgres], None],
    tasks: set[str],
) -> None:
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        new = project(version=version, release=archives(hosts, version, VERSION))
        new.inv("deploy").ok()
        new.inv("client.add", "patroni").ok()
        new.inv(
            "client.add", "shop", "--prefix=/shop/", "--for=env", "--unenforced"
        ).ok()
        postgres = Postgres(new, "etcd04", "etcd05")
        postgres.install()
        postgres.start()
        change(postgres)
        assert postgres.never_failed()
        has_run(new, " ".join(tasks))


def goes_on(postgres: Postgres, task: str, since: int) -> Done:
    """Run a task, and assert that the primary accepted and kept every write."""
    done = postgres.project.start(*task.split()).end(LONG).ok()
    print(f"{task}: {done.seconds:.0f} s", done.stderr, done.stdout, sep="\n")
    postgres.has_lost_nothing(since)
    return done


def is_awaited(postgres: Postgres, task: str, since: int) -> Done:
    """Like ``goes_on``, for a task that must also confirm that Patroni works."""
    done = goes_on(postgres, task, since)
    assert f"{postgres.primary}{IS_PRIMARY}\n" in done.stdout
    return done


@pytest.fixture
def by_hand(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    """A manually built cluster without TLS, and two additional hosts."""
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        new = project(release=archives(hosts, OLD, VERSION))
        skeleton(new)
        guide.build(hosts, VERSION, tls=False)
        yield new
        hosts.each(guide.CLEAN)


@pytest.mark.third_party
@pytest.mark.timeout(2400)
def test_primary_survives_adoption_and_tls_changes(by_hand: Project) -> None:
    """Patroni also uses the members' advertised URLs, which these tasks change."""
    plain = f"etcd3: {{hosts: '{','.join(f'{at}:2379' for at in guide.ALL)}'}}"
    postgres = Postgres(by_hand, "etcd04", "etcd05")
    postgres.install()
    postgres.start(plain)
    since = time.time_ns()
    goes_on(postgres, f"adopt {guide.ALL[0]}", since)
    is_awaited(postgres, "deploy", since)

    done = is_awaited(postgres, "enable-tls", since)
    assert "inv client.add NAME" in done.stdout
    by_hand.inv("client.add", "patroni", "--unenforced").ok()
    postgres.reconnect()
    is_awaited(postgres, printed(done, "enable-tls") + " --yes", since)

    is_awaited(postgres, f"downgrade {OLD} --yes", since)

    done = is_awaited(postgres, "disable-tls --yes", since)
    postgres.reconnect(plain)
    is_awaited(postgres, printed(done, "disable-tls") + " --yes", since)
    has_run(by_hand, under_patroni.TAKEOVER)


@pytest.mark.third_party
@pytest.mark.timeout(1800)
def test_primary_survives_the_advice_for_leaving_the_v2_api(
    project: NewProject, hosts: Hosts
) -> None:
    release = archives(hosts, "3.5.30", VERSION)
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        new = project(version="3.5.30", tls=False, release=release)
        new.inv("config", "cluster.settings.enable-v2", "true").ok()
        new.inv("deploy").ok()
        section = f": {{hosts: '{','.join(f'{at}:2379' for at in guide.ALL)}'}}"
        postgres = Postgres(new, "etcd04", "etcd05")
        postgres.install()
        postgres.start(f"etcd{section}")
        since = time.time_ns()
        new.inv("upgrade", VERSION).failed(3, phrase("first move the v2 clients"))
        new.inv("config", "--unset", "cluster.settings.enable-v2").ok()
        new.refuses(3, phrase("first move the v2 clients"), kind="no-terminal")

        postgres.patronictl("pause")
        postgres.configure(f"etcd3{section}")
        for name in postgres.names:  # the primary first, so that it takes the lock
            hosts.sh(name, "systemctl restart test-patroni")
            hosts.eventually(postgres.leads)
        postgres.patronictl("resume")
        hosts.sh("etcd01", "ETCDCTL_API=2 /usr/local/bin/etcdctl rm -r /service")
        new.start("deploy").end(LONG).ok()
        new.start("upgrade", VERSION).end(2 * LONG).ok()
        postgres.has_lost_nothing(since)


def printed(done: Done, task: str) -> str:
    """Return the last ``task`` command that the run suggested, with its flags."""
    return str(re.findall(rf"inv ({task}(?: --[\w-]+)*)", done.stdout)[-1])


@pytest.fixture
def postgres(
    project: NewProject, hosts: Hosts, request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[Postgres]:
    """Patroni with etcd authentication, and a backup from before a switchover.

    The replica is healthy, and the backup lists it as the leader.
    """
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        # Use a copy, because a run may add the key of a host at a new address.
        known_hosts = shutil.copy(hosts.directory / "lab/known_hosts", tmp_path)
        new = project(ssh={"known_hosts": known_hosts, "host_keys": "accept-new"})
        (new.directory / "early").mkdir()
        early = f"backup {new.directory}/early/"
        for task in ("deploy", early, "client.add patroni", "auth-enable --yes"):
            new.inv(*task.split()).ok()
        new.inv("client.add", "patroni").ok()  # adds its password
        postgres = Postgres(new, "etcd04", "etcd05")
        postgres.install()
        if getattr(request, "param", "") == "4.1.5":
            postgres.update_patroni()
        postgres.start()
        new.inv("put", "/shop/1", "good").ok()
        new.inv("backup").ok()
        postgres.switch_over()
        yield postgres


@pytest.mark.timeout(900)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_restore_loses_no_commit_and_fails_no_write(
    postgres: Postgres, hosts: Hosts
) -> None:
    """Patroni's password is newer than the backup, and its token becomes stale."""
    new = postgres.project
    postgres.let_replica_lag()
    new.refuses(
        3, task=["client.renew", "patroni", "--password"], kind="patroni-cut-off"
    )
    since = time.time_ns()
    postgres.patronictl("pause")
    old_password = (postgres.directory / "password").read_text()
    new.inv("client.renew", "patroni", "--password").ok()
    assert (postgres.directory / "password").read_text() != old_password
    postgres.log_in()
    # This fails until Patroni has logged in with the new password.
    hosts.eventually(lambda: postgres.patronictl("resume") or not postgres.is_paused)

    new.inv("restore", "latest", "--as-it-is", "--yes").failed(3)
    assert "patroni-runs" in new.refusal_kinds()
    new.inv("del", "/shop/1").ok()
    done = new.inv("restore", "latest", "--yes").ok()
    print(done.stderr, done.stdout)
    assert f"{postgres.primary}{IS_PRIMARY}" in done.stdout
    assert new.inv("get", "/shop/1").ok().stdout.strip() == "good"
    assert not postgres.is_paused
    postgres.has_lost_nothing(since)


@pytest.mark.third_party
@pytest.mark.timeout(900)
def test_primary_survives_a_second_application_and_an_older_backup(
    project: NewProject, hosts: Hosts
) -> None:
    """The backup has Patroni's keys, but predates authentication."""
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        new = project(members=members("etcd01"))
        run_all(new, "deploy", "client.add patroni")
        postgres = Postgres(new, "etcd04", "etcd05")
        postgres.install()
        postgres.update_patroni()
        postgres.start()
        since = time.time_ns()
        backup = new.inv("backup", "--json").ok().json()["name"]
        for task in ("client.add shop /shop/", "monitoring"):
            new.refuses(3, "patroni", task=task.split(), kind="limit-not-enforced")

        run_all(new, "client.add shop /shop/ --unenforced")
        postgres.patronictl("pause")
        postgres.log_in()
        new.inv("auth-enable", "--yes").ok()
        hosts.eventually(
            lambda: postgres.patronictl("resume") or not postgres.is_paused
        )
        is_awaited(postgres, f"restore {backup} --yes", since)
        assert not postgres.is_paused
        assert not may(new, "shop", "get /service/demo/leader")


@contextmanager
def slow_start(hosts: Hosts) -> Iterator[None]:
    """Delay etcd's start by more than twice Patroni's retry_timeout."""
    directory = "/run/systemd/system/etcd.service.d"
    delay = r"[Service]\nExecStartPre=/bin/sleep 25\n"
    reload = "systemctl daemon-reload"
    hosts.each(
        f"mkdir -p {directory}; printf '{delay}' >{directory}/slow.conf; {reload}"
    )
    try:
        yield
    finally:
        hosts.each(f"rm {directory}/slow.conf; {reload}")


@pytest.mark.third_party
@pytest.mark.timeout(900)
def test_a_restore_fails_if_patroni_stays_paused(
    postgres: Postgres, hosts: Hosts
) -> None:
    """Debian's Patroni 3.0.2 never logs in again after exhausting its retries."""
    since = time.time_ns()
    postgres.project.inv("config", "cluster.start_timeout", "90").ok()
    with slow_start(hosts):
        done = postgres.project.start("restore", "latest", "--yes").end(LONG)
    print(done.stderr, done.stdout)
    assert done.code == 5
    assert "retry_timeout" in done.stderr
    assert phrase("restart Patroni on ") + "etcd04, etcd05" in done.stderr
    postgres.restart_patroni()
    hosts.eventually(lambda: "resume" in postgres.type_what_is_left(postgres.advice()))
    assert not postgres.is_paused
    postgres.has_lost_nothing(since)


@pytest.mark.third_party
@pytest.mark.timeout(900)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_restore_to_a_revision_keeps_patroni_paused(
    postgres: Postgres, hosts: Hosts
) -> None:
    new = postgres.project
    since = time.time_ns()
    backups = new.inv("snapshot.list", "--json").ok().json()["backups"]
    revision = max(backup["revision"] for backup in backups) + 1
    postgres.type(f"""{PATRONICTL} edit-config --force --set 'pause="yes"'""")
    assert new.inv("get", "/service/demo/config").ok().json()["pause"] == "yes"
    done = new.inv("restore", f"--revision={revision}", "--yes").ok()
    print(done.stderr, done.stdout)
    assert postgres.is_paused
    assert postgres.advice().endswith(f"{PATRONICTL} resume demo")
    assert f"{PATRONICTL} resume demo" in done.stderr
    new.inv("stop", "--yes").ok()
    done = new.inv("start").ok()
    assert f"{postgres.primary}{IS_PRIMARY}" in done.stdout
    assert postgres.type_what_is_left(done.stderr) == ["resume"]
    assert not postgres.is_paused
    postgres.has_lost_nothing(since)
    has_run(new, under_patroni.GOING_BACK)


@pytest.mark.third_party
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_repair_tasks_cause_no_failed_writes(postgres: Postgres, hosts: Hosts) -> None:
    """Authentication is enabled for all but the last tasks."""
    new = postgres.project
    since = time.time_ns()
    for task in ("put /service/demo/leader etcd04", "del /service/demo/leader"):
        asked = new.terminal(*task.split(), answers={CONFIRM: "no"})
        assert asked.code == 3 and "patronictl" in asked.stdout
    assert "patronictl" in new.inv("del", "/", "--prefix").failed(3).stderr
    # Patroni does not know this key.
    assert "patronictl" in goes_on(postgres, "put /service/demo/note 1", since).stderr
    assert "patronictl" not in goes_on(postgres, "del /shop/1", since).stderr
    goes_on(postgres, "restore-keys /shop/ --yes", since)
    assert new.inv("get", "/shop/1").ok().stdout == "good"
    assert (
        phrase("compacted to revision")
        in goes_on(postgres, "compact --keep=0", since).stdout
    )

    killed(new, "latest", "new data coming")
    done = is_awaited(postgres, "restore-undo --yes", since)
    assert postgres.type_what_is_left(done.stderr) == ["resume"]
    assert not postgres.is_paused

    new.inv("config", "cluster.settings.quota-backend-bytes", str(QUOTA)).ok()
    is_awaited(postgres, "deploy", since)
    new.inv("client.add", "shop", "--prefix=/shop/").ok()
    assert f"{PATRONICTL} pause" in new.inv("client.revoke", "patroni").failed(3).stderr
    done = is_awaited(postgres, "client.revoke shop --yes", since)
    assert "patronictl" not in done.stderr
    is_awaited(postgres, "reboot", since)
    lose_a_disk(new)
    is_awaited(postgres, "replace-member etcd02 --yes", since)
    old, moved = address("etcd02"), new_address("etcd02")
    hosts.sh("etcd02", CHANGE.format(old=old, new=moved))
    try:
        done = is_awaited(postgres, f"move-member etcd02 {moved}", since)
        assert "inv client.add patroni" in done.stderr
        new.inv("client.add", "patroni").ok()
        postgres.reconnect()
        is_awaited(postgres, "auth-disable --yes", since)
        for task in ("upkeep", "space"):
            fill(hosts, "/same", size=1_000_000)
            assert "NOSPACE" in new.inv("alarms").stdout
            is_awaited(postgres, task, since)
    finally:
        hosts.sh("etcd02", CHANGE.format(old=moved, new=old))
    has_run(new, under_patroni.REPAIRS)


@pytest.mark.third_party
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_losing_the_cluster_loses_no_commit(postgres: Postgres, hosts: Hosts) -> None:
    """Lose all hosts, then lose the quorum.

    The primary steps down in the first outage. In the second, Patroni is paused, so
    the primary keeps its role.
    """
    new = postgres.project
    postgres.let_replica_lag()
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
    has_run(new, under_patroni.DISASTER)


@pytest.mark.third_party
@pytest.mark.timeout(1200)
def test_older_patroni_needs_a_restart_after_a_restore(
    postgres: Postgres, hosts: Hosts
) -> None:
    """After an outage, Patroni 3.0.2 keeps its stale token and never logs in again."""
    postgres.let_replica_lag()
    since = time.time_ns()
    hosts.each(BARE)
    hosts.eventually(postgres.is_read_only, 90)
    (before_patroni,) = postgres.project.directory.glob("early/*.db")
    postgres.project.inv("restore", str(before_patroni), "--yes").failed(3)
    assert "patroni-unknown" in postgres.project.refusal_kinds()
    done = postgres.project.start("restore", "latest", "--yes").end(LONG).ok()
    print(done.stderr, done.stdout)
    assert postgres.type_what_is_left(done.stderr) == ["show-config"]
    postgres.restart_patroni()
    hosts.eventually(lambda: all(name in postgres.advice() for name in postgres.names))
    hosts.eventually(lambda: "resume" in postgres.type_what_is_left(postgres.advice()))
    postgres.has_lost_nothing(since, failed_writes=True)


def after_outage(postgres: Postgres, *task: str) -> str:
    """Recover etcd with ``task``, and return its stderr."""
    done = postgres.project.start(*task, "--yes").end(LONG).ok()
    print(done.stderr, done.stdout)
    return done.stderr


def has_primary_again(postgres: Postgres, printed: str) -> None:
    """Run the printed commands, and assert that their candidate is the only primary."""
    since = time.time_ns()
    (postgres.primary,) = re.findall(r"--candidate=(\w+)", printed)
    assert postgres.type_what_is_left(printed)[-2:] == ["failover", "resume"]
    postgres.has_lost_nothing(since, failed_writes=True)
    assert not postgres.is_paused


@pytest.mark.third_party
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_the_replica_still_streams_after_an_outage(
    postgres: Postgres, hosts: Hosts
) -> None:
    """Lose all hosts, then lose the quorum under synchronous replication."""
    hosts.each(BARE)
    hosts.eventually(postgres.is_read_only, 90)
    left = after_outage(postgres, "restore", "latest")
    (query,) = re.findall("select .*", left)
    assert postgres.sql(query, postgres.replica) == address(postgres.primary)
    assert f"--candidate={postgres.primary}" in postgres.advice()
    has_primary_again(postgres, left)

    postgres.type(f"{PATRONICTL} edit-config --force --set synchronous_mode=true")
    mode = "select sync_state from pg_stat_replication"
    hosts.eventually(lambda: postgres.sql(mode) == "sync")
    hosts.each(BARE, ["etcd02", "etcd03"])
    hosts.eventually(postgres.is_read_only, 90)
    has_primary_again(postgres, after_outage(postgres, "recover"))
    hosts.eventually(postgres.can_fail_over)


@pytest.mark.third_party
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("postgres", ["4.1.5"], indirect=True)
def test_advice_restores_a_primary_after_a_node_stops(
    postgres: Postgres, hosts: Hosts
) -> None:
    """The former primary first restarts as after a power cut, and then is lost."""
    stop = "systemctl kill --signal=KILL test-patroni"
    hosts.each(BARE)
    hosts.eventually(lambda: postgres.is_read_only() and postgres.can_fail_over(), 90)
    hosts.sh(postgres.primary, stop)
    postgres.start_patroni(postgres.primary)
    left = after_outage(postgres, "restore", "latest")
    assert postgres.type_what_is_left(left) == ["show-config", "restart"]
    hosts.eventually(lambda: "--candidate" in postgres.advice())
    has_primary_again(postgres, postgres.advice())

    hosts.eventually(postgres.can_fail_over)
    hosts.each(BARE, ["etcd02", "etcd03"])
    hosts.eventually(lambda: postgres.is_read_only() and postgres.can_fail_over(), 90)
    hosts.sh(postgres.primary, stop)
    left = after_outage(postgres, "recover")
    assert phrase("if a node is permanently lost") in left
    assert "inv doctor" in left
    has_primary_again(postgres, postgres.advice())
