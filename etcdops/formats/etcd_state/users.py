"""Model etcd's users and roles: permission checks, and the requests that edit them."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from etcdops.formats.etcd_files.protobuf import read_fields, repeated_field
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.etcd_state.keys import OPEN_RANGE_END

ROOT = b"root"
# Permission types
READ = 0
WRITE = 1
READ_WRITE = 2
AFTER_ALL_KEYS = b"\xff" * 256  # sorts after any key in a permission
# Go's sort is stable only for lists up to this length.
MAX_STABLE_SORT_LENGTH = 12
BASE64 = re.compile(rb"([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?")

Bucket = Mapping[bytes, bytes]


class Rejected(Exception):
    """A request that etcd rejected with an error, without changing anything."""


class UnsupportedRequest(Exception):
    """A request that is unknown, or that etcd releases handle differently.

    The message is a noun phrase that describes the request.
    """


def require(condition: object) -> None:
    if not condition:
        raise Rejected


class StoredPermission(NamedTuple):
    key: bytes
    end: bytes
    type: int

    @classmethod
    def decode(cls, data: bytes) -> StoredPermission:
        numbers, strings = read_fields(data)
        return cls(strings[2], strings[3], numbers[1])


@dataclass
class Users:
    """The authentication state of a cluster.

    Attributes:
        revision: A counter of changes to this state. etcd rejects a request that was
            sent before the latest change.
        users: The roles of each user.
        roles: The permissions of each role.
    """

    is_enabled: bool = False
    revision: int = 1
    users: dict[bytes, set[bytes]] = field(default_factory=dict)
    roles: dict[bytes, list[StoredPermission]] = field(default_factory=dict)

    @classmethod
    def from_buckets(cls, auth: Bucket, users: Bucket, roles: Bucket) -> Users:
        return cls(
            auth.get(b"authEnabled") == b"\1",
            int.from_bytes(auth.get(b"authRevision", b"\1")),
            {name: set(repeated_field(data, 3)) for name, data in users.items()},
            {
                name: [*map(StoredPermission.decode, repeated_field(data, 2))]
                for name, data in roles.items()
            },
        )

    def is_admin(self, request: Request) -> bool:
        roles = self.users.get(request.client.encode(), ())
        return not self.is_enabled or ROOT in roles

    def check(self, request: Request, type_: int, key: bytes, end: bytes = b"") -> None:
        """Raise ``Rejected`` unless the client has ``type_`` access to the range."""
        if not self.is_enabled:
            return
        require(request.auth_revision >= self.revision)
        if self.is_admin(request):
            return
        permissions = [
            permission
            for role in self._roles_of(request.client.encode())
            for permission in self.roles.get(role, ())
            if permission.type in (type_, READ_WRITE)
        ]
        require(_covers(permissions, key, end))
        # For an empty range, the result depends on the shape of etcd's permission tree.
        if _is_empty_range(key, end):
            raise UnsupportedRequest("a range that ends before it starts")

    def apply(self, request: Request) -> None:
        """Apply a request that changes users or roles, or toggles authentication."""
        require(self.is_admin(request))
        _, fields = read_fields(request.content)
        name = fields[1]
        match request.kind.split(maxsplit=1):
            case ["auth", "enable"]:
                require(ROOT in self._roles_of(ROOT))
                self.is_enabled = True
                return  # the only change that does not increment the revision
            case ["auth", "disable"]:
                require(self.is_enabled)
                self.is_enabled = False
            case ["user", action]:
                self._change_user(action, name, fields)
            case ["role", action]:
                self._change_role(action, name, fields)
        self.revision += 1

    def _change_user(
        self, action: str, name: bytes, fields: Mapping[int, bytes]
    ) -> None:
        if action == "add":
            require(name and name not in self.users)
            self.users[name] = set()
            return
        roles = self._roles_of(name)
        is_protected_root = self.is_enabled and name == ROOT
        role = fields[2]
        match action:
            case "delete":
                require(not is_protected_root)
                del self.users[name]
            case "password" if not BASE64.fullmatch(fields[3]):
                raise UnsupportedRequest("a password whose hash is not base64")
            case "grant role":
                require(role not in roles and role in (ROOT, *self.roles))
                roles.add(role)
            case "revoke role":
                require(role in roles and not (is_protected_root and role == ROOT))
                roles.remove(role)

    def _change_role(
        self, action: str, name: bytes, fields: Mapping[int, bytes]
    ) -> None:
        if action == "add":
            require(name and name not in self.roles)
            self.roles[name] = []
            return
        require(name in self.roles)
        permissions = self.roles[name]
        match action:
            case "delete":
                require(not (self.is_enabled and name == ROOT))
                del self.roles[name]
                for roles in self.users.values():
                    roles.discard(name)
            case "grant permission":
                _grant(permissions, StoredPermission.decode(fields[2]))
            case "revoke permission":
                revoked = (fields[2], fields[3])
                kept = [
                    permission
                    for permission in permissions
                    if (permission.key, permission.end) != revoked
                ]
                require(kept != permissions)
                self.roles[name] = kept

    def _roles_of(self, name: bytes) -> set[bytes]:
        require(name in self.users)
        return self.users[name]


def _grant(permissions: list[StoredPermission], new: StoredPermission) -> None:
    """Add a permission as etcd does.

    ``new`` can replace only the first existing permission with the same key, and only
    if the range ends match too.
    """
    if not new.key or _is_empty_range(new.key, new.end):
        raise UnsupportedRequest("a permission for an empty range")
    same_key = [permission for permission in permissions if permission.key == new.key]
    if same_key and len(permissions) >= MAX_STABLE_SORT_LENGTH:
        raise UnsupportedRequest(
            "a role with many permissions, including several for one key"
        )
    if same_key and same_key[0].end == new.end:
        permissions[permissions.index(same_key[0])] = new
    else:
        permissions.append(new)
        permissions.sort(key=lambda permission: permission.key)


def _covers(permissions: Iterable[StoredPermission], key: bytes, end: bytes) -> bool:
    """Return whether the ``permissions`` together cover the entire range."""
    covered = key  # the exclusive end of the range covered so far
    for permission in sorted(permissions):
        if permission.key <= covered:
            covered = max(covered, _effective_end(permission.key, permission.end))
    return covered > key and covered >= _effective_end(key, end)


def _is_empty_range(key: bytes, end: bytes) -> bool:
    return _effective_end(key, end) <= key


def _effective_end(key: bytes, end: bytes) -> bytes:
    return AFTER_ALL_KEYS if end == OPEN_RANGE_END else end or key + b"\0"
