"""Every task on clusters with authentication on: root by certificate, a user by
password, those who are not let in."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts import NAMES, Hosts, Project
from tests.lab import kept
from tests.lab.authentication import SECRET, WORD, every_task, joins_and_leaves
from tests.lab.scheduled_backups import one, schedule_only
from tests.phrases import phrase

BY_CERTIFICATE = phrase(" with a certificate")
NOTHING_TO_DO = phrase("nothing to do")
NO_USER = phrase("no user is set")
ROLLED_BACK = phrase("is off, as before")
# Stands before the real etcdctl: notes the arguments of all processes of the host.
SPY = """#!/bin/sh
cat /proc/[0-9]*/cmdline >>/run/test-argv 2>/dev/null
exec /usr/local/bin/etcdctl "$@"
"""
# Says no to one command, which it has been told.
BROKEN = """#!/bin/sh
case "$*" in *'user get root'*) echo 'Error: etcdserver: permission denied' >&2; exit 1 ;; esac
exec /usr/local/bin/etcdctl "$@"
"""
# Turns it on, and does not come back.
# The sleep keeps the command running until the test has killed the task.
HANGS = """#!/bin/sh
case "$*" in *'auth enable'*) /usr/local/bin/etcdctl "$@"; : >/run/test-on; exec sleep 20 ;; esac
exec /usr/local/bin/etcdctl "$@"
"""


@pytest.fixture(scope="module")
def places(tmp_path_factory: pytest.TempPathFactory) -> dict[bool, Path]:
    """A folder for the cluster with TLS (True), and one for that without."""
    return {tls: tmp_path_factory.mktemp(f"auth-{tls}") for tls in (True, False)}


SHARED: dict[str, Project] = {}


def shared(hosts: Hosts, folder: Path, tls: bool) -> Project:
    """The cluster of this module with authentication on, as it was left; deployed anew
    where it is gone."""
    known = SHARED.get(str(folder))
    hosts.cluster = None  # what others share has everybody let in
    if known is None or not known.as_deployed():
        known = Project(
            hosts,
            folder,
            tls=tls,
            auth={"user": "" if tls else "root"},
            backup={"dir": "store"},
        )
        known.env = {} if tls else {WORD: SECRET}
        known.deployed()
        known.inv("auth-enable", "--yes").ok()
        kept.fill(known, "first") if tls else known.inv("put", "/kept/first", "1").ok()
        known.adopt()
        SHARED[str(folder)] = known
    return known


@pytest.fixture
def open_(cluster: Project) -> Iterator[Project]:
    """A cluster without authentication, and without users before and after."""
    yield cluster
    cluster.inv("auth-disable", "--yes").ok()
    cluster.inv("etcdctl", "--", "user", "delete", "root")


@pytest.fixture
def secure(hosts: Hosts, places: dict[bool, Path]) -> Project:
    """Who shows a certificate is the user of its CN."""
    return shared(hosts, places[True], tls=True)


@pytest.fixture
def plain(hosts: Hosts, places: dict[bool, Path]) -> Project:
    """Without TLS: root, by password."""
    return shared(hosts, places[False], tls=False)


def prompt(user: str) -> str:
    return phrase(f"[etcd] password for {user}: ")


def is_on(project: Project) -> bool:
    """Whether a member's own certificate, which names no user, is turned away."""
    pair = "--cert=/etc/etcd/ssl/server.pem --key=/etc/etcd/ssl/server-key.pem"
    return "denied" in project.etcdctl("etcd01", f"{pair} get /any 2>&1 | tail -n 1")


# Turning it on and off


def test_on_and_off(open_: Project) -> None:
    rescue = "etcdops-rescue"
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
    assert open_.inv("auth-enable", "--dry-run").ok().lines == before
    open_.refuses(
        3, phrase("refuses clients"), task=["auth-enable"], kind="no-terminal"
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
        "etcd01  etcdctl auth disable"
    ]
    open_.inv("auth-disable").failed(3, phrase("with a certificate of its CA"))
    assert "no-terminal" in open_.refusal_kinds()
    assert is_on(open_)
    open_.inv("auth-disable", "--yes").ok()
    assert not is_on(open_)
    lines = open_.inv("auth-enable", "--dry-run").ok().lines
    assert lines == before[1:]  # root is there, and keeps its password


def test_what_would_lock_us_out_is_refused(cluster: Project, hosts: Hosts) -> None:
    hosts.sh("etcd02", "cp -a /etc/etcd/ssl/server.pem /etc/etcd/ssl/client.pem")
    enable = ["auth-enable", "--yes"]
    cluster.refuses(3, "inv deploy", task=enable)
    assert cluster.refusal_kinds() == {"certificate-not-root": ["etcd02"]}
    cluster.inv("deploy").ok()
    hosts.sh("etcd03", "systemctl stop etcd")
    cluster.refuses(3, "etcd03", task=enable, kind="unhealthy")
    cluster.inv("start").ok()


def test_what_cannot_be_proven_is_taken_back(open_: Project, hosts: Hosts) -> None:
    hosts.put("etcd03", "/usr/local/sbin/etcdctl", BROKEN)
    done = open_.inv("auth-enable", "--yes").failed(1, phrase("was not turned on"))
    assert ROLLED_BACK in done.stderr.splitlines()[-1]
    hosts.sh("etcd03", "rm /usr/local/sbin/etcdctl")
    assert not is_on(open_)
    open_.healthy()


