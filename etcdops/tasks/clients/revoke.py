"""The ``client.revoke`` task: permanently remove an application's access."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from functools import partial

from etcdops import local_files, paths
from etcdops.errors import HostError, HostsFailed, Refused, UsageError
from etcdops.formats.etcd.credentials import PROMETHEUS
from etcdops.pki import revocation
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import REVOKED
from etcdops.remote.cluster import certificates, handshake, revoke_member, tls_checks
from etcdops.remote.cluster.rolling_restart import require_third_member
from etcdops.remote.hosts import preflight, revision_times
from etcdops.remote.hosts.desired import CLIENT_CRL_VARIABLE, REVOCATION_SETTINGS
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.hosts.resources import DaemonReload
from etcdops.remote.runs.client_impact import ClientImpact, Effect, Revoked
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.remote.ssh import Host
from etcdops.tasks.clients import application, users_and_roles
from etcdops.tasks.deploy import deploy, phases
from etcdops.tasks.deploy.plan import DeployPlan, plan_deploy
from etcdops.tolerated import tolerate


def revoke(run: Run, name: str) -> None:
    """Delete the application's user and role, and revoke its certificates.

    Every step is safe to repeat. The application's directory is set aside last, so that
    an interrupted run can be resumed.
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
    preflight.refuse(_refusals(run, plan, resumes=resumes))
    restarts = dict(plan.restart)
    if serials:
        without_crl = _hosts_without_crl(plan, for_members=for_members)
        restarts |= dict.fromkeys(without_crl, "revocation list")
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
    host_lines = [f"{host}  {paths.REVOKED}" for host in run.names]
    for host, why in restarts.items():
        host_lines.append(f"{host}  systemctl restart etcd  ({why})")
    steps = [
        users_and_roles.step(run, member, commands),
        Step(
            [f"here  write {run.config.pki.dir}/{REVOKED}"],
            lambda: revocation.add(
                keystore.directory, serials, run.now(), for_members=for_members
            ),
        ),
        Step(host_lines, lambda: deploy.deploy(run)),
        Step.on(
            ["here"],
            f"move {application.display_dir(run.config, name)} to"
            f" {run.config.pki.dir}/revoked",
            lambda: _finish(run, name),
        ),
    ]
    question = f"{name} will lose access to cluster {run.config.cluster.name}"
    if restarts:
        question += f"; this restarts {', '.join(restarts)}, one at a time"
    ask = partial(run.confirm, question)
    effects: list[Effect] = [ClientImpact.RESTARTS] if restarts else []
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
    if not restarts:
        run.ui.result(
            f"existing connections from {name} stay open until the members restart; to"
            " restart them: `inv restart`"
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


def _hosts_without_crl(plan: DeployPlan, *, for_members: bool) -> list[str]:
    """Return the hosts where etcd must restart before it enforces the CRL."""
    needed = {*REVOCATION_SETTINGS} if for_members else {CLIENT_CRL_VARIABLE}
    return [
        host for host, facts in plan.facts.items() if not facts.conf.keys() >= needed
    ]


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


def _refusals(run: Run, plan: DeployPlan, *, resumes: bool) -> Iterator[Refused]:
    """Yield the reasons not to distribute the CRL.

    ``resumes`` means that an interrupted run has already updated the local CRL and may
    have sent it to some members.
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
    elif not resumes and not _is_as_configured(run, plan):
        yield Refused(
            "the hosts differ from config.yaml, and revoking would apply those"
            " changes too",
            hint="first run `inv deploy`",
            kind="other-changes",
        )
    elif not resumes:
        for host in plan.start:
            yield Refused(
                "etcd is not running, or is still starting",
                host=host,
                hint="`inv start`",
                kind="member-down",
            )


def _finish(run: Run, name: str) -> None:
    """Verify the revocation, then set the application's directory aside."""
    keystore = run.keystore
    tested = _verify_revoked(run, name)
    revoke_member.set_aside(
        keystore.directory, application.client_dir(keystore, name), run.now()
    )
    run.ui.result(f"{name} no longer has access{tested}")


def _verify_revoked(run: Run, name: str) -> str:
    """Check that every member rejects the revoked certificate but accepts a valid one.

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

    tls_checks.wait_until_correct(run, errors)
    return (
        f": its certificate is rejected by {', '.join(run.names)}"
        if has_key
        else "; this was not tested, because its key is not in pki.dir"
    )
