"""Tasks on clusters with authentication, by certificate and by password."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import kept
from tests.support.cluster.authentication import (
    SECRET,
    WORD,
    every_task,
    joins_and_leaves,
)
from tests.support.cluster.scheduled_backups import one, schedule_only
from tests.support.hosts import NAMES, OLD, Hosts, Project
from tests.support.phrases import phrase

BY_CERTIFICATE = phrase(" with a certificate")
NOTHING_TO_DO = phrase("nothing to do")
NO_USER = phrase("no user is configured")
ROLLED_BACK = phrase("is off, as before")
# Wraps etcdctl, and records the arguments of every process on the host.
SPY = """#!/bin/sh
cat /proc/[0-9]*/cmdline >>/run/test-argv 2>/dev/null
exec /usr/local/bin/etcdctl "$@"
"""
# Wraps etcdctl, and denies the command with which auth-enable verifies access.
BROKEN = """#!/bin/sh
case "$*" in *'user get root'*) echo 'Error: etcdserver: permission denied' >&2; exit 1 ;; esac
exec /usr/local/bin/etcdctl "$@"
"""
# Wraps etcdctl, and hangs after `auth enable` until the test has killed the task.
HANGS = """#!/bin/sh
case "$*" in *'auth enable'*) /usr/local/bin/etcdctl "$@"; : >/run/test-on; exec sleep 20 ;; esac
exec /usr/local/bin/etcdctl "$@"
"""


SHARED: dict[bool, Project] = {}  # by the value of ``tls``


def shared(
    hosts: Hosts, tmp_path_factory: pytest.TempPathFactory, tls: bool
) -> Project:
    """Return this module's authenticated cluster, deploying it if necessary."""
    known = SHARED.get(tls)
    hosts.cluster = None  # the usual shared cluster has no authentication
    if known is None or not known.as_deployed():
        known = Project(
            hosts,
            tmp_path_factory.mktemp("auth"),  # a new cluster needs an empty store
            tls=tls,
            auth={"user": "" if tls else "root"},
            backup={"dir": "store"},
        )
        known.env = {} if tls else {WORD: SECRET}
        known.deployed()
        known.inv("auth-enable", "--yes").ok()
        kept.fill(known, "first") if tls else known.inv("put", "/kept/first", "1").ok()
        known.adopt()
        SHARED[tls] = known
    return known


@pytest.fixture
def open_(cluster: Project) -> Iterator[Project]:
    """Yield the shared cluster, then disable authentication and delete root."""
    yield cluster
    cluster.inv("auth-disable", "--yes").ok()
    cluster.inv("etcdctl", "--", "user", "delete", "root")


