"""Decide which users, permissions and authentication state a restored cluster gets.

A snapshot has those of its own time, which may allow more than the project directory
does today. This module performs no I/O.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from etcdops.formats.etcd_state.users import Users
from etcdops.pki.auth_record import AuthRecord
from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access, Command, Permission


def access_of(users: Users) -> Access:
    def text(name: bytes) -> str:
        return name.decode(errors="surrogateescape")

    return Access(
        users.is_enabled,
        {text(name): sorted(map(text, roles)) for name, roles in users.users.items()},
        {
            text(name): [Permission(item.type, item.key, item.end) for item in granted]
            for name, granted in users.roles.items()
        },
    )


def is_still_enabled(users: Users, record: AuthRecord) -> bool:
    """Return whether a snapshot has authentication on, with no later auth-disable."""
    return users.is_enabled and users.revision >= record.disabled_at


def todays_access(
    applications: Iterable[Application], present: Access, restored: Access
) -> Access:
    """Return the users and roles that the applications have today.

    They come from the running cluster or else the snapshot, whichever agrees with the
    application's record, and so include those that were granted by hand. A snapshot
    that does not agree may have the former permissions. But if the running cluster
    does not agree either, it is the record that is outdated.
    """
    users: dict[str, Sequence[str]] = {}
    roles: dict[str, Sequence[Permission]] = {}
    for client in applications:
        name = client.name
        sources = present, restored
        current = [item for item in sources if not users_and_roles.plan(client, item)]
        if present.users.get(name):
            current.append(present)
        if current:
            users[name] = current[0].users[name]
            roles[name] = current[0].roles.get(name, ())
        else:
            users[name] = [client.role]
            required = users_and_roles.required_permissions(client)
            roles[name] = required if client.role == name else ()
    return Access(users=users, roles=roles)


@dataclass(frozen=True)
class Excess:
    """The access that a snapshot grants, but today's cluster does not.

    Attributes:
        users: The users to delete.
        unused_roles: The roles to delete.
        roles: The roles to take away, each with its user.
        permissions: The permissions to revoke, each with its role.
    """

    users: Sequence[str] = ()
    unused_roles: Sequence[str] = ()
    roles: Sequence[tuple[str, str]] = ()
    permissions: Sequence[tuple[str, Permission]] = ()

    @classmethod
    def find(
        cls,
        restored: Access,
        today: Access,
        revoked: Collection[str],
        other_logins: Collection[str],
    ) -> Excess:
        """Compare the applications' users and roles with those of ``today``.

        The users in ``other_logins`` are deleted too, so that they can be recreated.
        """
        deleted = {*revoked, *(today.users.keys() & other_logins)}
        return cls(
            sorted(restored.all_users.intersection(deleted)),
            sorted(restored.roles.keys() & revoked),
            [
                (user, role)
                for user, roles in today.users.items()
                for role in restored.users.get(user, ())
                if role not in (*roles, *revoked) and user not in deleted
            ],
            [
                (role, permission)
                for role, permissions in today.roles.items()
                for permission in restored.roles.get(role, ())
                if permission not in permissions
            ],
        )

    @property
    def commands(self) -> list[Command]:
        return [
            *(("user", "delete", user) for user in self.users),
            *(("role", "delete", role) for role in self.unused_roles),
            *(("user", "revoke-role", user, role) for user, role in self.roles),
            *(permission.revoke(role) for role, permission in self.permissions),
        ]


def grants(client: Application, restored: Access, today: Access) -> list[Command]:
    """Return the commands that add what ``client`` is missing in ``restored``."""
    name = client.name
    plan = users_and_roles.plan(client, restored)
    commands = [command for command in plan if command[1] == "add"]
    if client.role == name:
        known = restored.roles.get(name, ())
        commands += [
            item.grant(name) for item in today.roles[name] if item not in known
        ]
    for role in today.users[name]:
        if role not in restored.users.get(name, ()):
            commands.append(("user", "grant-role", name, role))
    return commands
