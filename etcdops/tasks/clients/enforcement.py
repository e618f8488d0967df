"""Issue a limited certificate only if etcd enforces its limit.

While authentication is off, every certificate has full access. ``client.add`` and
``monitoring`` therefore enable it first if that locks nobody out, and otherwise refuse.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd.credentials import ROOT
from etcdops.formats.etcd.releases import has_old_auth_entries
from etcdops.remote.cluster import auth_state, host_changes
from etcdops.remote.hosts import preflight, tls_stage
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.clients import auth, lockout_checks, other_clients, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access

UNENFORCED_HINT = "to issue a certificate with full access for now: add --unenforced"


def limited(applications: Sequence[Application]) -> list[Application]:
    """Return those of a cluster's applications that rely on authentication.

    Kubernetes has no limit. Patroni has nothing to be separated from while it is alone,
    and its older releases may fail over if they have to log in.
    """
    if [client.program for client in applications] == ["patroni"]:
        return []
    return [client for client in applications if client.rights != "root"]


def enable_steps(
    run: Run, name: str, added: Application | None = None, alternative: str = ""
) -> list[Step]:
    """Return the steps that enable authentication, or raise ``Refused``.

    Args:
        name: The client that is about to get a limited certificate.
        added: Its record, if it also gets a user and a role.
        alternative: A hint on how to do without the certificate.
    """
    with offering_unenforced():
        facts = auth.inspect_healthy_cluster(run)
    usage = lockout_checks.read_usage(run, facts)
    _, access = users_and_roles.read(run, None if usage.keys else ())
    if name not in access.all_users:  # its files are left from an earlier cluster
        others = [client for client in usage.applications if client.name != name]
        usage = replace(usage, applications=others)
    reasons = list(setup_obstacles(facts))
    if signs := other_clients.find(run, facts, usage, access):
        reasons.append(f"enabling it could lock out other clients: {'; '.join(signs)}")
    if not reasons:
        own_users = [run.credentials.user, auth.RESCUE_USER]
        future = _with_application(access, added) if added else access
        lockouts = [
            *lockout_checks.task_lockouts(run, facts, auth_state.read_states(run)),
            *lockout_checks.program_lockouts(usage, future, own_users),
        ]
        reasons = [str(lockout) for lockout in lockouts]
    if reasons:
        hints = [_enable_hint(facts), UNENFORCED_HINT, alternative]
        refusal = Refused(
            f"{name} would have full access, because authentication is off, and"
            f" {', and '.join(reasons)}",
            hint="; ".join(filter(None, hints)),
            kind="limit-not-enforced",
        )
        preflight.refuse([refusal])
    return [*auth.enable_steps(run, access), Step([], lambda: _report_enabled(run))]


@contextmanager
def offering_unenforced() -> Iterator[None]:
    """Name the flag that does without the block's query, if that fails."""
    try:
        yield
    except OpsError as error:
        error.hint = "; ".join(filter(None, [error.hint, UNENFORCED_HINT]))
        raise


def setup_obstacles(facts: Facts) -> Iterator[str]:
    """Yield the reasons why only the operator may enable authentication here."""
    hosts = facts.values()
    if managers := {
        fact.runtime.manager for fact in hosts if fact.runtime.in_container
    }:
        yield f"{', '.join(sorted(managers))} runs this etcd"
    elif any(host_changes.is_adopted_cluster(facts, fact.token) for fact in hosts):
        yield "the clients of an adopted cluster are unknown"
    if any(tls_stage.of_host(fact) is not tls_stage.TlsStage.TLS for fact in hosts):
        yield "clients can still use plain http"
    versions = [fact.view.status.version for fact in hosts if fact.view.status]
    if any(map(has_old_auth_entries, versions)):
        yield "with authentication, an upgrade from etcd 3.4 requires downtime"


def _enable_hint(facts: Facts) -> str:
    if any(fact.runtime.in_container for fact in facts.values()):
        return ""  # auth-enable does not support containers
    return "once every client has a user: `inv auth-enable`"


def _with_application(access: Access, client: Application) -> Access:
    permissions = users_and_roles.required_permissions(client)
    return replace(
        access,
        users={**access.users, client.name: [client.role]},
        roles={**access.roles, client.name: permissions},
    )


def _report_enabled(run: Run) -> None:
    run.ui.result(
        "authentication is now on, so that the limit is enforced; etcdctl needs the"
        f" certificate of {ROOT}, client.pem, instead of server.pem"
    )
