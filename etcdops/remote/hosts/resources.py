"""Resources, which describe a host's desired state, and the changes they require.

A resource is one item that a host should have, such as a file or a user. Each has:

* ``path``, which must be writable in order to change the resource.
* ``command``, the apply.sh command that makes the change.
* ``why(facts)``, which returns why a change is needed, or '' if none is.

``diff`` turns resources into a list of changes. --dry-run prints that list, and
``apply.push`` applies it.
"""

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from etcdops import paths
from etcdops.formats.etcd.flags import flag_for_variable
from etcdops.remote.hosts import redact
from etcdops.remote.hosts.facts import HostFacts, PathFact, differing_keys
from etcdops.remote.hosts.script_report import parse_conf

ROOT_OWNER = "root:root"
ETCD_OWNER = f"{paths.USER}:{paths.USER}"

Command = tuple[str, ...]


@dataclass(frozen=True)
class User:
    """The system account that etcd runs as."""

    path = paths.ACCOUNTS_FILE
    command = ("user",)

    def why(self, facts: HostFacts) -> str:
        return "" if facts.has_user else "new"

    def __str__(self) -> str:
        return f"user {paths.USER}"


@dataclass(frozen=True)
class Directory:
    path: str
    mode: int
    owner: str = ROOT_OWNER

    @property
    def command(self) -> Command:
        return ("dir", f"{self.mode:o}", self.owner, self.path)

    def why(self, facts: HostFacts) -> str:
        fact = facts.paths.get(self.path)
        return _metadata_difference(fact, "directory", self) if fact else "new"

    def __str__(self) -> str:
        return f"{self.path}/"


@dataclass(frozen=True)
class DataDirMount:
    """The location of the member's data.

    Unless ``directory`` is /var/lib/etcd itself, it is mounted there by a systemd mount
    unit with the given ``content``.
    """

    directory: str
    content: bytes
    path = paths.MOUNT

    @property
    def command(self) -> Command:
        return ("data-folder", self.directory)

    def why(self, facts: HostFacts) -> str:
        return "" if facts.data_path == self.directory else f"was {facts.data_path}"

    def __str__(self) -> str:
        return f"store the data in {self.directory}"


@dataclass(frozen=True)
class WalDir:
    """The directory in which a new member's WAL directory is created."""

    path: str

    @property
    def command(self) -> Command:
        return ("wal-folder", self.path)

    def why(self, facts: HostFacts) -> str:
        return "" if facts.wal_path == self.path else "new"

    def __str__(self) -> str:
        return f"store the write-ahead log in {self.path}"


@dataclass(frozen=True)
class File:
    """A regular file.

    ``content`` is None in a dry run if it has yet to be generated, as with a new
    certificate.
    """

    path: str
    content: bytes | None
    mode: int = 0o644
    owner: str = ROOT_OWNER

    @property
    def command(self) -> Command:
        return ("file", f"{self.mode:o}", self.owner, self.path)

    def replaces_content(self, facts: HostFacts) -> bool:
        """Return whether the host has this file with different content."""
        fact = facts.paths.get(self.path)
        if fact is None:
            return False
        if self.content is None:
            return True
        digest = hashlib.sha256(self.content).hexdigest()
        return fact.kind == "file" and fact.sha256 != digest

    def why(self, facts: HostFacts) -> str:
        fact = facts.paths.get(self.path)
        if fact is None:
            return "new"
        if self.content is None:
            return "changed"  # a new certificate will be issued
        if self.replaces_content(facts):
            return self._difference(facts)
        # The content is correct, but rewriting the file records its digest. Otherwise
        # it would be reported as hand-edited forever.
        is_timer_file = any(self.path in files for files in paths.TIMER_FILES.values())
        if is_timer_file and facts.is_manually_edited(self.path):
            return "changed by hand"
        return _metadata_difference(fact, "file", self)

    def _difference(self, facts: HostFacts) -> str:
        changed = "changed"
        if facts.is_manually_edited(self.path):
            changed = "changed by hand, a copy is kept"
        if self.path != paths.CONF or not facts.conf or self.content is None:
            return changed
        old = facts.conf
        new = parse_conf(self.content.decode())
        settings = [
            _setting_difference(name, old.get(name), new.get(name))
            for name in differing_keys(old, new)
            if name.startswith("ETCD_")
        ]
        return ", ".join(settings) or changed

    def __str__(self) -> str:
        return self.path


@dataclass(frozen=True)
class Symlink:
    path: str
    target: str

    @property
    def command(self) -> Command:
        return ("link", self.target, self.path)

    def why(self, facts: HostFacts) -> str:
        fact = facts.paths.get(self.path)
        if fact is None:
            return "new"
        if fact.kind != "link":
            return f"was a {fact.kind}"
        return "" if fact.target == self.target else f"pointed to {fact.target}"

    def __str__(self) -> str:
        return f"{self.path} -> {self.target}"


