"""Logging in to etcd: obtaining the password, passing it on, and handling denials."""

import base64
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from etcdops import host_scripts
from etcdops.config.load import parse_config
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.formats.etcd import credentials
from etcdops.formats.etcd.credentials import (
    PASSWORD_ENV_VAR,
    ROOT,
    Credentials,
    Denied,
    get_credentials,
)
from etcdops.pki.layout import PkiDir
from etcdops.recovery.snapshots import temporary_certificates
from etcdops.remote.cluster import auth_state
from etcdops.remote.cluster.query_members import query_member
from etcdops.remote.runs.steps import plan_lines
from etcdops.remote.ssh import CommandResult, Fleet
from etcdops.tasks.clients import auth
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tasks.restore import restore_preflight
from tests.support.builders import cluster_state
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run
from tests.support.host_script_sources import functions_of
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import info

pytestmark = pytest.mark.linux

SECRET = 'a "b" \\ $HOME `id`'


@pytest.fixture(autouse=True)
def no_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(PASSWORD_ENV_VAR, raising=False)


def test_without_a_user_there_is_no_prompt() -> None:
    def ask(prompt: str) -> str:
        raise AssertionError(prompt)

    assert get_credentials("", ask) == Credentials()


def test_password_comes_from_the_environment_or_a_prompt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    prompts = []

    def ask(prompt: str) -> str:
        prompts.append(prompt)
        return "typed"

    assert get_credentials("ops", ask) == Credentials("ops", "typed")
    monkeypatch.setenv(PASSWORD_ENV_VAR, SECRET)
    assert get_credentials("ops", ask) == Credentials("ops", SECRET)
    assert prompts == ["[etcd] password for ops: "]
    assert SECRET not in repr(get_credentials("ops", ask))


