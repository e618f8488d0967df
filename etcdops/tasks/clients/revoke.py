"""The ``client.revoke`` task: permanently remove an application's access."""

import os
import shlex
from collections.abc import Iterator, Sequence
from functools import partial

from etcdops import local_files, paths
from etcdops.errors import HostError, HostsFailed, Refused, UsageError
from etcdops.formats.etcd.credentials import PROMETHEUS
from etcdops.pki import revocation
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import REVOKED
from etcdops.remote.cluster import (
    certificates,
    handshake,
    revoke_member,
    revoked_connections,
    tls_checks,
)
from etcdops.remote.cluster.revoked_connections import enforces_crl
from etcdops.remote.cluster.rolling_restart import require_third_member
from etcdops.remote.hosts import preflight, revision_times
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.hosts.resources import DaemonReload
from etcdops.remote.runs.client_impact import ClientImpact, Effect, Revoked
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines, run_steps
from etcdops.remote.ssh import Host
from etcdops.tasks.clients import application, users_and_roles
from etcdops.tasks.deploy import deploy, phases
from etcdops.tasks.deploy.plan import DeployPlan, plan_deploy
from etcdops.tolerated import tolerate


def revoke(run: Run, name: str) -> None:
    """Delete the application's user and role, and revoke its certificates.

    Members are restarted if they do not use a CRL yet, or may have a connection with
    one of those certificates. Every step is safe to repeat. The application's
    directory is set aside last, so that an interrupted run can be resumed.
    """
    certificates.require_tls(run)
    keystore = run.keystore
    _refuse_user_added_elsewhere(run, name)
    issued = run.sync.issued or {}
    issued_elsewhere = {serial for serial in issued if issued[serial] == name}
    serials = (_serials(keystore, name) | issued_elsewhere) - revocation.in_use(
        keystore.directory
    )
    for_members = keystore.peers_trust_client_ca
    plan = plan_deploy(run, phases.inspect_and_check(run))
    # An interrupted run may have updated the CRL without sending it to every host.
    resumes = bool(serials) and serials <= revocation.read(keystore.directory)
    restarts = dict(plan.restart)
    for host, facts in plan.facts.items():
        if serials and not enforces_crl(facts.conf, for_members=for_members):
            restarts[host] = "revocation list"
    preflight.refuse(_refusals(run, plan, deploys=bool(restarts) and not resumes))
    revoke_member.refuse_stale_crl(run, plan.facts)
    preflight.refuse(tls_checks.hosts_without_forwarding(run))
    preflight.refuse(
        preflight.restart_safety.unsafe_restart(plan.facts, restarts, restarts)
    )
    require_third_member(run, views_of(plan.facts), [*restarts])
    member, access = users_and_roles.read(run, [name])
    commands: list[users_and_roles.Command] = []
    if name in access.users:
        commands.append(("user", "delete", name))
    if name in access.roles:
        commands.append(("role", "delete", name))
    send = revoke_member.send_step(run, plan.facts, is_known=resumes or not serials)
    if restarts:
        lines = [f"{host}  {paths.REVOKED}" for host in run.names]
        for host, why in restarts.items():
            lines.append(f"{host}  systemctl restart etcd  ({why})")
        send = Step(lines, lambda: deploy.deploy(run))
    closing = revoked_connections.plan(
        run,
        plan.facts,
        revokes=bool(serials) and not resumes,
        restarting=restarts,
        for_members=for_members,
    )
    # A stopped member reads the CRL when it starts.
    serving = [host for host in run.names if restarts or host not in plan.start]
    steps = [
        users_and_roles.step(run, member, commands),
        Step(
            [f"here  write {run.config.pki.dir}/{REVOKED}"],
            lambda: revocation.add(
                keystore.directory, serials, run.now(), for_members=for_members
            ),
        ),
        _enforcement_step(run, name, [send, closing.step], serving),
    ]
    question = f"{name} will lose access to cluster {run.config.cluster.name}"
    if restarts:
        question += f"; this restarts {', '.join(restarts)}, one at a time"
    ask = partial(run.confirm, question + closing.notice)
    effects: list[Effect] = [ClientImpact.RESTARTS] if restarts else [*closing.effects]
    if client := application.read(keystore, name):
        effects.append(Revoked(name, client.prefix))
    if execute_plan(run, steps, ask, effects=effects) is None:
        return
    if run.sync.issued is None:
        run.ui.result(
            "if its certificate was renewed from another copy of"
            f" {run.config.pki.dir}, the new one is not revoked: run the same command"
            f" there too; if that copy is lost, {revoke_member.ROTATE_CA_HINT}"
        )