@dataclass(frozen=True)
class Release:
    """An unpacked etcd release.

    ``sha256`` is the archive's checksum from config.yaml, or '' if none is set.
    """

    version: str
    sha256: str = ""
    path = paths.CURRENT

    @property
    def command(self) -> Command:
        return ("release", self.version)

    def why(self, facts: HostFacts) -> str:
        if self.version in facts.overwritten:
            other = facts.overwritten[self.version]
            return f"its binary is from {other}" if other else "it does not run"
        installed = facts.releases.get(self.version)
        if not installed:
            return "new"
        return "" if self.sha256 in {"", installed} else "from another archive"

    def __str__(self) -> str:
        return f"{paths.RELEASES}/{self.version}/"


@dataclass(frozen=True)
class Takeover:
    """The replacement of an adopted etcd with our own, keeping its data."""

    path = paths.DATA_DIR
    command = ("take-over",)

    def why(self, facts: HostFacts) -> str:
        runtime = facts.runtime
        if not runtime.is_adopted:
            return ""
        steps = ["stop it"]
        if runtime.data_dir != paths.DATA_DIR:
            steps.append(f"move its data from {runtime.data_dir}")
        if runtime.user != paths.USER:
            steps.append(f"change the owner from {runtime.user} to {paths.USER}")
        steps.append(f"keep its old configuration in {paths.CONF_DIR}/adopted/")
        return ", ".join(steps)

    def __str__(self) -> str:
        return "take over the existing etcd"


@dataclass(frozen=True)
class DaemonReload:
    """A systemd reload, needed when the loaded units differ from those on disk."""

    path = ""
    command = ("reload",)

    def why(self, facts: HostFacts) -> str:
        return "units changed on disk" if facts.unit.needs_reload else ""

    def __str__(self) -> str:
        return "systemctl daemon-reload"


@dataclass(frozen=True)
class Enabled:
    path = paths.UNIT
    command = ("enable",)

    def why(self, facts: HostFacts) -> str:
        return "" if facts.unit.enabled == "enabled" else "to start at boot"

    def __str__(self) -> str:
        return "systemctl enable etcd"


Resource = (
    User
    | Directory
    | DataDirMount
    | WalDir
    | File
    | Symlink
    | Release
    | Takeover
    | DaemonReload
    | Enabled
)


@dataclass(frozen=True)
class Change:
    resource: Resource
    why: str

    def __str__(self) -> str:
        return f"{self.resource}  ({self.why})"


def diff(desired: Iterable[Resource], facts: HostFacts) -> tuple[Change, ...]:
    """Return the changes that bring a host to its ``desired`` state, in order."""
    changes = [
        Change(resource, why) for resource in desired if (why := resource.why(facts))
    ]
    units = [change for change in changes if _is_unit(change.resource)]
    if units and not any(
        isinstance(change.resource, DaemonReload) for change in changes
    ):
        position = changes.index(units[-1]) + 1
        changes.insert(position, Change(DaemonReload(), "units changed"))
    return tuple(changes)


def facts_after(changes: Sequence[Change], facts: HostFacts) -> HostFacts:
    """Predict the host's file-related facts after ``changes`` are applied."""
    written = dict(facts.paths)
    conf = facts.conf
    for change in changes:
        match change.resource:
            case File(path, bytes(content), mode, owner):
                sha256 = hashlib.sha256(content).hexdigest()
                written[path] = PathFact("file", mode, owner, sha256)
                if path == paths.CONF:
                    conf = parse_conf(content.decode())
            case Directory(path, mode, owner):
                written[path] = PathFact("directory", mode, owner)
            case Symlink(path, target):
                written[path] = PathFact("link", 0o777, ROOT_OWNER, target=target)
    return replace(facts, paths=written, conf=conf)


def written_paths(changes: Sequence[Change]) -> list[str]:
    """Return the paths that ``changes`` write.

    Any change also writes to /opt, where apply.sh unpacks its input.
    """
    written = filter(None, (change.resource.path for change in changes))
    return [*written, paths.UNPACK_DIR] if changes else []


def _is_unit(resource: Resource) -> bool:
    return isinstance(resource, File) and resource.path.startswith(f"{paths.UNITS}/")


def _metadata_difference(fact: PathFact, kind: str, wanted: Directory | File) -> str:
    if fact.kind != kind:
        return f"was a {fact.kind}"
    if fact.mode != wanted.mode:
        return f"mode {fact.mode:o}, not {wanted.mode:o}"
    if fact.owner != wanted.owner:
        return f"owner {fact.owner}, not {wanted.owner}"
    return ""


def _setting_difference(name: str, old: str | None, new: str | None) -> str:
    flag = flag_for_variable(name)
    old = old and redact.variable_value(name, old)
    new = new and redact.variable_value(name, new)
    if new is None:
        return f"removes {flag} {old}"
    if old is None:
        return f"{flag} {new}"
    return f"{flag} {old} -> {new}"
