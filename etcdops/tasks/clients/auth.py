"""The ``auth-enable`` and ``auth-disable`` tasks.

The main risk of enabling authentication is locking out a client or etcdops itself. etcd
does not check passwords while authentication is off, so a login cannot be tested in
advance. Instead, ``auth-enable`` tests its own access on every member immediately
afterward, and turns authentication off again if the test fails.
"""

import contextlib
import json
import secrets
from collections.abc import Collection, Iterator
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError, Unhealthy
from etcdops.formats.etcd import credentials
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.credentials import ROOT, Credentials
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.pki import auth_record, passwords
from etcdops.pki.auth_record import AuthRecord
from etcdops.remote.cluster import auth_state
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import Facts, read_facts, views_of
from etcdops.remote.hosts.run_etcdctl import etcdctl
from etcdops.remote.runs.client_impact import ClientImpact, NewLogin
from etcdops.remote.runs.run import Run, password_prompt
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines, run_steps, within
from etcdops.tasks.clients import application, lockout_checks, users_and_roles
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tolerated import tolerate

# A temporary user with the root role, which can turn authentication off again.
RESCUE_USER = "etcdops-rescue"
DISABLE_AUTH_SCRIPT = f"""
client --command-timeout=10s auth disable || exit
client --command-timeout=10s user delete {RESCUE_USER} || :
"""


def _delete_rescue_file(run: Run) -> None:
    if local_files.exists(path := _rescue_file(run)):
        atomic_file.remove(path)


def _rescue_file(run: Run) -> Path:
    """Return the file that holds ``RESCUE_USER``'s password until access is tested.

    Without this file, a run that is killed before the test could leave everyone locked
    out. It is not written if ``auth.user`` is set, because the operator knows that
    user's password.
    """
    return run.keystore.directory / RESCUE_USER


def auth_enable(run: Run) -> None:
    """Turn authentication on, unless that would lock out etcdops or an application."""
    user = run.credentials
    if denied := _detect_interrupted_lockout(run):
        step = Step.on(
            run.names[:1],
            "etcdctl auth disable, because an earlier run was interrupted",
            lambda: _undo_interrupted_run(run, denied),
        )
        execute_plan(run, [step], effects=())
        return
    facts = inspect_healthy_cluster(run)
    states = auth_state.read_states(run)
    login = (
        f"{user.user} with its password" if user.user else f"{ROOT} with a certificate"
    )
    login_summary = f"etcdops logs in as {login}"
    if any(state.on for state in states.values()):
        _, access = users_and_roles.read(run, ())
        _test_access(run)
        steps = finish_enabling(run, access)
        state = f"authentication is on, and {login_summary}"
        if not plan_lines(steps):
            run_steps([] if run.dry_run else steps)
            run.ui.result(f"nothing to do: {state}")
        elif execute_plan(run, steps, effects=()) is not None:
            run.ui.result(state)
        return
    usage = lockout_checks.read_usage(run, facts)
    # Roles matter only if there are keys that a program must still be able to read.
    _, access = users_and_roles.read(run, None if usage.keys else ())
    own_users = [user.user, RESCUE_USER]
    reasons = lockout_checks.program_lockouts(usage, access, own_users=own_users)
    preflight.refuse([*lockout_checks.task_lockouts(run, facts, states), *reasons])
    for client in usage.applications:
        if client.kind.uses_gateway:
            directory = application.display_dir(run.config, client.name)
            run.ui.warn(
                f"{client.name} must log in with a password once authentication is on;"
                f" it is in {directory}/{passwords.PASSWORD}"
            )
    if unknown := [
        client.name
        for client in usage.applications
        if client.kind.may_use_gateway and not client.password
    ]:
        run.ui.line(
            f"if {' or '.join(unknown)} uses etcd's HTTP API instead of gRPC, it needs"
            " a password from then on: `inv client.add NAME --password`"
        )
    question = (
        f"Cluster {run.config.cluster.name} will reject clients that do not log in as"
        f" an etcd user; {login_summary}"
    )
    if usage.clients:
        question += f"; currently connected: {', '.join(usage.clients)}"

    def ask() -> None:
        credentials.confirm_password(user, password_prompt())
        run.confirm(question)

    steps = enable_steps(run, access)
    if execute_plan(run, steps, ask, effects=[NewLogin()]) is not None:
        run.ui.result(
            f"authentication is on and was tested on {', '.join(run.names)};"
            f" {login_summary}"
        )


