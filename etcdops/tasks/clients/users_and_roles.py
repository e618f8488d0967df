"""Read etcd's users and roles, and plan the etcdctl commands that update them.

Each application has a user and a role with its own name. An application that needs
unrestricted access gets the root role instead.
"""

import base64
import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from etcdops.errors import HostError, HostsFailed, Refused
from etcdops.formats.etcd.credentials import PROMETHEUS, ROOT
from etcdops.formats.etcd.key_format import range_end
from etcdops.remote.cluster import auth_state, health_gate
from etcdops.remote.hosts.run_etcdctl import etcdctl, run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.remote.ssh import Host
from etcdops.remote.ssh.timeouts import TimeoutPolicy
from etcdops.tasks.clients.application import Application, read_all

LIST_SCRIPT = r"""
for kind in user role; do
    names=$(client --command-timeout=10s --write-out=json $kind list) || exit
    report ${kind}s "$names"
done
"""
# Each line of input is "user NAME" or "role NAME". It may have been deleted since it
# was listed, but no other failure may pass for that.
GET_SCRIPT = r"""
get() { client --command-timeout=10s --write-out=json "${1%% *}" get -- "${1#* }"; }
while IFS= read -r item; do
    printf '\n%s\t' "$item"
    error=$(get "$item" 2>&1 >&3 </dev/null) ||
        case $error in *' name not found'*) ;; *) give_up "$error" ;; esac
done 3>&1
"""
SECONDS_PER_GET = 1  # in addition to ssh.command_timeout
ADDED_ELSEWHERE_HINT = (
    "if client.add was run from another copy of that directory, get that copy:"
    " docs/team.md"
)
# The values of etcd's Permission.Type enum.
READ = 0
WRITE = 1
READWRITE = 2
Command = tuple[str, ...]


@dataclass(frozen=True)
class Permission:
    """A type of access to a key range; an empty ``end`` means the single ``key``."""

    kind: int
    key: bytes
    end: bytes

    def allows(self, kind: int, keys: Permission) -> bool:
        """Return whether it grants ``kind`` of access to the whole range ``keys``."""
        covers = self.key <= keys.key and keys.limit <= self.limit
        return covers and self.kind in (kind, READWRITE)

    @property
    def limit(self) -> bytes:
        """The first key after the range."""
        return self.end or self.key + b"\0"

    def grant(self, role: str) -> Command:
        kind = {READ: "read", WRITE: "write", READWRITE: "readwrite"}[self.kind]
        return self._change("grant", role, kind)

    def revoke(self, role: str) -> Command:
        return self._change("revoke", role)

    def _change(self, verb: str, *role_and_kind: str) -> Command:
        flags = []
        keys = [self.key]
        if self.end == b"\0":  # an empty key stands for the first possible one
            flags = ["--from-key=true"]
            keys = [self.key.removeprefix(b"\0")]
        elif self.end == range_end(self.key):
            flags = ["--prefix=true"]
        elif self.end:
            keys.append(self.end)
        words = [key.decode(errors="surrogateescape") for key in keys]
        return ("role", f"{verb}-permission", *flags, *role_and_kind, "--", *words)


def required_permissions(application: Application) -> list[Permission]:
    kind = READ if application.rights == "read" else READWRITE
    permissions = []
    for prefix in (application.prefix, application.kind.extra_write_prefix):
        if first := prefix.encode():
            permissions.append(Permission(kind, first, range_end(first)))
    if key := application.kind.extra_read_key:
        permissions.append(Permission(READ, key.encode(), b""))
    return permissions


@dataclass(frozen=True)
class Access:
    """The cluster's authentication state, limited to the names that were queried.

    Attributes:
        on: Whether authentication is enabled.
        users: The roles of each user.
        roles: The permissions of each role.
        other_users: The names of the users that were not queried.
    """

    on: bool = False
    users: Mapping[str, Sequence[str]] = field(default_factory=dict)
    roles: Mapping[str, Sequence[Permission]] = field(default_factory=dict)
    other_users: frozenset[str] = frozenset()

    @property
    def all_users(self) -> frozenset[str]:
        return self.other_users.union(self.users)


