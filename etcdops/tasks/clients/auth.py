"""auth-enable and auth-disable: turn etcd's authentication on without locking anybody
out, and off again.

While authentication is off, etcd does not check passwords. So auth-enable tests the
tasks' access on every member right after it is on, and turns it off again if the test
fails.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Collection, Iterator
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError, Refused, Unhealthy
from etcdops.formats.etcd import credentials
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.credentials import ROOT, Credentials
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.pki import passwords
from etcdops.remote.cluster import auth_state
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import Facts, read_facts, views_of
from etcdops.remote.hosts.run_etcdctl import etcdctl
from etcdops.remote.runs.client_impact import NewLogin, OnClients
from etcdops.remote.runs.run import Run, password_prompt
from etcdops.remote.runs.steps import Step, carry_out, within
from etcdops.tasks.clients import application, lockout_checks, users_and_roles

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
    if denied := _locked_out_by_killed_run(run):
        step = Step.on(
            run.names[:1],
            "etcdctl auth disable, because an earlier run was interrupted",
            lambda: _undo_killed_run(run, denied),
        )
        carry_out(run, [step], effects=())
        return
    facts = _look(run)
    states = auth_state.read_states(run)
    login = (
        f"{user.user} with its password" if user.user else f"{ROOT} with a certificate"
    )
    shown = f"etcdops logs in as {login}"
    _, present = users_and_roles.read(run)
    if any(state.on for state in states.values()):
        _test_access(run)
        # a killed run may have left the temporary user
        delete = _etcdctl_step(run, "user", "delete", RESCUE_USER)
        if (
            RESCUE_USER in present.users
            and carry_out(run, [delete], effects=()) is None
        ):
            return
        if not run.dry_run:
            _rescue_file(run).unlink(missing_ok=True)
        run.ui.result(f"nothing to do: authentication is on, and {shown}")
        return
    used = lockout_checks.look(run, facts)
    own_users = [user.user, RESCUE_USER]
    reasons = lockout_checks.programs_cut_off(used, present, own_users=own_users)
    preflight.refuse([*lockout_checks.tasks_cut_off(run, facts, states), *reasons])
    for client in used.applications:
        if client.kind.uses_gateway:
            folder = application.shown_folder(run.config, client.name)
            run.ui.warn(
                f"{client.name} must log in with a password from then on; it is in"
                f" {folder}/{passwords.PASSWORD}"
            )
    question = (
        f"From then on, cluster {run.config.cluster.name} refuses clients that do not"
        f" log in as a user of etcd; {shown}"
    )
    if used.clients:
        question += f"; connected now: {', '.join(used.clients)}"

    def ask() -> None:
        credentials.confirm_password(user, password_prompt())
        run.confirm(question)

    steps = _steps(run, present.users)
    if carry_out(run, steps, ask, effects=[NewLogin()]) is not None:
        run.ui.result(
            f"authentication is on, and tested on {', '.join(run.names)}; {shown}"
        )


def _steps(run: Run, users: Collection[str]) -> list[Step]:
    """Make the users that the tasks need, turn authentication on, and test it.

    ``users`` exist already.
    """
    rescue = Credentials(RESCUE_USER, secrets.token_urlsafe(24))

    def begin() -> None:
        run.ui.step("Turn authentication on")
        if not run.credentials.user:
            password = f"{rescue.password}\n".encode()
            atomic_file.write([NewFile(_rescue_file(run), password, 0o600)])

    make_users = [
        _etcdctl_step(run, *command, stdin=password)
        for command, password in user_commands(run.credentials, rescue, users).items()
    ]
    turn_on = [
        _etcdctl_step(run, "auth", "enable"),
        Step([], lambda: _test_access(run)),
        _etcdctl_step(run, "user", "delete", RESCUE_USER),
        Step([], lambda: _rescue_file(run).unlink(missing_ok=True)),
    ]
    return [Step([], begin), *make_users, within(_off_on_error(run, rescue), turn_on)]


def _etcdctl_step(run: Run, *words: str, stdin: bytes = b"") -> Step:
    name = run.names[0]
    return Step.on(
        [name],
        users_and_roles.describe(words),
        lambda: etcdctl(run.fleet[name], *words, stdin=stdin),
    )


@contextlib.contextmanager
def _off_on_error(run: Run, rescue: Credentials) -> Iterator[None]:
    """If the block fails, turn authentication off again."""
    try:
        yield
    except BaseException as error:
        outcome = _turn_off_again(run, rescue)
        if isinstance(error, OpsError):
            raise OpsError(
                f"authentication was not turned on: {error.summary}", hint=outcome
            ) from None
        run.ui.line(outcome)
        raise


def _locked_out_by_killed_run(run: Run) -> credentials.Denied | None:
    """How etcd refuses the tasks, if a run was killed before it tested their access."""
    if _rescue_file(run).exists() and auth_state.is_on(run):
        try:
            _test_access(run)
        except credentials.Denied as error:
            return error
    return None


def _undo_killed_run(run: Run, denied: credentials.Denied) -> None:
    """Turn authentication off, and end with an error that says why."""
    run.ui.step(
        "An earlier run was interrupted, and etcd refuses the login: turn"
        " authentication off again"
    )
    rescue = Credentials(RESCUE_USER, _rescue_file(run).read_text().strip())
    raise OpsError(
        f"an earlier run that was interrupted had turned authentication on: {denied}",
        hint=_turn_off_again(run, rescue),
    )


def auth_disable(run: Run) -> None:
    """Turn authentication off. Users and roles stay."""
    _look(run)
    if not auth_state.is_on(run):
        run.ui.result("nothing to do: authentication is off")
        return
    who = (
        "with a certificate of its CA"
        if run.config.cluster.tls
        else "that can reach it"
    )
    question = (
        f"Every client {who} can read and write all of cluster"
        f" {run.config.cluster.name} from then on"
    )
    step = _etcdctl_step(run, "auth", "disable")
    if (
        carry_out(
            run, [step], lambda: run.confirm(question), effects=[OnClients.INTERRUPTION]
        )
        is None
    ):
        return
    if auth_state.is_on(run):
        raise Unhealthy(
            "authentication was turned off, but is still on for some members",
            hint="`inv status`",
        )
    run.ui.result("authentication is off; users and roles stay")


def user_commands(
    user: Credentials, rescue: Credentials, users: Collection[str]
) -> dict[users_and_roles.Command, bytes]:
    """The commands that make the users, each with the password that it reads.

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
    return commands


def _look(run: Run) -> Facts:
    """Look at every host; ``Refused`` unless the cluster is healthy."""
    folder = run.config.backup.schedule.dir
    facts = run.fleet.all(lambda host: read_facts(host, folder))
    health = check_health(run.config.names, views_of(facts).map(View.without_nospace))
    if not health:
        raise Refused(
            f"the cluster is not healthy: {health}",
            hint="`inv status`",
            kind="unhealthy",
        )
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
        "authentication may still be on; repeat: `inv auth-enable`; or on a host:"
        f" `etcdctl --user {ROOT} auth disable`"
    )
