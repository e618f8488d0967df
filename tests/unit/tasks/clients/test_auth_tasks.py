"""What auth-enable and auth-disable change, on a fake cluster."""

import errno
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from etcdops.errors import OpsError, Refused, Unhealthy, Unreachable, refusal_kinds
from etcdops.formats.etcd.credentials import ROOT, Credentials, Denied
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.pki.auth_record import AuthRecord
from etcdops.pki.layout import PkiDir
from etcdops.remote.cluster.auth_state import AuthState
from etcdops.remote.runs.client_impact import ClientImpact, NewLogin
from etcdops.tasks.clients import auth
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.auth import RESCUE_USER
from etcdops.tasks.clients.lockout_checks import ClusterUsage
from etcdops.tasks.clients.users_and_roles import Access
from tests.support.builders.cluster_state import NAMES, config, serving, three, view
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.support.fakes.task_steps import given_run

OPS = Credentials("ops", "given")


class Hosts(FakeFleet):
    def __getitem__(self, name: str) -> SimpleNamespace:
        return self.host(name)

    def _result(self, work, name: str) -> object:
        """Raise a denial rather than return it, as the real fleet does."""
        return work(self.host(name))


class Cluster:
    """A healthy cluster with authentication off, and a run on it.

    Attributes:
        users: The password of each user.
        log: The host and the arguments of each etcdctl command.
        login_error: Raised for the run's own login while authentication is on.
        down: The hosts on which authentication cannot be turned off again.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, directory: Path) -> None:
        self.on = False
        self.users = {ROOT: "unknown"}
        self.log: list[str] = []
        self.login_error: BaseException | None = None
        self.down: tuple[str, ...] = ()
        self.facts = three(serving)
        self.usage = ClusterUsage()
        self.lockouts: list[Refused] = []
        self.rescue_file = directory / RESCUE_USER
        self.run = run = build_run(
            keystore=PkiDir(directory),
            fleet=Hosts(self._host),
            ui=Mock(),
            announce=Mock(),
            confirm=Mock(),
            reconnect=Mock(),
            record_plan=Mock(),
        )
        self.prompt, self.confirm_password = Mock(), Mock()
        monkeypatch.setattr(auth, "etcdctl", self._etcdctl)
        monkeypatch.setattr(auth, "read_facts", self._read_facts)
        monkeypatch.setattr(auth, "password_prompt", lambda: self.prompt)
        monkeypatch.setattr(auth.credentials, "confirm_password", self.confirm_password)
        for module, name, fake in (
            (auth.auth_state, "read_states", self._states),
            (auth.users_and_roles, "read", self._access),
            (auth.lockout_checks, "read_usage", self._usage),
            (auth.lockout_checks, "task_lockouts", self._lockouts),
        ):
            monkeypatch.setattr(module, name, given_run(run, fake))

    def _read_facts(self, host: SimpleNamespace, directory: str):
        assert directory == self.run.config.backup.schedule.dir
        return self.facts[host.name]

    def _states(self) -> dict[str, AuthState]:
        return {"etcd01": AuthState(self.on, True, ROOT)}

    def _access(self, names: tuple[()] | None) -> tuple[str, Access]:
        if names is None:
            assert self.usage.keys and not self.on, "nothing depends on the roles"
            return "etcd01", Access(users=dict.fromkeys(self.users, (ROOT,)))
        return "etcd01", Access(other_users=frozenset(self.users))

    def _usage(self, facts) -> ClusterUsage:
        assert facts == self.facts
        return self.usage

    def _lockouts(self, facts, states) -> list[Refused]:
        assert (facts, states) == (self.facts, self._states())
        return self.lockouts

    def _etcdctl(self, host: SimpleNamespace, *argv: str, stdin: bytes = b"") -> str:
        if self.on and self.login_error:
            raise self.login_error
        if argv[:2] == ("auth", "status"):
            return '{"authRevision": 9}'
        self.log.append(" ".join((host.name, *argv)))
        match argv:
            case "user", "add" | "passwd", name, "--interactive=false":
                self.users[name] = stdin.decode().removesuffix("\n")
                return ""
            case "user", "delete", name:
                del self.users[name]
            case "auth", verb:
                self.on = verb == "enable"
        assert stdin == b""
        return ""

    def _host(self, name: str) -> SimpleNamespace:
        def disable(script: str, *, user: Credentials) -> None:
            assert script == auth.DISABLE_AUTH_SCRIPT
            if name in self.down:
                raise Unreachable("no route")
            if user != Credentials(RESCUE_USER, self.users[RESCUE_USER]):
                raise Denied("rejected")
            self.on = False
            del self.users[RESCUE_USER]

        return SimpleNamespace(name=name, run_with_credentials=disable)


@pytest.fixture
def etcd(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cluster:
    return Cluster(monkeypatch, tmp_path)


@pytest.mark.parametrize("user", [Credentials(), OPS], ids=["certificate", "password"])
def test_rescue_user_is_deleted_after_every_member_is_tested(
    etcd: Cluster, user: Credentials
) -> None:
    run = etcd.run
    run.credentials = user
    etcd.usage = ClusterUsage(clients=["192.0.2.99"])
    auth.auth_enable(run)
    assert etcd.log[-5:] == [
        "etcd01 auth enable",
        *(f"{name} user get root" for name in NAMES),
        f"etcd01 user delete {RESCUE_USER}",
    ]
    assert etcd.users == {ROOT: "unknown"} | ({"ops": "given"} if user.user else {})
    assert not etcd.rescue_file.exists()
    run.announce.assert_called_once_with(NewLogin())
    etcd.confirm_password.assert_called_once_with(user, etcd.prompt)
    (question,) = run.confirm.call_args.args
    assert "etcd-cluster" in question
    assert "192.0.2.99" in question
    assert ("ops with" if user.user else "root with") in question
    run.ui.result.assert_called_once()


@pytest.mark.parametrize(
    ("task", "is_on"), [(auth.auth_enable, False), (auth.auth_disable, True)]
)
@pytest.mark.parametrize("obstacle", ["dry run", "not-confirmed", "unhealthy"])
def test_authentication_changes_only_if_healthy_and_confirmed(
    etcd: Cluster, task, is_on: bool, obstacle: str
) -> None:
    etcd.on = is_on
    etcd.run.dry_run = obstacle == "dry run"
    etcd.run.confirm.side_effect = Refused("declined", kind="not-confirmed")
    if obstacle == "unhealthy":
        etcd.facts["etcd03"] = serving("etcd03", view=View())
    with nullcontext() if etcd.run.dry_run else pytest.raises(Refused) as caught:
        task(etcd.run)
    assert etcd.run.dry_run or caught.value.kind == obstacle
    assert etcd.log == []
    assert not etcd.rescue_file.exists()
    etcd.run.ui.result.assert_not_called()


def test_full_database_does_not_prevent_turning_authentication_off(etcd) -> None:
    etcd.on = True
    full = view("etcd01", healthy=False, error="Active Alarm(s): NOSPACE")
    etcd.facts["etcd01"] = serving("etcd01", view=full)
    auth.auth_disable(etcd.run)
    assert etcd.log == ["etcd01 auth disable"]
    etcd.run.announce.assert_called_once_with(ClientImpact.INTERRUPTION)


@pytest.mark.parametrize(("tls", "who"), [(True, "certificate"), (False, "reach")])
def test_confirmation_states_who_gains_access(etcd, tls: bool, who: str) -> None:
    etcd.on = True
    etcd.run.config = config(tls=tls)
    auth.auth_disable(etcd.run)
    assert who in etcd.run.confirm.call_args.args[0]


def test_auth_disable_does_nothing_if_authentication_is_off(etcd: Cluster) -> None:
    auth.auth_disable(etcd.run)
    assert etcd.log == []


def test_each_switch_is_recorded_for_restores(etcd: Cluster) -> None:
    etcd.users["school"] = "by hand"
    auth.auth_enable(etcd.run)
    assert AuthRecord.read(etcd.run.keystore) == AuthRecord(
        enabled=True, users=("school",)
    )
    auth.auth_disable(etcd.run)
    assert AuthRecord.read(etcd.run.keystore) == AuthRecord(disabled_at=9)


@pytest.mark.parametrize("is_on", [True, False])
def test_switch_made_with_etcdctl_is_recorded(etcd: Cluster, is_on: bool) -> None:
    AuthRecord(enabled=not is_on).write(etcd.run.keystore.directory)
    etcd.on = is_on
    (auth.auth_enable if is_on else auth.auth_disable)(etcd.run)
    assert AuthRecord.read(etcd.run.keystore).enabled == is_on


def test_authentication_that_stays_on_is_an_error(etcd: Cluster, monkeypatch) -> None:
    etcd.on = True
    monkeypatch.setattr(auth, "etcdctl", Mock())
    with pytest.raises(Unhealthy):
        auth.auth_disable(etcd.run)


def test_all_lockouts_are_refused_together(etcd: Cluster) -> None:
    """The users of etcdops have the root role, but Kubernetes cannot use them."""
    etcd.run.credentials = OPS
    etcd.users |= {"ops": "given", RESCUE_USER: "left"}
    etcd.usage = ClusterUsage(keys=["/registry/a"])
    etcd.lockouts = [Refused("outdated", kind="schedule-outdated")]
    with pytest.raises(Refused) as caught:
        auth.auth_enable(etcd.run)
    assert [*refusal_kinds(caught.value)] == ["schedule-outdated", "keys-without-role"]
    assert etcd.log == []


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("has_file", [False, True])
@pytest.mark.parametrize("has_user", [False, True])
def test_leftover_rescue_login_is_deleted_if_access_works(
    etcd: Cluster, dry_run: bool, has_file: bool, has_user: bool
) -> None:
    etcd.on = True
    etcd.run.dry_run = dry_run
    if has_user:
        etcd.users[RESCUE_USER] = "left"
    if has_file:
        etcd.rescue_file.touch()
    auth.auth_enable(etcd.run)
    assert etcd.on
    assert (RESCUE_USER in etcd.users) is (has_user and dry_run)
    assert etcd.rescue_file.exists() is (has_file and dry_run)
    assert AuthRecord.read(etcd.run.keystore).enabled is not dry_run
    assert etcd.run.ui.result.called is not dry_run


@pytest.mark.parametrize("dry_run", [False, True])
def test_leftover_rescue_file_is_deleted_without_a_plan(etcd: Cluster, dry_run) -> None:
    AuthRecord(enabled=True).write(etcd.run.keystore.directory)
    etcd.on, etcd.run.dry_run = True, dry_run
    etcd.rescue_file.touch()
    auth.auth_enable(etcd.run)
    assert etcd.rescue_file.exists() is dry_run
    assert "nothing to do: authentication is on" in etcd.run.ui.result.call_args.args[0]


@pytest.mark.parametrize(
    ("was_on", "dry_run"), [(True, True), (False, False)], ids=["dry run", "never on"]
)
def test_auth_disable_keeps_the_record(etcd: Cluster, was_on, dry_run) -> None:
    record = AuthRecord(enabled=was_on, disabled_at=4)
    record.write(etcd.run.keystore.directory)
    etcd.run.dry_run = dry_run
    auth.auth_disable(etcd.run)
    assert AuthRecord.read(etcd.run.keystore) == record


@pytest.mark.parametrize("status", ["{}", "NAME:", OpsError("no answer")])
def test_unknown_auth_revision_is_recorded_as_0(etcd, monkeypatch, status) -> None:
    monkeypatch.setattr(auth, "etcdctl", Mock(side_effect=[status]))
    auth.record_disabled(etcd.run)
    assert AuthRecord.read(etcd.run.keystore) == AuthRecord()


def test_read_only_pki_does_not_fail_auth_disable(etcd: Cluster, monkeypatch) -> None:
    def fail(path: Path, missing_ok: bool = False) -> None:
        raise OSError(errno.EROFS, "Read-only file system")

    etcd.on = True
    with monkeypatch.context() as read_only:
        read_only.setattr(Path, "unlink", fail)
        auth.auth_disable(etcd.run)
    assert not etcd.on
    warning = etcd.run.ui.warn.call_args.args[0]
    assert "authentication is off: " in warning and "Read-only file system" in warning


def test_read_only_pki_does_not_fail_auth_enable(etcd: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(AuthRecord, "write", Mock(side_effect=OpsError("read-only")))
    auth.auth_enable(etcd.run)
    assert etcd.on
    assert "authentication is on: read-only" in etcd.run.ui.warn.call_args.args[0]


def test_program_whose_user_has_a_role_is_not_locked_out(etcd: Cluster) -> None:
    etcd.users["apiserver"] = "by hand"
    etcd.usage = ClusterUsage(keys=["/registry/a"])
    auth.auth_enable(etcd.run)
    assert etcd.on


@pytest.mark.parametrize(
    ("options", "is_named"),
    [({}, True), ({"password": True}, False), ({"program": "coredns"}, False)],
)
def test_application_that_may_need_a_password_is_named(etcd, options, is_named):
    etcd.usage = ClusterUsage(
        applications=[Application(name="shop", prefix="/shop/", **options)]
    )
    etcd.run.dry_run = True
    with patch.object(auth.lockout_checks, "program_lockouts", return_value=[]):
        auth.auth_enable(etcd.run)
    assert ("if shop uses" in str(etcd.run.ui.line.call_args_list)) is is_named


def test_rescue_user_is_kept_while_access_is_denied(etcd: Cluster) -> None:
    etcd.on = True
    etcd.users[RESCUE_USER] = "left"
    etcd.login_error = Denied("rejected")
    with pytest.raises(Denied):
        auth.auth_enable(etcd.run)
    assert RESCUE_USER in etcd.users


@pytest.mark.parametrize("user", [Credentials(), OPS], ids=["certificate", "password"])
@pytest.mark.parametrize("down", [(), NAMES[:2], NAMES])
def test_failed_login_turns_authentication_off_through_any_member(
    etcd: Cluster, user: Credentials, down: tuple[str, ...]
) -> None:
    etcd.run.credentials = user
    etcd.login_error = Denied("rejected")
    etcd.down = down
    with pytest.raises(OpsError) as caught:
        auth.auth_enable(etcd.run)
    assert etcd.on is (down == NAMES)
    assert etcd.rescue_file.exists() is (etcd.on and not user.user)
    assert ("may still be on" in caught.value.hint) is etcd.on
    assert ("ops has" in caught.value.hint) is (user == OPS and not etcd.on)


def test_ctrl_c_turns_authentication_off(etcd: Cluster) -> None:
    etcd.login_error = KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        auth.auth_enable(etcd.run)
    assert (etcd.on, etcd.users) == (False, {ROOT: "unknown"})
    etcd.run.reconnect.assert_called_once()


def test_interrupted_lockout_is_undone_with_the_saved_password(etcd: Cluster) -> None:
    etcd.on = True
    etcd.users[RESCUE_USER] = "saved"
    etcd.rescue_file.write_text("saved\n")
    etcd.login_error = Denied("bad certificate")
    with pytest.raises(OpsError, match="bad certificate"):
        auth.auth_enable(etcd.run)
    assert not etcd.on
    assert len(etcd.run.record_plan.call_args.args[0]) == 1


def test_new_root_user_gets_a_long_random_password(etcd: Cluster) -> None:
    etcd.users.clear()
    auth.auth_enable(etcd.run)
    assert len(etcd.users[ROOT]) == 32


def test_password_is_set_byte_for_byte() -> None:
    user = Credentials("ops", "\xe9\udcff")
    commands = auth.user_commands(user, Credentials(RESCUE_USER, "spare"), [ROOT])
    assert commands["user", "add", "ops", "--interactive=false"] == b"\xc3\xa9\xff\n"
