"""client.revoke: shut an application out, by its user, its role, and a revocation list
on every member."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, Refused, UsageError
from etcdops.formats.etcd.credentials import PROMETHEUS
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import REVOKED
from etcdops.remote.cluster import certificates, handshake, revoke_member, tls_checks
from etcdops.remote.cluster.rolling_restart import require_third_member
from etcdops.remote.hosts import preflight, revision_times
from etcdops.remote.hosts.desired import CLIENTS_LIST, REVOCATION_SETTINGS
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.hosts.resources import Reloaded
from etcdops.remote.runs.client_impact import Effect, OnClients, Revoked
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, carry_out
from etcdops.remote.ssh import Host
from etcdops.tasks.clients import application, users_and_roles
from etcdops.tasks.deploy import deploy


def revoke(run: Run, name: str) -> None:
    """Each step can be repeated; the application's folder is moved away at the end."""
    certificates.require_tls(run)
    keystore = run.keystore
    _refuse_user_of_other_copy(run, name)
    issued = run.sync.issued or {}
    elsewhere = {serial for serial in issued if issued[serial] == name}
    own = (_serials(keystore, name) | elsewhere) - revocation.in_use(keystore.folder)
    for_members = keystore.members_let_clients_in
    plan = deploy.decide(run, deploy.look_and_check(run))
    # An earlier run may have written the list, and this one sends the rest.
    resumes = bool(own) and own <= revocation.read(keystore.folder)
    preflight.refuse(_reasons_against(run, plan, resumes=resumes))
    restarts = dict(plan.restart)
    if own:
        without_list = _without_list(plan, for_members=for_members)
        restarts |= dict.fromkeys(without_list, "revocation list")
    preflight.refuse(tls_checks.hosts_without_forwarding(run))
    preflight.refuse(
        preflight.restart_safety.unsafe_restart(plan.facts, restarts, restarts)
    )
    require_third_member(run, views_of(plan.facts), [*restarts])
    member, known_access = users_and_roles.read(run, [name])
    commands: list[users_and_roles.Command] = []
    if name in known_access.users:
        commands.append(("user", "delete", name))
    if name in known_access.roles:
        commands.append(("role", "delete", name))
    on_hosts = [f"{host}  {paths.REVOKED}" for host in run.names]
    for host, why in restarts.items():
        on_hosts.append(f"{host}  systemctl restart etcd  ({why})")
    steps = [
        users_and_roles.step(run, member, commands),
        Step(
            [f"here  write {run.config.pki.dir}/{REVOKED}"],
            lambda: revocation.add(
                keystore.folder, own, run.now(), for_members=for_members
            ),
        ),
        Step(on_hosts, lambda: deploy.deploy(run)),
        Step.on(
            ["here"],
            f"move {application.shown_folder(run.config, name)} to"
            f" {run.config.pki.dir}/revoked",
            lambda: _finish(run, name),
        ),
    ]
    question = f"{name} loses its access to cluster {run.config.cluster.name} for good"
    if restarts:
        question += f"; {', '.join(restarts)} restart for that, one at a time"
    ask = partial(run.confirm, question)
    effects: list[Effect] = [OnClients.RESTARTS] if restarts else []
    if client := application.read(keystore, name):
        effects.append(Revoked(name, client.prefix))
    if carry_out(run, steps, ask, effects=effects) is None:
        return
    if run.sync.issued is None:
        run.ui.result(
            f"if another copy of {run.config.pki.dir} has renewed its certificate, the"
            " new one is not revoked: run the same command there, too; if that copy is"
            f" lost, {revoke_member.NEW_CAS}"
        )
    if not restarts:
        run.ui.result(
            f"connections that {name} has open now stay open until the members"
            " restart; to restart them: `inv restart`"
        )