def finish_enabling(run: Run, access: Access) -> list[Step]:
    """Return the steps that an interrupted run may have left after enabling it."""
    steps = [Step([], lambda: _delete_rescue_file(run))]
    if AuthRecord.read(run.keystore) != _enabled_record(run, access):
        steps.append(Step([_record_line(run)], lambda: record_enabled(run, access)))
    if RESCUE_USER in access.all_users:
        steps.insert(0, etcdctl_step(run, "user", "delete", RESCUE_USER))
    return steps


def manual_users(run: Run, access: Access) -> list[str]:
    """Return the users that etcdops did not create."""
    users = users_and_roles.unknown_users(run, access)
    return [user for user in users if user != RESCUE_USER]


def _record_line(run: Run) -> str:
    return f"here  write {run.config.pki.dir}/{auth_record.FILE}"


def _enabled_record(run: Run, access: Access) -> AuthRecord:
    return AuthRecord(enabled=True, users=tuple(manual_users(run, access)))


def record_enabled(run: Run, access: Access) -> None:
    _write_record(run, _enabled_record(run, access))


def record_disabled(run: Run) -> None:
    """Record that authentication is off, and which snapshots predate that."""
    revision = 0
    # etcdctl 3.4 has no such command, and prints its usage instead.
    with tolerate(OpsError, json.JSONDecodeError):
        status = etcdctl(run.fleet[run.names[0]], "auth", "status", "--write-out=json")
        revision = json.loads(status).get("authRevision", 0)
    _write_record(run, AuthRecord(disabled_at=revision))


def _write_record(run: Run, record: AuthRecord) -> None:
    """Write the record or warn, since pki.dir may be read-only and etcd has changed."""
    try:
        record.write(run.keystore.directory)
    except OpsError as error:
        state = "on" if record.enabled else "off"
        run.ui.warn(f"could not record that authentication is {state}: {error.message}")


def enable_steps(run: Run, access: Access) -> list[Step]:
    """Return the steps that create the users, enable authentication and test it."""
    users = access.all_users
    rescue = Credentials(RESCUE_USER, secrets.token_urlsafe(24))

    def prepare() -> None:
        run.ui.step("Turn authentication on")
        if not run.credentials.user:
            password = f"{rescue.password}\n".encode()
            atomic_file.write([NewFile(_rescue_file(run), password, 0o600)])

    create_users = [
        etcdctl_step(run, *command, stdin=password)
        for command, password in user_commands(run.credentials, rescue, users).items()
    ]
    enable = [
        etcdctl_step(run, "auth", "enable"),
        Step([], lambda: _test_access(run)),
        etcdctl_step(run, "user", "delete", RESCUE_USER),
        Step([], lambda: _delete_rescue_file(run)),
        Step([_record_line(run)], lambda: record_enabled(run, access)),
    ]
    return [
        Step([], prepare),
        *create_users,
        within(_disable_on_error(run, rescue), enable),
    ]


def etcdctl_step(run: Run, *argv: str, stdin: bytes = b"") -> Step:
    name = run.names[0]
    return Step.on(
        [name],
        users_and_roles.describe(argv),
        lambda: etcdctl(run.fleet[name], *argv, stdin=stdin),
    )


@contextlib.contextmanager
def _disable_on_error(run: Run, rescue: Credentials) -> Iterator[None]:
    """Turn authentication off again if the block raises an exception."""
    try:
        yield
    except BaseException as error:
        outcome = _roll_back_auth(run, rescue)
        if isinstance(error, OpsError):
            raise OpsError(
                f"could not turn authentication on: {error.summary}", hint=outcome
            ) from None
        run.ui.line(outcome)
        raise


def _detect_interrupted_lockout(run: Run) -> credentials.Denied | None:
    """Return the login error if an interrupted run has left etcdops locked out."""
    if local_files.exists(_rescue_file(run)) and auth_state.is_on(run):
        try:
            _test_access(run)
        except credentials.Denied as error:
            return error
    return None


