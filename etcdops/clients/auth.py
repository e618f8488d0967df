"""auth-enable and auth-disable: turn etcd's authentication on without locking anybody
out, and off again.

While authentication is off, etcd does not check passwords. So auth-enable tests the
tasks' access on every member right after it is on, and turns it off again if the test
fails.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Collection, Mapping
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.clients import application, auth_refusals, users_and_roles
from etcdops.cluster import auth_state
from etcdops.errors import OpsError, Refused, Unhealthy
from etcdops.etcd import credentials
from etcdops.etcd.cluster_health import check_health
from etcdops.etcd.credentials import ROOT, Credentials
from etcdops.etcd.etcdctl_output import View
from etcdops.hosts import refusals
from etcdops.hosts.facts import Facts, gather, views_of
from etcdops.hosts.run_etcdctl import etcdctl
from etcdops.runs.run import Run, password_prompt

# temporary, with the role root: it can turn authentication off again
RESCUE_USER = "etcdops-rescue"
TURN_OFF = f"""
client --command-timeout=10s auth disable || exit
client --command-timeout=10s user delete {RESCUE_USER} || :
"""


def _rescue_file(run: Run) -> Path:
    """Keeps the password of ``RESCUE_USER`` until the tasks' access is tested.

    Without it, a run that is killed in between could leave a cluster that lets nobody
    in. It is not needed if the tasks have a user of their own: the operator knows its
    password.
    """
    return run.keystore.folder / RESCUE_USER


def auth_enable(run: Run) -> None:
    """Turn authentication on, or leave it off if the tasks would have no access."""
    user = run.credentials
    if not run.dry_run:
        _undo_killed_run(run)
    facts = _look(run)
    states = auth_state.read_states(run)
    name = run.names[0]
    host = run.fleet[name]
    login = (
        f"{user.user} with its password" if user.user else f"{ROOT} with a certificate"
    )
    shown = f"etcdops logs in as {login}"
    _, present = users_and_roles.read(run)
    if any(state.on for state in states.values()):
        _test_access(run)
        if not run.dry_run:  # a killed run may have left the temporary user
            if RESCUE_USER in present.users:
                etcdctl(host, "user", "delete", RESCUE_USER)
            _rescue_file(run).unlink(missing_ok=True)
        run.ui.result(f"nothing to do: authentication is on, and {shown}")
        return
    used = auth_refusals.look(run, facts)
    own_users = [user.user, RESCUE_USER]
    reasons = auth_refusals.programs_cut_off(used, present, own_users=own_users)
    refusals.refuse([*auth_refusals.tasks_cut_off(run, facts, states), *reasons])
    for client in used.applications:
        if client.kind.uses_gateway:
            folder = application.shown_folder(run.config, client.name)
            run.ui.warn(
                f"{client.name} must log in with a password from then on; it is in"
                f" {folder}/{application.PASSWORD}"
            )
    rescue = Credentials(RESCUE_USER, secrets.token_urlsafe(24))
    commands = plan(user, rescue, present.users)
    if run.plan_only(
        f"{name}  {users_and_roles.describe(command)}" for command in commands
    ):
        return
    credentials.confirm_password(user, password_prompt())
    question = (
        f"From then on, cluster {run.config.cluster.name} refuses clients that do not"
        f" log in as a user of etcd; {shown}"
    )
    if used.clients:
        question += f"; connected now: {', '.join(used.clients)}"
    run.confirm(question)
    run.ui.step("Turn authentication on")
    _turn_on(run, commands, rescue)
    run.ui.result(
        f"authentication is on, and tested on {', '.join(run.names)}; {shown}"
    )


def _turn_on(
    run: Run, commands: Mapping[users_and_roles.Command, bytes], rescue: Credentials
) -> None:
    """Run the ``commands`` of ``plan``. If the tasks then have no access, turn
    authentication off again."""
    host = run.fleet[run.names[0]]
    *create_users, enable, delete_rescue_user = commands
    if not run.credentials.user:
        password = f"{rescue.password}\n".encode()
        atomic_file.write([NewFile(_rescue_file(run), password, 0o600)])
    for command in create_users:
        etcdctl(host, *command, stdin=commands[command])
    try:
        etcdctl(host, *enable)
        _test_access(run)
        etcdctl(host, *delete_rescue_user)
        _rescue_file(run).unlink(missing_ok=True)
    except BaseException as error:
        outcome = _turn_off_again(run, rescue)
        if isinstance(error, OpsError):
            why = "; ".join(map(str, error.reasons or [error]))
            raise OpsError(
                f"authentication was not turned on: {why}", hint=outcome
            ) from None
        run.ui.line(outcome)
        raise


def _undo_killed_run(run: Run) -> None:
    """If a run was killed before it tested the tasks' access, and they have none, turn
    authentication off."""
    kept = _rescue_file(run)
    if not kept.exists() or not auth_state.is_on(run):
        return
    try:
        _test_access(run)
    except credentials.Denied as error:
        run.ui.step(
            "An earlier run was cut short, and etcd refuses the login: turn"
            " authentication off again"
        )
        rescue = Credentials(RESCUE_USER, kept.read_text().strip())
        raise OpsError(
            f"an earlier run that was cut short had turned authentication on: {error}",
            hint=_turn_off_again(run, rescue),
        ) from None


def auth_disable(run: Run) -> None:
    """Turn authentication off. Users and roles stay."""
    _look(run)
    if not auth_state.is_on(run):
        run.ui.result("nothing to do: authentication is off")
        return
    if run.plan_only([f"{run.names[0]}  etcdctl auth disable"]):
        return
    who = (
        "with a certificate of its CA"
        if run.config.cluster.tls
        else "that can reach it"
    )
    run.confirm(
        f"Every client {who} can read and write all of cluster"
        f" {run.config.cluster.name} from then on"
    )
    etcdctl(run.fleet[run.names[0]], "auth", "disable")
    if auth_state.is_on(run):
        raise Unhealthy(
            "authentication was turned off, but is still on for some members",
            hint="inv status",
        )
    run.ui.result("authentication is off; users and roles stay")


def plan(
    user: Credentials, rescue: Credentials, users: Collection[str]
) -> dict[users_and_roles.Command, bytes]:
    """The commands with the passwords that they read, in order.

    The last but one turns authentication on, the last deletes the user ``rescue``.

    ``users`` exist already. The tasks' user gets the password that the operator has
    given, so that it is certain. etcd needs a user root. If there is none yet, it gets
    a password that nobody knows.
    """
    passwords = {} if ROOT in users else {ROOT: rescue.password}
    if user.user:
        passwords[user.user] = user.password
    passwords[rescue.user] = rescue.password
    commands: dict[users_and_roles.Command, bytes] = {}
    for name, password in passwords.items():
        verb = "passwd" if name in users else "add"
        words = ("user", verb, name, "--interactive=false")
        commands[words] = f"{password}\n".encode("utf-8", "surrogateescape")
    for name in (ROOT, *passwords):
        commands["user", "grant-role", name, ROOT] = b""
    commands["auth", "enable"] = b""
    commands["user", "delete", rescue.user] = b""
    return commands


def _look(run: Run) -> Facts:
    """Look at every host; ``Refused`` unless the cluster is healthy."""
    folder = run.config.backup.schedule.dir
    facts = run.fleet.all(lambda host: gather(host, folder, also=("schedule-status",)))
    health = check_health(run.config.names, views_of(facts).map(View.without_nospace))
    if not health:
        raise Refused(f"the cluster is not healthy: {health}", hint="inv status")
    return facts


def _test_access(run: Run) -> None:
    """``Denied`` unless the tasks have the role root on every member."""
    run.fleet.all(lambda host: etcdctl(host, "user", "get", ROOT))


def _turn_off_again(run: Run, rescue: Credentials) -> str:
    """Turn authentication off as any user that has access, on any member; return what
    the state is then."""
    own = run.credentials.user
    with run.interrupts.defer("authentication was being turned off again"):
        run.reconnect()  # Ctrl-C has closed every connection
        for name in run.names:
            for user in (run.credentials, rescue):
                with contextlib.suppress(OpsError):
                    run.fleet[name].run_with_credentials(TURN_OFF, user=user)
                    _rescue_file(run).unlink(missing_ok=True)
                    password = f"; {own} has the password that you gave" if own else ""
                    return f"authentication is off, as before{password}"
    return (
        "authentication may still be on: run inv auth-enable again; or on a host:"
        f" etcdctl --user {ROOT} auth disable"
    )