def _refuse_user_of_other_copy(run: Run, name: str) -> None:
    """Only the copy of pki.dir that has issued a certificate can revoke it."""
    if os.path.lexists(application.folder_of(run.keystore, name)):
        return
    with suppress(HostError, HostsFailed):  # then the name is reported as unknown
        _, access = users_and_roles.read(run, [name])
        if name in users_and_roles.unknown_here(run, access):
            raise UsageError(
                f"etcd has a user {name}, but {run.config.pki.dir} does not have its"
                " certificate",
                hint=(
                    f"{users_and_roles.IF_ADDED_ELSEWHERE}; to delete only the user:"
                    f" `inv etcdctl user delete {shlex.quote(name)}`"
                ),
            )


def _serials(keystore: Keystore, name: str) -> frozenset[int]:
    """The serial numbers of the application's certificates. ``UsageError`` if there is
    no such application."""
    folder = application.folder_of(keystore, name)
    # Prometheus has only a certificate, and no record.
    if name != PROMETHEUS or not revocation.serials_in(folder):
        application.find(keystore, name)
    return revocation.serials_in(folder)


def _without_list(plan: deploy.DeployPlan, *, for_members: bool) -> list[str]:
    """The hosts whose etcd reads no revocation list yet: it must restart for that."""
    needed = {*REVOCATION_SETTINGS} if for_members else {CLIENTS_LIST}
    return [
        host for host, facts in plan.facts.items() if not facts.conf.keys() >= needed
    ]


def _is_as_configured(run: Run, plan: deploy.DeployPlan) -> bool:
    """Whether only the list is missing.

    What a newer etcdops changes may come with it: the record of times, and the programs
    of its timers. No member restarts for that.
    """
    with_it = (*revision_times.resources(run.config), Reloaded())
    return not (plan.restart or plan.certificates) and all(
        change.resource in with_it or change.resource.path.startswith(paths.LIBRARY)
        for changes in plan.changes.values()
        for change in changes
    )


def _reasons_against(
    run: Run, plan: deploy.DeployPlan, *, resumes: bool
) -> Iterator[Refused]:
    """Why the list must not be sent.

    ``resumes``: it was, to some of the members, by a run that was killed.
    """
    if setting := revoke_member.setting_of_own_list(run):
        yield Refused(
            f"cluster.settings has a {setting} of your own",
            hint=(
                "add the certificate to that list yourself; or remove the setting,"
                " then run `inv deploy`"
            ),
            kind="own-revocation-list",
        )
    elif not resumes and not _is_as_configured(run, plan):
        yield Refused(
            "the hosts are not as in config.yaml, and this would change that, too",
            hint="first run `inv deploy`",
            kind="other-changes",
        )
    elif not resumes:
        for host in plan.start:
            yield Refused(
                "etcd does not run, or is just starting",
                host=host,
                hint="`inv start`",
                kind="member-down",
            )


def _finish(run: Run, name: str) -> None:
    """Once the members refuse the certificate, set the application's folder aside."""
    keystore = run.keystore
    tested = _test(run, name)
    revoke_member.set_aside(
        keystore.folder, application.folder_of(keystore, name), run.now()
    )
    run.ui.result(f"{name} has no access any more{tested}")


def _test(run: Run, name: str) -> str:
    """Connect to every member with the revoked certificate, and with a good one."""
    folder = application.folder_of(run.keystore, name)
    revoked = folder / "client"
    good = run.keystore.folder / "client"
    has_key = (folder / "client-key.pem").exists()

    def errors(host: Host) -> Iterator[str]:
        at = host.member.for_clients
        if has_key and not handshake.check_access(host, at, revoked).refusal:
            yield f"{host.name} still accepts the certificate of {name}"
        if why := handshake.check_access(host, at, good).refusal:
            yield f"{host.name} refuses a good certificate, too: {why}"

    tls_checks.wait_until_correct(run, errors)
    return (
        f": {', '.join(run.names)} refuse its certificate"
        if has_key
        else "; its key is not here to test that"
    )