def _undo_interrupted_run(run: Run, denied: credentials.Denied) -> None:
    """Turn authentication off, then raise an error that explains why."""
    run.ui.step(
        "Turn authentication off again: an earlier run was interrupted, and etcd"
        " rejects the login"
    )
    rescue = Credentials(RESCUE_USER, _rescue_file(run).read_text().strip())
    raise OpsError(
        f"an earlier, interrupted run had turned authentication on: {denied}",
        hint=_roll_back_auth(run, rescue),
    )


def auth_disable(run: Run) -> None:
    """Turn authentication off, keeping the users and roles."""
    inspect_healthy_cluster(run)
    if not auth_state.is_on(run):
        # It may have been turned off with etcdctl, or by an interrupted run.
        if not run.dry_run and AuthRecord.read(run.keystore).enabled:
            record_disabled(run)
        run.ui.result("nothing to do: authentication is off")
        return
    who = (
        "with a certificate from its CA"
        if run.config.cluster.tls
        else "that can reach it"
    )
    question = (
        f"Every client {who} will be able to read and write all keys in cluster"
        f" {run.config.cluster.name}"
    )

    def check_and_record() -> None:
        if auth_state.is_on(run):
            raise Unhealthy(
                "authentication was turned off, but is still on for some members",
                hint="`inv status`",
            )
        record_disabled(run)

    steps = [
        etcdctl_step(run, "auth", "disable"),
        Step([_record_line(run)], check_and_record),
    ]
    effects = [ClientImpact.INTERRUPTION]
    if execute_plan(run, steps, lambda: run.confirm(question), effects=effects) is None:
        return
    run.ui.result("authentication is off; users and roles are kept")


def user_commands(
    user: Credentials, rescue: Credentials | None, users: Collection[str]
) -> dict[users_and_roles.Command, bytes]:
    """Return the commands that set up the users, each mapped to its standard input.

    ``users`` are the users that already exist. The password of ``user``, which etcdops
    logs in as, is always set, so that it is sure to match the one that the operator
    entered. etcd also requires a root user; if there is none and ``user`` is not root,
    it is created with the random rescue password.
    """
    passwords = {ROOT: rescue.password} if rescue and ROOT not in users else {}
    if user.user:
        passwords[user.user] = user.password
    if rescue:
        passwords[rescue.user] = rescue.password
    commands: dict[users_and_roles.Command, bytes] = {}
    for name, password in passwords.items():
        verb = "passwd" if name in users else "add"
        argv = ("user", verb, name, "--interactive=false")
        commands[argv] = f"{password}\n".encode("utf-8", "surrogateescape")
    for name in (ROOT, *passwords):
        commands["user", "grant-role", name, ROOT] = b""
    return commands


def inspect_healthy_cluster(run: Run) -> Facts:
    """Return the facts of every host; raise ``Refused`` if the cluster is unhealthy."""
    directory = run.config.backup.schedule.dir
    facts = run.fleet.all(lambda host: read_facts(host, directory))
    health = check_health(run.config.names, views_of(facts).map(View.without_nospace))
    if not health:
        raise health.refusal()
    return facts


def _test_access(run: Run) -> None:
    """Raise ``Denied`` unless etcdops has the root role on every member."""
    run.fleet.all(lambda host: etcdctl(host, "user", "get", ROOT))


def _roll_back_auth(run: Run, rescue: Credentials) -> str:
    """Try to turn authentication off, and return a hint that states the outcome.

    Each member is tried with both the normal and the rescue login until one succeeds.
    """
    task_user = run.credentials.user
    with run.interrupts.rolling_back("authentication was being turned off again"):
        run.reconnect()  # Ctrl-C may have closed every connection
        for name in run.names:
            for user in (run.credentials, rescue):
                # If this login or member fails, try the next one.
                with tolerate(OpsError):
                    run.fleet[name].run_with_credentials(DISABLE_AUTH_SCRIPT, user=user)
                    _delete_rescue_file(run)
                    password = (
                        f"; {task_user} has the password that you entered"
                        if task_user
                        else ""
                    )
                    return f"authentication is off, as before{password}"
    return (
        "authentication may still be on; repeat: `inv auth-enable`; or on a host:"
        f" `etcdctl --user {ROOT} auth disable`"
    )
