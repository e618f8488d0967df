"""Preflight checks for anything that authentication would lock out.

This covers etcdops itself, scheduled backups, and the applications that use the
cluster.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops import paths
from etcdops.errors import Refused
from etcdops.formats.etcd.credentials import PASSWORD_ENV_VAR, ROOT
from etcdops.remote.cluster.auth_state import AuthState
from etcdops.remote.hosts import backup_units, connected_clients
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.resources import diff
from etcdops.remote.hosts.run_etcdctl import run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.tasks.clients import application
from etcdops.tasks.clients.application import PROGRAMS, Application
from etcdops.tasks.clients.users_and_roles import Access, Permission

FIRST_KEYS_SCRIPT = r"""
get() { client --command-timeout=10s get "$@"; }
for prefix; do
    key=$(get --prefix --limit=1 --keys-only -- "$prefix") || exit
    report "key $prefix" "$(printf %s "$key" | head -n 1)"
done
"""


def lockouts_without_tls(run: Run, facts: Facts) -> Iterator[Refused]:
    """Yield the reasons why etcdops or scheduled backups cannot log in without TLS."""
    if not run.config.auth.user:
        yield Refused(
            "without TLS there are no certificates, so etcdops needs a user and a"
            " password to log in",
            hint=(
                "set auth.user in config.yaml, for example to root; provide its"
                f" password in {PASSWORD_ENV_VAR} or at the prompt"
            ),
            kind="password-needed",
        )
    for fact in facts.values():
        if paths.BACKUP_SERVICE in fact.paths:
            yield fact.refused(
                "its scheduled backups would fail: without TLS they need a password,"
                " and etcdops does not store passwords on hosts",
                "`inv snapshot.unschedule`; run the backup task from cron instead",
                kind="schedule-needs-password",
            )


def task_lockouts(
    run: Run, facts: Facts, states: Mapping[str, AuthState]
) -> Iterator[Refused]:
    """Yield the reasons why etcdops or scheduled backups would be locked out."""
    user = run.credentials
    tls = run.config.cluster.tls
    needs_certificate = tls and not user.user
    if not tls:
        yield from lockouts_without_tls(run, facts)
    if any(char.isspace() for char in user.password):
        yield Refused(
            "the password contains whitespace, and etcdctl would read only the part"
            " before it",
            hint="choose a different password",
            kind="space-in-password",
        )
    for name, state in states.items():
        fact = facts[name]
        if needs_certificate and not state.accepts_certificates:
            yield fact.refused(
                "etcd does not accept client certificates here: it was started"
                " without client-cert-auth",
                "`inv deploy`",
                kind="no-client-cert-auth",
            )
        elif needs_certificate and state.common_name != ROOT:
            yield fact.refused(
                "etcdctl's certificate on this host is for the user"
                f" {state.common_name or '(none)'}, not {ROOT}",
                "`inv deploy`",
                kind="certificate-not-root",
            )
        is_scheduled = tls and paths.BACKUP_SERVICE in fact.paths
        if is_scheduled and not _can_schedule_log_in(fact):
            yield fact.refused(
                "its scheduled backups would fail: their script is out of date",
                "`inv snapshot.schedule`",
                kind="schedule-outdated",
            )


def _can_schedule_log_in(fact: HostFacts) -> bool:
    """Return whether the backup script is known to log in. Its units play no part."""
    script = fact.paths.get(paths.BACKUP)
    # Every release that records its files' digests has a script that can log in.
    return bool(script and script.is_ours) or not diff([backup_units.program()], fact)


@dataclass(frozen=True)
class ClusterUsage:
    """Evidence of who uses the cluster.

    Attributes:
        clients: The addresses of connected machines, excluding the members' hosts.
        keys: The first key under each known program's default prefixes, if any.
        applications: The applications registered in pki.dir.
    """

    clients: Sequence[str] = ()
    keys: Sequence[str] = ()
    applications: Sequence[Application] = ()


def local_addresses(facts: Facts) -> set[str]:
    """Return every address of the members' hosts."""
    return {"127.0.0.1", "::1"}.union(*(fact.addresses for fact in facts.values()))


def read_usage(run: Run, facts: Facts) -> ClusterUsage:
    connected = connected_clients.read(run.fleet)
    prefixes = [prefix for program in PROGRAMS.values() for prefix in program.prefixes]
    host = run.fleet[run.names[0]]
    keys = Report(run_client(host, FIRST_KEYS_SCRIPT, *prefixes))
    return ClusterUsage(
        sorted(connected - local_addresses(facts)),
        [key for key in keys.values() if key],
        application.read_all(run.keystore) if run.config.cluster.tls else (),
    )


def program_lockouts(
    usage: ClusterUsage, access: Access, own_users: Collection[str] = ()
) -> Iterator[Refused]:
    """Yield a refusal for each program that authentication would lock out.

    ``own_users`` are the users of etcdops itself, which no program logs in as.

    A program counts as present if it has keys, even if no other machine is connected,
    because programs such as Kubernetes run on the members' own hosts. If the keys are
    only leftovers, creating a user for them is harmless.
    """
    roles = {
        role
        for user, granted in access.users.items()
        if user not in {ROOT, *own_users}
        for role in granted
    }
    for name, program in PROGRAMS.items():
        refused = [
            key
            for key in usage.keys
            if key.startswith(program.prefixes) and not _may_read(access, roles, key)
        ]
        if refused and not (program.rights == ROOT and ROOT in roles):
            yield Refused(
                f"{name} has keys in this cluster and would be locked out: no etcd"
                f" user has a role that covers {refused[0]}",
                hint=(
                    f"`inv client.add {name} --unenforced`; give it the new files if"
                    " it is still in use; without TLS: see docs/access.md"
                ),
                kind="keys-without-role",
            )
    for client in usage.applications:
        if client.name not in access.all_users:
            yield Refused(
                f"{client.name} would be locked out: etcd has no user for it, perhaps"
                " because an older backup was restored",
                hint=(
                    f"`inv client.add {client.name} --unenforced`; or, if it is no"
                    f" longer in use: `inv client.revoke {client.name}`"
                ),
                kind="client-without-user",
            )


def _may_read(access: Access, roles: Collection[str], key: str) -> bool:
    """Return whether any of the roles has a permission that covers ``key``.

    The root role does not count, since its user is a person or a different program.
    """
    return any(
        _covers(permission, key.encode())
        for role in roles
        if role != ROOT
        for permission in access.roles.get(role, ())
    )


def _covers(permission: Permission, key: bytes) -> bool:
    if not permission.end:
        return key == permission.key
    if permission.end == b"\0":  # every key from permission.key on
        return permission.key <= key
    return permission.key <= key < permission.end