@pytest.fixture
def secure(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Project:
    """Return a cluster with TLS, where the CN of a certificate selects the user."""
    return shared(hosts, tmp_path_factory, tls=True)


@pytest.fixture
def plain(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Project:
    """Return a cluster without TLS, where root logs in with a password."""
    return shared(hosts, tmp_path_factory, tls=False)


def prompt(user: str) -> str:
    return phrase(f"[etcd] password for {user}: ")


def is_on(project: Project) -> bool:
    """Return whether etcd denies a server certificate, whose CN is not a user."""
    pair = "--cert=/etc/etcd/ssl/server.pem --key=/etc/etcd/ssl/server-key.pem"
    return "denied" in project.etcdctl("etcd01", f"{pair} get /any 2>&1 | tail -n 1")


# Enabling and disabling authentication


def test_authentication_is_enabled_and_disabled(open_: Project) -> None:
    rescue = "etcdops-rescue"
    record = "here  write pki/authentication.json"
    words = [
        "user add root",
        f"user add {rescue}",
        "user grant-role root root",
        f"user grant-role {rescue} root",
    ]
    before = [
        f"etcd01  etcdctl {command}"
        for command in (*words, "auth enable", f"user delete {rescue}")
    ]
    assert open_.inv("auth-enable", "--dry-run").ok().lines == [*before, record]
    open_.refuses(
        3, phrase("will reject clients"), task=["auth-enable"], kind="no-terminal"
    )
    assert not is_on(open_)
    assert open_.inv("auth-disable", "--yes").ok().stdout.startswith(NOTHING_TO_DO)

    done = open_.inv("auth-enable", "--yes").ok()
    assert ", ".join(NAMES) in done.lines[-1]
    assert BY_CERTIFICATE in done.lines[-1]
    assert is_on(open_)
    assert open_.inv("etcdctl", "--", "user", "list").ok().lines == ["root"]
    (again,) = open_.inv("auth-enable").ok().lines
    assert again.startswith(NOTHING_TO_DO) and BY_CERTIFICATE in again

    assert open_.inv("auth-disable", "--dry-run").ok().lines == [
        "etcd01  etcdctl auth disable",
        record,
    ]
    open_.inv("auth-disable").failed(3, phrase("with a certificate from its CA"))
    assert "no-terminal" in open_.refusal_kinds()
    assert is_on(open_)
    open_.inv("auth-disable", "--yes").ok()
    assert not is_on(open_)
    lines = open_.inv("auth-enable", "--dry-run").ok().lines
    assert lines == [*before[1:], record]  # root already exists


def test_auth_enable_refuses_to_risk_a_lockout(cluster: Project, hosts: Hosts) -> None:
    hosts.sh("etcd02", "cp -a /etc/etcd/ssl/server.pem /etc/etcd/ssl/client.pem")
    enable = ["auth-enable", "--yes"]
    cluster.refuses(3, "inv deploy", task=enable)
    assert cluster.refusal_kinds() == {"certificate-not-root": ["etcd02"]}
    cluster.inv("deploy").ok()
    hosts.sh("etcd03", "systemctl stop etcd")
    cluster.refuses(3, "etcd03", task=enable, kind="unhealthy")
    cluster.inv("start").ok()


def test_auth_enable_rolls_back_if_verification_fails(
    open_: Project, hosts: Hosts
) -> None:
    hosts.put("etcd03", "/usr/local/sbin/etcdctl", BROKEN)
    done = open_.inv("auth-enable", "--yes").failed(
        1, phrase("could not turn authentication on")
    )
    assert ROLLED_BACK in done.stderr.splitlines()[-1]
    hosts.sh("etcd03", "rm /usr/local/sbin/etcdctl")
    assert not is_on(open_)
    open_.healthy()


@pytest.mark.slow
def test_killed_auth_enable_causes_no_lockout(open_: Project, hosts: Hosts) -> None:
    """If etcd denies the tasks' certificate, the next run uses the rescue user."""
    hosts.put("etcd01", "/usr/local/sbin/etcdctl", HANGS)
    run = open_.start("auth-enable", "--yes")
    hosts.eventually(lambda: hosts.sh("etcd01", "ls /run/test-on 2>/dev/null; true"))
    run.signal(signal.SIGKILL)
    run.end()
    hosts.sh("etcd01", "rm /usr/local/sbin/etcdctl /run/test-on")
    hosts.each("cp -a /etc/etcd/ssl/server.pem /etc/etcd/ssl/client.pem")
    kept = open_.directory / "pki/etcdops-rescue"
    assert kept.stat().st_mode & 0o777 == 0o600
    open_.inv("get", "/any").failed(1, phrase("authentication is enabled"))
    interrupted = phrase("an earlier, interrupted run")
    done = open_.inv("auth-enable", "--yes").failed(1, interrupted)
    assert ROLLED_BACK in done.stderr.splitlines()[-1]
    assert not is_on(open_)
    assert not kept.exists()
    open_.inv("auth-enable", "--yes").failed(3, "inv deploy")
    assert "etcd01" in open_.refusal_kinds()["certificate-not-root"]
    open_.inv("deploy").ok()
    open_.inv("auth-enable", "--yes").ok()
    assert open_.inv("etcdctl", "--", "user", "list").ok().lines == ["root"]


# Login with a password


@pytest.mark.slow
def test_auth_enable_without_tls_needs_a_user_and_password(
    project: object, hosts: Hosts, tmp_path: Path
) -> None:
    new = Project(hosts, tmp_path, tls=False, auth={})
    new.inv("deploy").ok()
    enable = ["auth-enable", "--yes"]
    new.refuses(3, "auth.user", WORD, task=enable, kind="password-needed")
    new.inv("snapshot.schedule").ok()
    with new.changed("auth", user="root"):
        new.inv(*enable).failed(2, WORD)
        new.env = {WORD: "two words"}
        new.refuses(3, task=enable, kind="space-in-password")
        assert sorted(new.refusal_kinds()["schedule-needs-password"]) == [*NAMES]
        new.inv("snapshot.unschedule").ok()
        new.env = {}
        repeat = phrase("[etcd] repeat the password")
        prompts = {prompt("root"): "typed", repeat: "mistyped"}
        mistyped = new.terminal(*enable, answers=prompts).failed(2)
        assert phrase("the two passwords") in mistyped.stdout
        prompts[repeat] = "typed"
        assert new.terminal(*enable, answers=prompts).code == 0
    new.inv("status").failed(1, NO_USER, "auth.user")
    assert NO_USER in new.inv("doctor").failed(5).stdout


@pytest.mark.slow
def test_everyday_tasks_work_with_password_auth(plain: Project, hosts: Hosts) -> None:
    hosts.each(
        f"cat >/usr/local/sbin/etcdctl <<'END'\n{SPY}END\nchmod 755"
        " /usr/local/sbin/etcdctl; rm -f /run/test-argv"
    )
    every_task(plain)
    argv = hosts.each("tr '\\0' ' ' </run/test-argv")
    hosts.each("rm -f /usr/local/sbin/etcdctl")
    for name in NAMES:
        assert "endpoint status" in argv[name]
        assert SECRET not in argv[name]
    files = (
        "grep -rlF 'r00t:' /run /tmp /var /etc /root --exclude-dir=default.etcd"
        " 2>/dev/null"
    )
    assert set(
        hosts.each(f"{files}; journalctl | grep -cF 'r00t:'; true").values()
    ) == {"0"}
    plain.inv("snapshot.schedule").failed(3)
    assert "schedule-needs-password" in plain.refusal_kinds()


@pytest.mark.slow
def test_restore_works_with_password_auth(plain: Project) -> None:
    plain.inv("backup").ok()
    plain.inv("put", "/kept/later", "x").ok()
    plain.inv("restore", "latest", "--yes").ok()
    assert plain.inv("keys", "--prefix=/kept/").ok().lines == ["/kept/first"]
    with plain.changed("auth", user=""):
        plain.inv("health").failed(1, NO_USER)
    plain.adopt()


@pytest.mark.slow
def test_auth_is_disabled_and_reenabled_by_password(plain: Project) -> None:
    assert plain.inv("auth-disable", "--yes").ok()
    with plain.changed("auth", user=""):
        plain.inv("health").ok()
    assert (
        plain.inv("auth-enable", "--dry-run").ok().lines[0]
        == "etcd01  etcdctl user passwd root"
    )
    plain.inv("auth-enable", "--yes").ok()


# Login with either method


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, True], ids=["password", "certificate"])
def test_member_joins_and_leaves(
    hosts: Hosts, tmp_path_factory: pytest.TempPathFactory, tls: bool
) -> None:
    """A learner cannot verify a password, so it does not report its own status.

    The order of the cases lets each reuse the cluster of the adjacent tests.
    """
    joins_and_leaves(shared(hosts, tmp_path_factory, tls), hosts)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.5.16", OLD])