def test_password_is_stripped_of_bom_and_carriage_return(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(PASSWORD_ENV_VAR, f"\ufeff{SECRET}\r")
    assert get_credentials("ops", None).password == SECRET


@pytest.mark.parametrize("password", ["", "two\nlines", "\r"])
def test_missing_password_is_refused(
    password: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(PASSWORD_ENV_VAR, password)
    with pytest.raises(UsageError) as caught:
        get_credentials("ops", None)
    assert PASSWORD_ENV_VAR in caught.value.hint
    assert password == "" or password not in str(caught.value)


def test_new_password_must_be_confirmed(monkeypatch: pytest.MonkeyPatch) -> None:
    who = Credentials("ops", "typed")
    credentials.confirm_password(who, lambda prompt: "typed")
    credentials.confirm_password(Credentials(), lambda prompt: "anything")
    with pytest.raises(UsageError, match="the two passwords for ops differ"):
        credentials.confirm_password(who, lambda prompt: "mistyped")
    monkeypatch.setenv(PASSWORD_ENV_VAR, "typed")
    credentials.confirm_password(who, lambda prompt: "not asked")


@pytest.mark.parametrize(
    "who", [Credentials(), Credentials("ops", SECRET)], ids=["certificate", "password"]
)
@pytest.mark.parametrize("chunks", [False, True])
def test_etcdctl_gets_credentials_in_env_and_value_on_stdin(
    tmp_path: Path, who: Credentials, chunks: bool
) -> None:
    fake = tmp_path / "etcdctl"
    fake.write_text(
        '#!/bin/sh\nprintf "[%s]" "$@" "${ETCDCTL_USER-none}"'
        ' "${ETCDCTL_PASSWORD-none}"; exec /bin/cat\n'
    )
    fake.chmod(0o755)
    given = who.prepend_to(iter([b"the ", b"value"]) if chunks else b"the value")
    stdin = given if isinstance(given, bytes) else b"".join(given)
    done = subprocess.run(
        ["/bin/sh", "-c", f"{host_scripts.CLIENT.text}\nclient put /a"],
        env={"PATH": str(tmp_path)},
        input=stdin,
        capture_output=True,
    )
    user, password = (who.user, who.password) if who.user else ("none", "none")
    assert done.stdout.decode().endswith(f"[put][/a][{user}][{password}]the value")
    assert SECRET not in done.stdout.decode().partition("[put]")[0]


def test_without_user_and_stdin_nothing_is_sent() -> None:
    """Empty input is equivalent to two empty lines, and saves a packet."""
    assert Credentials().prepend_to(b"") == b""


@pytest.mark.parametrize("complaint", credentials.DENIALS)
def test_denied_login_is_explained(complaint: str) -> None:
    denied = Credentials("ops", SECRET).denial(f"etcdserver: {complaint}")
    assert isinstance(denied, Denied)
    assert denied.exit_code == 1
    assert denied.hint
    assert SECRET not in str(denied)


def test_unrelated_errors_are_not_login_denials() -> None:
    assert Credentials().denial("context deadline exceeded") is None
    assert (
        Credentials().denial(
            "etcd fails to start: open /var/lib/etcd/default.etcd: permission denied"
        )
        is None
    )


class Member:
    """A host whose etcd fails the health query with ``complaint``."""

    def __init__(self, complaint: str) -> None:
        self.credentials = Credentials("ops", SECRET)
        health = [
            {
                "endpoint": "http://127.0.0.1:2379",
                "health": False,
                "error": f"etcdserver: {complaint}",
            }
        ]
        self.said = f"answer\thealth\t{base64.b64encode(json.dumps(health).encode()).decode()}\n"

    def run_with_credentials(self, script: str, **_: Any) -> CommandResult:
        return CommandResult(0, self.said, "", 0.0)


def test_denied_login_is_not_reported_as_unhealthy() -> None:
    with pytest.raises(Denied, match="etcd rejected the password for ops"):
        query_member(
            cast(Any, Member("authentication failed, invalid user ID or password"))
        )
    assert not query_member(cast(Any, Member("no leader"))).healthy


def test_denied_login_stops_the_run_on_all_hosts() -> None:
    def work(host: object) -> None:
        raise Denied("not let in", hint="try again")

    config = cluster_state.config()
    with (
        Fleet(config.members, config.ssh, Path, ask=None) as fleet,
        pytest.raises(Denied) as caught,
    ):
        fleet.try_all(work)
    assert str(caught.value) == "not let in"


# Steps of auth-enable


def words(who: Credentials, *users: str) -> list[str]:
    run = build_run(config=config(members=("etcd01",)), credentials=who)
    lines = plan_lines(auth.enable_steps(run, Access(other_users=frozenset(users))))
    return [line.removeprefix("etcd01  ") for line in lines]


GRANT = "etcdctl user grant-role root root"
RESCUE = "etcdctl user add etcdops-rescue"
# The final steps are the same in every case.
ENABLE = [
    GRANT.replace("role root", "role etcdops-rescue"),
    "etcdctl auth enable",
    "etcdctl user delete etcdops-rescue",
    "here  write pki/authentication.json",
]
OPS_GRANT = GRANT.replace("role root", "role ops")
OPS = Credentials("ops", "given")


@pytest.mark.parametrize(
    ("who", "users", "expected"),
    [
        (Credentials(), [], ["etcdctl user add root", RESCUE, GRANT, *ENABLE]),
        (Credentials(), ["root", "app"], [RESCUE, GRANT, *ENABLE]),
        (
            Credentials(ROOT, "given"),
            [],
            ["etcdctl user add root", RESCUE, GRANT, *ENABLE],
        ),
        (
            Credentials(ROOT, "given"),
            ["root"],
            ["etcdctl user passwd root", RESCUE, GRANT, *ENABLE],
        ),
        (
            OPS,
            [],
            [
                "etcdctl user add root",
                "etcdctl user add ops",
                RESCUE,
                GRANT,
                OPS_GRANT,
                *ENABLE,
            ],
        ),
        (
            Credentials(),
            ["root", auth.RESCUE_USER],
            [RESCUE.replace("add", "passwd"), GRANT, *ENABLE],
        ),
        (
            OPS,
            ["root", "ops"],
            ["etcdctl user passwd ops", RESCUE, GRANT, OPS_GRANT, *ENABLE],
        ),
    ],
)
def test_auth_enable_plans_its_steps_in_order(
    who: Credentials, users: list[str], expected: list[str]
) -> None:
    assert words(who, *users) == expected


def test_passwords_are_passed_on_stdin_not_in_arguments() -> None:
    commands = auth.user_commands(
        Credentials(ROOT, "given"), Credentials(auth.RESCUE_USER, "spare"), []
    )
    assert [*filter(None, commands.values())] == [b"given\n", b"spare\n"]
    assert "given" not in " ".join(word for command in commands for word in command)


class Etcd:
    """A fake etcd that tracks users and accepts only password logins."""

    def __init__(self) -> None:
        self.credentials, self.users, self.on = (
            Credentials(),
            {ROOT: "nobody knows"},
            False,
        )

    def run_with_credentials(
        self,
        script: str,
        *words: str,
        stdin: bytes = b"",
        check: bool = True,
        user: Credentials | None = None,
        **_: Any,
    ) -> CommandResult:
        stdin = (user or self.credentials).prepend_to(stdin)
        return self.run(script, *words, stdin=stdin, check=check)

    def run(
        self, script: str, *words: str, stdin: bytes = b"", check: bool = True
    ) -> CommandResult:
        user, password, *rest = stdin.decode().split("\n") if stdin else ("", "")
        if self.on and (not user or self.users.get(user) != password):
            if check:
                raise HostError("not let in", host="etcd01")
            return CommandResult(1, "", "etcdserver: permission denied", 0.0)
        if script.endswith(auth.DISABLE_AUTH_SCRIPT):
            self.on = False
            self.users.pop(auth.RESCUE_USER, None)
            return CommandResult(0, "", "", 0.0)
        if words[0] == "auth":
            self.on = words[1] == "enable"
        elif words[1] in {"add", "passwd"}:
            self.users[words[2]] = rest[0]
        elif words[1] == "delete":
            self.users.pop(words[2], None)
        return CommandResult(
            0, "\n".join(self.users) if words[1] == "list" else "", "", 0.0
        )


class Hosts(dict[str, Etcd]):
    """A minimal fleet of fake etcd hosts."""

    def all(self, work: Callable[[Any], Any]) -> dict[str, Any]:
        return {name: work(host) for name, host in self.items()}


TEXT = (
    "cluster: {name: c, version: 3.6.16}\nmembers: [{name: etcd01, address:"
    " 192.0.2.1}]\n"
)


def one(etcd: Etcd, directory: Path) -> Any:
    """Return a fake run on a single-member cluster with this project directory."""
    return build_run(
        fleet=Hosts(etcd01=etcd),
        config=parse_config(TEXT, directory / "config.yaml"),
        keystore=PkiDir(directory / "pki"),
        yes=True,
        reconnect=lambda: None,
    )


def permit(
    monkeypatch: pytest.MonkeyPatch, etcd: Etcd, *applications: Application
) -> None:
    """Make auth-enable find a healthy cluster with ``applications`` and no lockouts."""
    used = auth.lockout_checks.ClusterUsage(applications=applications)
    monkeypatch.setattr(auth, "inspect_healthy_cluster", lambda run: {})
    monkeypatch.setattr(
        auth_state,
        "read_states",
        lambda run: {"etcd01": auth_state.AuthState(etcd.on, True, ROOT)},
    )
    monkeypatch.setattr(auth.lockout_checks, "task_lockouts", lambda *known: [])
    monkeypatch.setattr(auth.lockout_checks, "read_usage", lambda run, facts: used)
    monkeypatch.setattr(
        auth.users_and_roles,
        "read",
        lambda run, names: (
            "etcd01",
            auth.users_and_roles.Access(users=dict.fromkeys(etcd.users, ())),
        ),
    )


def test_killed_auth_enable_is_rolled_back_by_the_next_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rescue password is saved privately until the rescue user is deleted."""
    etcd = Etcd()
    run = one(etcd, tmp_path)
    kept = tmp_path / "pki" / auth.RESCUE_USER
    permit(monkeypatch, etcd)
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        # Exit before the rollback, as if the process had been killed.
        patch.setattr(auth, "_roll_back_auth", lambda *known: sys.exit(9))
        auth.auth_enable(run)
    assert etcd.on
    assert kept.stat().st_mode & 0o777 == 0o600
    assert kept.read_text().strip() == etcd.users[auth.RESCUE_USER]
    planned: list[str] = []
    with monkeypatch.context() as patch:
        patch.setattr(run, "dry_run", True)
        patch.setattr(run, "record_plan", lambda lines, _: planned.extend(lines))
        auth.auth_enable(run)
    assert planned == [
        "etcd01  etcdctl auth disable, because an earlier run was interrupted"
    ]
    assert etcd.on
    with pytest.raises(
        OpsError,
        match="an earlier, interrupted run had turned authentication on: ",
    ) as caught:
        auth.auth_enable(run)
    assert caught.value.hint == "authentication is off, as before"
    assert (etcd.on, set(etcd.users), kept.exists()) == (False, {ROOT}, False)


@pytest.mark.parametrize("killed", [False, True])
def test_auth_enable_rolls_back_without_the_root_password(
    killed: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    etcd = Etcd()
    if killed:
        etcd.users[auth.RESCUE_USER] = "lost"
    run = one(etcd, tmp_path)
    permit(monkeypatch, etcd)
    with pytest.raises(OpsError) as caught:
        auth.auth_enable(run)
    assert caught.value.hint == "authentication is off, as before"
    assert (etcd.on, etcd.users) == (False, {ROOT: "nobody knows"})


def test_auth_enable_first_warns_about_password_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    patroni = Application(name="db", prefix="/service/", program="patroni")
    shop = Application(name="shop", prefix="/shop/")
    etcd, said = Etcd(), []
    run = one(etcd, tmp_path)
    run.ui.warn = said.append
    run.dry_run = True
    run.record_plan = lambda lines, document: said.extend(lines)
    permit(monkeypatch, etcd, patroni, shop)
    monkeypatch.setattr(
        auth.lockout_checks, "program_lockouts", lambda *known, own_users: []
    )
    auth.auth_enable(run)
    warning, *lines = said
    assert (
        warning == "db must log in with a password once authentication is on; it is in"
        f" {tmp_path}/pki/clients/db/password"
    )
    assert all(line.startswith(("etcd01  etcdctl ", "here  ")) for line in lines)


# Snapshots


@pytest.mark.parametrize(
    ("tls", "user", "refused"),
    [(True, "", False), (False, "root", False), (False, "", True)],
)
def test_snapshot_with_auth_requires_tls_or_a_user(
    tls: bool, user: str, refused: bool
) -> None:
    snapshot = info("large")
    assert snapshot.auth_enabled
    config = cluster_state.config(tls=tls).model_copy(
        update={"auth": cluster_state.config().auth.model_copy(update={"user": user})}
    )
    messages = [
        reason.message
        for reason in restore_preflight.incompatible_snapshot(
            config, snapshot, snapshots.manifest(cluster="etcd-cluster"), ""
        )
    ]
    expected = "authentication is enabled in the snapshot"
    assert any(expected in message for message in messages) is refused


def test_temporary_etcd_gets_fresh_certificates(tmp_path: Path) -> None:
    """temporary-etcd.sh receives the certificates as two lines of standard input."""
    body = (
        f'programs=x seconds=1\n{functions_of(host_scripts.SAVE_STOPPED_MEMBER)}\necho "$ca" | base64'
        ' -d; echo "$pair" | base64 -d\n'
    )
    done = subprocess.run(
        ["/bin/sh", "-c", body],
        input=temporary_certificates.certificates(),
        capture_output=True,
        env={"PATH": os.defpath},
    )
    pem = done.stdout.decode()
    assert (pem.count("BEGIN CERTIFICATE"), pem.count("PRIVATE KEY-----\n")) == (2, 2)
    assert (
        temporary_certificates.certificates() != temporary_certificates.certificates()
    )