def read(run: Run, names: Collection[str] | None) -> tuple[str, Access]:
    """List the users, and query the users and roles with these names; None means all.

    Each query starts etcdctl and may cost etcd a login, so only one member gets them.
    Return the name of that member, and its response.
    """
    script = auth_state.IS_ON_SCRIPT + LIST_SCRIPT
    listings = run.fleet.try_all(lambda host: run_client(host, script))
    errors = dict(listings.errors)
    for member, listing in listings.items():
        query = partial(_get, listing=Report(listing), names=names)
        responses = run.fleet.try_all(query, [member])
        if responses:
            return member, parse(listing + responses[member])
        errors |= responses.errors
    health_gate.require_quorum(run, HostError)
    raise HostsFailed([*errors.values()])


def _get(host: Host, listing: Report, names: Collection[str] | None) -> str:
    items = [
        f"{kind} {name}\n"
        for kind in ("user", "role")
        for name in _listed(listing, f"{kind}s")
        if names is None or name in names
    ]
    if not items:
        return ""
    timeout = TimeoutPolicy(extra=SECONDS_PER_GET * len(items))
    return run_client(host, GET_SCRIPT, stdin="".join(items).encode(), timeout=timeout)


def _listed(listing: Report, kind: str) -> list[str]:
    return json.loads(listing[kind]).get(kind) or []


def unknown_users(run: Run, access: Access) -> list[str]:
    """Return the users that belong to neither etcdops nor a registered application."""
    own = {client.name for client in read_all(run.keystore)}
    return sorted(access.all_users - own - {ROOT, PROMETHEUS, run.config.auth.user})


def parse(report: str) -> Access:
    values = Report(report)
    users = {}
    roles = {}
    for label, text in values.items():
        kind, _, name = label.partition(" ")
        if kind == "user" and text:
            granted = json.loads(text).get("roles") or ()
            users[name] = tuple(granted)
        elif kind == "role" and text:
            permissions = json.loads(text).get("perm") or ()
            roles[name] = tuple(map(_parse_permission, permissions))
    others = frozenset(_listed(values, "users")).difference(users)
    return Access("on" in values, users, roles, others)


def _parse_permission(fields: Mapping[str, Any]) -> Permission:
    """Parse a permission from etcdctl's JSON, which omits zero values."""
    return Permission(
        fields.get("permType", 0),
        base64.b64decode(fields.get("key", "")),
        base64.b64decode(fields.get("range_end", "")),
    )


def plan(
    wanted: Application,
    access: Access,
    old: Application | None = None,
    *,
    new_password: bool = False,
) -> list[Command]:
    """Return the etcdctl commands that set up the user and role for ``wanted``.

    They also revoke whatever only the previous record, ``old``, needed. Permissions
    that were added by hand are kept. With ``new_password``, an existing user is deleted
    and recreated, because etcd cannot add a password to a user that has none.
    """
    name = wanted.name
    role = wanted.role
    needed = required_permissions(wanted)
    granted = access.roles.get(name, ())
    roles = access.users.get(name, ())

    commands: list[Command] = []
    if name in access.users and new_password:
        commands.append(("user", "delete", name))
        roles = ()
    if name not in access.users or new_password:
        login = "--interactive=false" if wanted.kind.uses_gateway else "--no-password"
        commands.append(("user", "add", name, login))
    if role == name:  # otherwise the role is root, which needs no permissions
        if name not in access.roles:
            commands.append(("role", "add", name))
        for permission in needed:
            if permission not in granted:
                commands.append(permission.grant(name))
    if role not in roles:
        commands.append(("user", "grant-role", name, role))
    if old is None:
        return commands

    if old.role != role and old.role in roles:
        commands.append(("user", "revoke-role", name, old.role))
    keys = {permission.key for permission in needed}
    for permission in required_permissions(old):
        if permission in granted and permission.key not in keys:
            commands.append(permission.revoke(name))
    return commands