def test_member_joins_etcd_3_5_with_a_password(
    hosts: Hosts, tmp_path: Path, version: str
) -> None:
    """Only the older release lets a learner report its status without a login."""
    ours = Project(hosts, tmp_path, version=version, tls=False, auth={"user": "root"})
    ours.env = {WORD: SECRET}
    ours.deployed().inv("auth-enable", "--yes").ok()
    joins_and_leaves(ours, hosts)


# Login with a certificate


@pytest.mark.slow
def test_everyday_tasks_work_with_certificate_auth(secure: Project) -> None:
    every_task(secure)


@pytest.mark.slow
def test_scheduled_backups_work_with_certificate_auth(
    secure: Project, hosts: Hosts
) -> None:
    schedule_only(secure)
    one(hosts)
    assert secure.inv("status", "--json").ok().json()["backup"]["overdue"] is False
    assert secure.inv("auth-enable").ok()
    secure.inv("snapshot.unschedule").ok()


@pytest.mark.slow
def test_restore_keeps_authentication_off(secure: Project) -> None:
    secure.inv("backup").ok()
    secure.inv("put", "/kept/later", "x").ok()
    secure.inv("auth-disable", "--yes").ok()
    done = secure.inv("restore", "latest", "--yes").ok()
    assert phrase("keep authentication off") in done.stderr
    assert not is_on(secure)
    secure.inv("auth-enable", "--yes").ok()
    assert "/kept/later" not in kept.keys(secure)
    assert secure.inv("status", "--json").ok().json()["healthy"]
    assert secure.inv("deploy", "--dry-run").ok().lines == [NOTHING_TO_DO]
    secure.adopt()


