"""A model of etcd's users and roles, for etcdctl commands and snapshot edits."""

import json
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.key_format import range_end
from etcdops.formats.etcd_files.protobuf import message
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.clients.users_and_roles import Access, Permission
from tests.unit.recovery.data_dir.synthetic import write_snapshot

KINDS = ("read", "write", "readwrite")


@dataclass
class Etcd:
    """The authentication state of a cluster or a snapshot.

    Attributes:
        rejected: The words at the start of the commands that fail. If there are none,
            every command and query fails.
    """

    on: bool = False
    users: dict[str, list[str]] = field(default_factory=dict)
    roles: dict[str, list[Permission]] = field(default_factory=dict)
    passwords: dict[str, str] = field(default_factory=dict)
    revision: int = field(default=1, compare=False)
    rejected: tuple[str, ...] = field(default=("none",), compare=False)

    def access(self, names) -> Access:
        users = {name: [*self.users[name]] for name in self.users.keys() & names}
        roles = {name: [*self.roles[name]] for name in self.roles.keys() & names}
        return Access(self.on, users, roles, frozenset(self.users.keys() - names))

    def accepts(self, login: Credentials) -> bool:
        is_checked = self.on and login.user
        return not is_checked or self.passwords.get(login.user) == login.password

    def execute(self, *words: str, password: str = "") -> str:
        """Apply one command, or raise ``LookupError`` or ``ValueError``."""
        if words[: len(self.rejected)] == self.rejected:
            raise ValueError("rejected")
        match words:
            case "auth", "status", "--write-out=json":
                return json.dumps({"authRevision": self.revision})
            case "user", "get", name:
                return str(self.users[name])
            case "auth", "enable":
                self.on = "root" in self.users["root"]
            case "auth", "disable":
                self.on = False
            case "user", "add", name, login if name not in self.users:
                self.users[name] = []
                if login != "--no-password":
                    self.passwords[name] = password
            case "user", "passwd", name, _ if name in self.users:
                self.passwords[name] = password
            case "user", "delete", name:
                del self.users[name]
                self.passwords.pop(name, None)
            case "user", "grant-role", name, role if role in ("root", *self.roles):
                self.users[name] = sorted({*self.users[name], role})
            case "user", "revoke-role", name, role:
                self.users[name].remove(role)
            case "role", "add", name if name not in self.roles:
                self.roles[name] = []
            case "role", "delete", name:
                del self.roles[name]
                for roles in self.users.values():
                    roles[:] = [role for role in roles if role != name]
            case "role", "grant-permission", "--prefix=true", name, kind, "--", key:
                others = [old for old in self.roles[name] if old.key != key.encode()]
                self.roles[name] = [*others, prefix(key, kind)]
            case "role", "revoke-permission", "--prefix=true", name, "--", key:
                self.revoke(name, key.encode(), range_end(key.encode()))
            case _:
                raise ValueError(f"cannot run {words}")
        self.revision += 1
        return ""

    def revoke(self, role: str, key: bytes, end: bytes) -> None:
        granted = self.roles[role]
        del granted[[(old.key, old.end) for old in granted].index((key, end))]

    def host(self, name: str, login: Credentials) -> SimpleNamespace:
        """Return a member's host, on which etcdctl logs in as ``login``."""

        def run(script: str, *words: str, stdin: bytes = b"", **_) -> CommandResult:
            if not self.accepts(login):
                return CommandResult(1, "", "Error: invalid user ID or password", 0.0)
            try:
                output = self.execute(*words, password=stdin.decode().strip())
            except (LookupError, ValueError) as error:
                return CommandResult(1, "", f"Error: {error}", 0.0)
            return CommandResult(0, output, "", 0.0)

        return SimpleNamespace(name=name, credentials=login, run_with_credentials=run)

    def save(self, path: Path, keys=()) -> Snapshot:
        """Write a snapshot, with the passwords in place of their hashes."""
        users = []
        for name, granted in sorted(self.users.items()):
            password = (2, self.passwords.get(name, "").encode())
            roles = ((3, role.encode()) for role in granted)
            users.append((name.encode(), message(password, *roles)))
        return write_snapshot(
            path,
            keys,
            auth=[
                (b"authEnabled", bytes([self.on])),
                (b"authRevision", self.revision.to_bytes(8)),
            ],
            authUsers=users,
            authRoles=[
                (name.encode(), message(*((2, _encode(item)) for item in granted)))
                for name, granted in sorted(self.roles.items())
            ],
        )


class Editor:
    """A ``SnapshotEditor`` without etcd. ``saved`` is the state that it has written."""

    def __init__(self, original: Etcd) -> None:
        self.saved = original
        self._etcd = deepcopy(original)

    @contextmanager
    def open(self, locator, snapshot: Snapshot):
        assert locator.run and locator.work.is_dir() and snapshot.path.exists()
        yield self

    def delete_user(self, user: str) -> None:
        self._etcd.execute("user", "delete", user)

    def delete_role(self, role: str) -> None:
        self._etcd.execute("role", "delete", role)

    def revoke_role(self, user: str, role: str) -> None:
        self._etcd.execute("user", "revoke-role", user, role)

    def revoke_permission(self, role: str, key: bytes, end: bytes) -> None:
        self._etcd.revoke(role, key, end)

    def enable_authentication(self, password: str) -> None:
        assert len(password) >= 32
        self._etcd.passwords.setdefault("root", password)
        self._etcd = replace(self._etcd, on=True)
        self._etcd.users["root"] = ["root"]

    def save(self, path: Path) -> SimpleNamespace:
        self.saved = self._etcd
        info = self._etcd.save(path).info
        return SimpleNamespace(path=path, info=info, auth_revision=1, last_entry=0)


def prefix(key: str, kind: str = "read") -> Permission:
    return Permission(KINDS.index(kind), key.encode(), range_end(key.encode()))


def _encode(permission: Permission) -> bytes:
    return message((1, permission.kind), (2, permission.key), (3, permission.end))