def _refuse_user_added_elsewhere(run: Run, name: str) -> None:
    """Raise ``UsageError`` if etcd has this user but pki.dir has no files for it.

    Revoking its certificate requires the copy of pki.dir that issued it.
    """
    if os.path.lexists(application.client_dir(run.keystore, name)):
        return
    # If the cluster is unreachable, the caller reports the name as unknown instead.
    with tolerate(HostError, HostsFailed):
        _, access = users_and_roles.read(run, ())
        if name in users_and_roles.unknown_users(run, access):
            raise UsageError(
                f"etcd has a user {name}, but {run.config.pki.dir} does not have its"
                " certificate",
                hint=(
                    f"{users_and_roles.ADDED_ELSEWHERE_HINT}; to delete only the user:"
                    f" `inv etcdctl user delete {shlex.quote(name)}`"
                ),
            )


def _serials(keystore: Keystore, name: str) -> frozenset[int]:
    """Return the serial numbers of all of the application's certificates.

    Raise ``UsageError`` if there is no such application.
    """
    directory = application.client_dir(keystore, name)
    # Prometheus has a certificate but no application record.
    if name != PROMETHEUS or not revocation.serials_in(directory):
        hint = (
            "to lock out a person who had a copy of pki/, after which"
            f" {CLIENTS_NEED_NEW_CA}: `inv rotate-ca`"
        )
        application.find(keystore, name, hint)
    return revocation.serials_in(directory)


def _is_as_configured(run: Run, plan: DeployPlan) -> bool:
    """Return whether the hosts match config.yaml, so that only the CRL would change.

    Changes that come with a newer etcdops are tolerated, because they restart no
    member: the recorder of revision times, and the scripts that the timers run.
    """
    tolerated = (*revision_times.resources(run.config), DaemonReload())
    return not (plan.restart or plan.certificates) and all(
        change.resource in tolerated or change.resource.path.startswith(paths.LIBRARY)
        for changes in plan.changes.values()
        for change in changes
    )


def _refusals(run: Run, plan: DeployPlan, *, deploys: bool) -> Iterator[Refused]:
    """Yield the reasons not to distribute the CRL.

    ``deploys`` means that members need new settings to use it, and that no interrupted
    run has begun to apply them.
    """
    if setting := revoke_member.custom_crl_setting(run):
        yield Refused(
            f"cluster.settings has a custom {setting}",
            hint=(
                "add the certificate to that list yourself; or remove the setting,"
                " then run `inv deploy`"
            ),
            kind="own-revocation-list",
        )
    elif deploys and not _is_as_configured(run, plan):
        yield Refused(
            "the hosts differ from config.yaml, and revoking would apply those"
            " changes too",
            hint="first run `inv deploy`",
            kind="other-changes",
        )
    elif deploys:
        for host in plan.start:
            yield Refused(
                "etcd is not running, or is still starting",
                host=host,
                hint="`inv start`",
                kind="member-down",
            )


def _enforcement_step(
    run: Run, name: str, sending: Sequence[Step], serving: Sequence[str]
) -> Step:
    """Return a step that sends the CRL, tests it, and sets the directory aside."""
    keystore = run.keystore

    def do() -> None:
        left_open = None
        try:
            run_steps(sending)
        except revoked_connections.ConnectionsStayOpen as error:
            left_open = error
        tested = _verify_revoked(run, name, serving)
        revoke_member.set_aside(
            keystore.directory, application.client_dir(keystore, name), run.now()
        )
        if left_open:
            run.ui.result(f"{name} is revoked{tested}")
            raise left_open
        run.ui.result(f"{name} no longer has access{tested}")

    move = (
        f"here  move {application.display_dir(run.config, name)} to"
        f" {run.config.pki.dir}/revoked"
    )
    return Step([*plan_lines(sending), move], do)


def _verify_revoked(run: Run, name: str, serving: Sequence[str]) -> str:
    """Check that ``serving`` reject the revoked certificate but accept a valid one.

    Return the text to append to the result message. The revoked certificate can be
    tested only if its key is in pki.dir.
    """
    directory = application.client_dir(run.keystore, name)
    revoked = directory / "client"
    valid = run.keystore.directory / "client"
    has_key = local_files.exists(directory / "client-key.pem")

    def errors(host: Host) -> Iterator[str]:
        endpoint = host.member.client_endpoint
        if has_key and not handshake.check_access(host, endpoint, revoked).refusal:
            yield f"{host.name} still accepts the certificate of {name}"
        if why := handshake.check_access(host, endpoint, valid).refusal:
            yield f"{host.name} also rejects a valid certificate: {why}"

    tls_checks.wait_until_correct(run, errors, *serving)
    return (
        f": its certificate is rejected by {', '.join(serving)}"
        if has_key
        else "; this was not tested, because its key is not in pki.dir"
    )