@pytest.mark.slow
def test_restore_keeps_authentication_on(secure):
    secure.inv("auth-disable", "--yes").ok()
    secure.inv("backup").ok()
    secure.inv("auth-enable", "--yes").ok()
    stderr = secure.inv("restore", "latest", "--yes").ok().stderr
    assert phrase("keep authentication on") in stderr
    assert is_on(secure)
    secure.adopt()


@pytest.mark.slow
def test_restore_reverts_a_password_change(secure: Project) -> None:
    """The running cluster requires the new password, and the restored one the old."""
    user = ("etcdctl", "--", "user")
    secure.inv(*user, "add", "admin", "--interactive=false", stdin=b"old\n").ok()
    secure.inv(*user, "grant-role", "admin", "root").ok()
    secure.inv("backup").ok()
    secure.inv(*user, "passwd", "admin", "--interactive=false", stdin=b"new\n").ok()
    with secure.changed("auth", user="admin"):
        secure.env = {WORD: "new"}
        secure.inv("restore", "latest", "--yes").ok()
        secure.env = {WORD: "old"}
        secure.inv("health").ok()
    secure.env = {}
    secure.inv(*user, "delete", "admin").ok()
    secure.adopt()


@pytest.mark.slow
def test_tls_cluster_accepts_a_password_login(secure: Project, hosts: Hosts) -> None:
    for words, stdin in (
        (["user", "add", "ops", "--interactive=false"], b"0ps\n"),
        (["user", "grant-role"], b""),
    ):
        ops = [] if "add" in words else ["ops", "root"]
        secure.inv("etcdctl", "--", *words, *ops, stdin=stdin).ok()
    with secure.changed("auth", user="ops"):
        for task in (["status"], ["get", "/kept/first/more0"], ["deploy"]):
            lines = secure.inv(*task).failed(2).stderr.splitlines()
            (error,) = (line for line in lines if not line.startswith("==> "))
            assert WORD in error
        shown = secure.terminal("keys", answers={prompt("ops"): "0ps"})
        assert shown.code == 0
        assert "/kept/" in shown.stdout
        secure.env = {WORD: "wrong"}
        for task in (
            ["status"],
            ["get", "/kept/first/more0"],
            ["deploy"],
            ["restart"],
            ["recover", "--yes"],
            ["backup"],
        ):
            done = secure.inv(*task).failed(1)
            rejected = phrase("etcd rejected the password")
            assert rejected in done.stderr.splitlines()[-1]
        secure.env = {WORD: "0ps"}
        assert secure.inv("get", "/kept/first/more0").ok().stdout == "first"
        assert secure.inv("status", "--json").ok().json()["healthy"]
        own = secure.inv("etcdctl", "--", "--user=ops:no", "get", "/any")
        assert (own.code, own.stderr.splitlines()[-1]) == (
            2,
            "Error: etcdserver: authentication failed, invalid user ID or password",
        )
    secure.env = {}
    secure.inv("etcdctl", "--", "user", "revoke-role", "ops", "root").ok()
    secure.env = {WORD: "0ps"}
    with secure.changed("auth", user="ops"):
        secure.inv("get", "/kept/first/more0").failed(
            1, phrase("does not have permission to do this")
        )
    secure.env = {}


@pytest.mark.slow
def test_recover_keeps_authentication_enabled(secure: Project, hosts: Hosts) -> None:
    """This test comes last, because it leaves the cluster with one member."""
    before = kept.keys(secure)
    for name in ("etcd01", "etcd03"):
        hosts.lab.off(name)
    secure.inv("recover", "--yes").ok()
    with secure.changed("ssh", connect_timeout=1):
        assert "etcd02" in secure.inv("health").failed(4).stdout
    pair = "--cert=/etc/etcd/ssl/server.pem --key=/etc/etcd/ssl/server-key.pem"
    assert kept.keys(secure, "etcd02") == before
    assert "denied" in secure.etcdctl("etcd02", f"{pair} get /any 2>&1 | tail -n 1")