@pytest.mark.slow
def test_run_that_is_killed_before_its_proof_locks_nobody_out(
    open_: Project, hosts: Hosts
) -> None:
    """Where etcd does not take the tasks' certificate: the next run has the way in that
    the killed one has left."""
    hosts.put("etcd01", "/usr/local/sbin/etcdctl", HANGS)
    run = open_.start("auth-enable", "--yes")
    hosts.eventually(lambda: hosts.sh("etcd01", "ls /run/test-on 2>/dev/null; true"))
    run.signal(signal.SIGKILL)
    run.end()
    hosts.sh("etcd01", "rm /usr/local/sbin/etcdctl /run/test-on")
    hosts.each("cp -a /etc/etcd/ssl/server.pem /etc/etcd/ssl/client.pem")
    kept = open_.folder / "pki/etcdops-rescue"
    assert kept.stat().st_mode & 0o777 == 0o600
    open_.inv("get", "/any").failed(1, phrase("authentication is on"))
    interrupted = phrase("an earlier run that was interrupted")
    done = open_.inv("auth-enable", "--yes").failed(1, interrupted)
    assert ROLLED_BACK in done.stderr.splitlines()[-1]
    assert not is_on(open_)
    assert not kept.exists()
    open_.inv("auth-enable", "--yes").failed(3, "inv deploy")
    assert "etcd01" in open_.refusal_kinds()["certificate-not-root"]
    open_.inv("deploy").ok()
    open_.inv("auth-enable", "--yes").ok()
    assert open_.inv("etcdctl", "--", "user", "list").ok().lines == ["root"]


# Root, by password


@pytest.mark.slow
def test_without_tls_nobody_is_root_by_itself(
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
def test_every_task_by_password(plain: Project, hosts: Hosts) -> None:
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
def test_restore_by_password(plain: Project) -> None:
    plain.inv("backup").ok()
    plain.inv("put", "/kept/later", "x").ok()
    plain.inv("restore", "latest", "--yes").ok()
    assert plain.inv("keys", "--prefix=/kept/").ok().lines == ["/kept/first"]
    with plain.changed("auth", user=""):
        plain.inv("health").failed(1, NO_USER)
    plain.adopt()


@pytest.mark.slow
def test_off_again_by_password(plain: Project) -> None:
    assert plain.inv("auth-disable", "--yes").ok()
    with plain.changed("auth", user=""):
        plain.inv("health").ok()
    assert (
        plain.inv("auth-enable", "--dry-run").ok().lines[0]
        == "etcd01  etcdctl user passwd root"
    )
    plain.inv("auth-enable", "--yes").ok()


# Root, by either method


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, True], ids=["password", "certificate"])
def test_member_joins_and_leaves(
    hosts: Hosts, places: dict[bool, Path], tls: bool
) -> None:
    """A learner cannot verify a password, so it does not report its own status.

    The order of the cases lets each reuse the cluster of the adjacent tests.
    """
    joins_and_leaves(shared(hosts, places[tls], tls), hosts)


# Root, by certificate


@pytest.mark.slow
def test_every_task_by_certificate(secure: Project) -> None:
    every_task(secure)


@pytest.mark.slow
def test_scheduled_backups_by_certificate(secure: Project, hosts: Hosts) -> None:
    schedule_only(secure)
    one(hosts)
    assert secure.inv("status", "--json").ok().json()["backup"]["overdue"] is False
    assert secure.inv("auth-enable").ok()
    secure.inv("snapshot.unschedule").ok()


@pytest.mark.slow
def test_restore_brings_the_authentication_of_the_snapshot(secure: Project) -> None:
    secure.inv("backup").ok()
    secure.inv("put", "/kept/later", "x").ok()
    secure.inv("auth-disable", "--yes").ok()
    done = secure.inv("restore", "latest", "--yes").ok()
    assert phrase("is on in this snapshot") in done.stderr
    assert is_on(secure)
    assert "/kept/later" not in kept.keys(secure)
    assert secure.inv("status", "--json").ok().json()["healthy"]
    assert secure.inv("deploy", "--dry-run").ok().lines == [NOTHING_TO_DO]
    secure.adopt()


@pytest.mark.slow
def test_a_backup_from_before_the_password_was_changed(secure: Project) -> None:
    """The running cluster wants the new password, and the restored one has the old."""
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
def test_a_password_instead(secure: Project, hosts: Hosts) -> None:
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
            rejected = phrase("etcd does not accept the password")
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
            1, phrase("has no permission for this")
        )
    secure.env = {}


@pytest.mark.slow
def test_recover_with_authentication(secure: Project, hosts: Hosts) -> None:
    """The last of this cluster: its quorum is lost for good."""
    before = kept.keys(secure)
    for name in ("etcd01", "etcd03"):
        hosts.lab.off(name)
    secure.inv("recover", "--yes").ok()
    with secure.changed("ssh", connect_timeout=1):
        assert "etcd02" in secure.inv("health").failed(4).stdout
    pair = "--cert=/etc/etcd/ssl/server.pem --key=/etc/etcd/ssl/server-key.pem"
    assert kept.keys(secure, "etcd02") == before
    assert "denied" in secure.etcdctl("etcd02", f"{pair} get /any 2>&1 | tail -n 1")