def losses(
    wanted: Application, access: Access, old: Application, *, new_password: bool
) -> list[str]:
    """Describe each permission or role that ``plan`` takes from the application."""
    if wanted.role == ROOT:
        return []
    needed = required_permissions(wanted)
    lost = [
        f"the role {role}"
        for role in _extra_roles(wanted, access)
        if new_password or role == old.role
    ]
    for permission in access.roles.get(wanted.name, ()):
        # Granting read access replaces any other access to the same range.
        is_replaced = replace(permission, kind=READ) in needed
        verbs = [
            verb
            for kind, verb in ((READ, "read"), (WRITE, "write"))
            if permission.allows(kind, permission)
            and not any(new.allows(kind, permission) for new in needed)
        ]
        if verbs and (is_replaced or permission in required_permissions(old)):
            lost.append(f"{' and '.join(verbs)} access to {permission.key.decode()}")
    return lost


def new_password(application: Application) -> Command:
    return ("user", "passwd", application.name, "--interactive=false")


def describe(command: Command) -> str:
    """Return the command for display, without its flags."""
    args = [arg for arg in command if not arg.startswith("--")]
    return f"etcdctl {' '.join(args)}"


def conflict_refusals(wanted: Application, access: Access) -> Iterator[Refused]:
    """Yield a refusal if the name is taken by a user or role with other permissions.

    A new application would otherwise inherit those permissions.
    """
    name = wanted.name
    hint = "choose another name"
    if others := _extra_roles(wanted, access):
        yield Refused(
            f"etcd already has a user {name}, with the role {', '.join(others)}",
            hint=hint,
            kind="user-exists",
        )
    if wanted.role == name and _has_extra_permissions(wanted, access):
        yield Refused(
            f"etcd already has a role {name}, with different permissions",
            hint=hint,
            kind="role-exists",
        )


def _extra_roles(wanted: Application, access: Access) -> list[str]:
    """Return the roles that the application's user has but does not need."""
    roles = access.users.get(wanted.name, ())
    return [role for role in roles if role != wanted.role]


def _has_extra_permissions(wanted: Application, access: Access) -> bool:
    """Return whether the application's role has permissions that it does not need."""
    granted = access.roles.get(wanted.name, ())
    return not set(granted).issubset(required_permissions(wanted))


def difference(wanted: Application, access: Access) -> str:
    """Describe how the cluster differs from the application's record, or return ''."""
    if wanted.name not in access.users:
        return "user is missing"
    granted = access.roles.get(wanted.name, ())
    needed = required_permissions(wanted)
    # Read-write access includes read access.
    reads = [
        replace(permission, kind=READ)
        for permission in granted
        if permission.kind == READWRITE
    ]
    if plan(wanted, replace(access, roles={wanted.name: [*granted, *reads]})):
        return "permissions are missing"
    extras = _extra_roles(wanted, access)
    for permission in granted:
        if permission not in needed:
            is_own = replace(permission, kind=READ) in needed
            extras.append("write access" if is_own else "other keys")
    return f"extra permissions: {', '.join(dict.fromkeys(extras))}" if extras else ""


def step(
    run: Run, member: str, commands: Sequence[Command], password: str = ""
) -> Step:
    """Return a plan step that calls ``change``."""
    lines = [f"{member}  {describe(command)}" for command in commands]
    return Step(lines, lambda: change(run, member, commands, password))


def change(
    run: Run, member: str, commands: Sequence[Command], password: str = ""
) -> None:
    """Run etcdctl commands in order on the host of ``member``.

    Every command gets the password on standard input, but only `user add` and `user
    passwd` read it.
    """
    stdin = f"{password}\n".encode()
    for command in commands:
        etcdctl(run.fleet[member], *command, stdin=stdin)
