"""Check host keys against OpenSSH's known_hosts file, and add new ones to it.

The format is described in sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT". Hashed names,
wildcards, negation, ``[host]:port``, ``@revoked`` and ``@cert-authority`` work as in
``ssh``, and the system-wide file is read in addition to the user's. Invalid lines are
skipped, so that one of them does not invalidate the whole file.
"""

import base64
import errno
import fcntl
import hashlib
import hmac
import os
import re
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from etcdops import atomic_file
from etcdops.config.settings import SshSection
from etcdops.errors import LoginFailed
from etcdops.remote.ssh.host_certificate import authority_for

SYSTEM = Path("/etc/ssh/ssh_known_hosts")
NO_FILE = Path(os.devnull)
# Matches the host names, key type and key. Lines with unsupported types are ignored.
LINE = re.compile(
    r"\s*(?:@(revoked|cert-authority)\s+)?([^\s@#]\S*)"
    r"\s+(ssh-ed25519|ecdsa-sha2-nistp(?:256|384|521)|ssh-rsa)\s+(\S+).*"
)
# The name of a server on a port other than 22.
NAME_WITH_PORT = re.compile(r"^\[(.+)\]:(\d+)$")


@dataclass(frozen=True)
class HostKey:
    """A public host key: its type, and the key in wire format."""

    type: str
    blob: bytes

    @property
    def fingerprint(self) -> str:
        """The fingerprint as ``ssh-keygen -l`` prints it."""
        digest = hashlib.sha256(self.blob).digest()
        encoded = base64.b64encode(digest).decode().rstrip("=")
        return f"{self.type} SHA256:{encoded}"


@dataclass(frozen=True)
class KnownHost:
    """An entry in a known_hosts file."""

    path: Path
    line: int
    marker: str | None
    names: list[str]
    key: HostKey

    @property
    def revoked(self) -> bool:
        return self.marker == "revoked"

    @property
    def is_authority(self) -> bool:
        return self.marker == "cert-authority"

    def __str__(self) -> str:
        return f"{self.path}:{self.line}"

    def covers(self, name: str) -> bool:
        """Return whether this entry applies to ``name``.

        The name must match at least one pattern and none of the negated patterns.
        """
        matches = [
            pattern
            for pattern in self.names
            if _matches(pattern.removeprefix("!"), name)
        ]
        return bool(matches) and not any(name.startswith("!") for name in matches)


def _matches(pattern: str, name: str) -> bool:
    if pattern.startswith("|1|"):
        try:
            salt, digest = (
                base64.b64decode(part, validate=True) for part in pattern[3:].split("|")
            )
        except ValueError:
            return False
        return hmac.compare_digest(hmac.digest(salt, name.encode(), "sha1"), digest)
    # fnmatch would misread the brackets in "[host]:port".
    regex = re.escape(pattern.lower()).replace(r"\*", ".*").replace(r"\?", ".")
    return re.fullmatch(regex, name) is not None


def parse(text: str, path: Path) -> list[KnownHost]:
    """Parse ``text``, the contents of ``path``, skipping invalid lines."""
    entries = []
    for number, line in enumerate(text.splitlines(), 1):
        if match := LINE.fullmatch(line):
            marker, names, kind, encoded = match.groups()
            with suppress(ValueError):
                key = HostKey(kind, base64.b64decode(encoded, validate=True))
                entries.append(KnownHost(path, number, marker, names.split(","), key))
    return entries


def known_hosts_name(host: str, port: int) -> str:
    """Return the name under which known_hosts lists ``host`` and ``port``."""
    return host.lower() if port == 22 else f"[{host.lower()}]:{port}"


@dataclass(frozen=True)
class KnownHosts:
    """The known_hosts files for a host, and what to do if they do not list it.

    As in ``ssh``, names are looked up and saved in lowercase, even if a HostKeyAlias
    has uppercase letters.

    Attributes:
        path: The user's first file, to which new keys are added.
        accept_new: Whether to accept the key of an unknown host.
        other_paths: The user's other files.
        system_paths: The system-wide files.
    """

    path: Path
    accept_new: bool
    other_paths: Sequence[Path] = ()
    system_paths: Sequence[Path] = ()

    def types(self, name: str) -> list[str]:
        """Return the types of the known keys for ``name``.

        If a server has several keys, we must negotiate one of these types.
        """
        entries = [entry for entry in self._read() if not entry.marker]
        for wanted in (name.lower(), _strip_port(name.lower())):
            if types := [entry.key.type for entry in entries if entry.covers(wanted)]:
                return types
        return []

    def has_authority(self, name: str) -> bool:
        """Return whether a CA is trusted for ``name``, so that it needs no entry."""
        return any(entry.is_authority for entry in self._for_any_port(name.lower()))

    def check(self, name: str, key: HostKey, certificate: bytes = b"") -> None:
        """Verify that ``key`` belongs to ``name``, adding it if new keys are accepted.

        ``certificate`` is the one in which the host presented the key, if any. Raise
        ``LoginFailed`` if the key is revoked, has changed, or is new and not accepted.
        """
        name = name.lower()
        if self._is_certified(name, key, certificate) or self._is_known(name, key):
            return
        if not self.accept_new:
            server = NAME_WITH_PORT.sub(r"-p \2 \1", name)
            raise LoginFailed(
                f"the host key {key.fingerprint} of {name} is not in {self.path}",
                hint=(
                    "check ssh.known_hosts in config.yaml; if it is correct, display"
                    " the fingerprints on the host's console:"
                    " `cat /etc/ssh/ssh_host_*_key.pub | ssh-keygen -lf -`; if one of"
                    " them matches, add the key:"
                    f" `ssh-keyscan {server} >> {shlex.quote(str(self.path))}`"
                ),
            )
        if self.path == NO_FILE:
            return
        try:
            self._add(name, key)
        except OSError as error:
            raise LoginFailed(
                f"could not add the host key of {name} to {self.path}:"
                f" {error.strerror}",
                hint=(
                    "make the file writable, or set ssh.known_hosts in config.yaml to"
                    " another one"
                ),
            ) from None

    def _read(self) -> list[KnownHost]:
        entries: list[KnownHost] = []
        for path in (self.path, *self.other_paths, *self.system_paths):
            try:
                text = path.read_text(encoding="utf-8", errors="replace")
                entries += parse(text, path)
            except FileNotFoundError:
                continue
            except OSError as error:
                if path in self.system_paths:  # ssh also ignores this error
                    continue
                hint = "make it readable, or change ssh.known_hosts in config.yaml"
                raise LoginFailed(f"{path}: {error.strerror}", hint=hint) from None
        return entries

    def _for_any_port(self, name: str) -> list[KnownHost]:
        host = _strip_port(name)
        return [
            entry for entry in self._read() if entry.covers(name) or entry.covers(host)
        ]

    def _is_certified(self, name: str, key: HostKey, certificate: bytes) -> bool:
        """Return whether a trusted CA has signed the key, and the key is not revoked.

        Raise ``LoginFailed`` if the CA is revoked, even if the key itself is known.
        """
        if not certificate:
            return False
        authority = authority_for(certificate, _strip_port(name), time.time())
        entries = self._for_any_port(name)
        revoked = {entry.key.blob: entry for entry in entries if entry.revoked}
        if authority in revoked:
            raise LoginFailed(
                f"the CA that certified the host key of {name} is revoked"
                f" ({revoked[authority]})",
                hint=(
                    "another machine may be impersonating this host; otherwise, give"
                    " the host a certificate from a trusted CA"
                ),
            )
        trusted = {entry.key.blob for entry in entries if entry.is_authority}
        return authority in trusted and key.blob not in revoked

    def _is_known(self, name: str, key: HostKey) -> bool:
        """Return True if the key is known, and False if the host is new.

        Raise ``LoginFailed`` if the key is revoked or has changed.
        """
        entries = [entry for entry in self._read() if not entry.is_authority]
        host_entries = [entry for entry in entries if entry.covers(name)]
        if not host_entries:
            # Like ssh, accept an entry without the port if it has the same key.
            host = _strip_port(name)
            host_entries = [
                entry for entry in entries if entry.key == key and entry.covers(host)
            ]
        matching = [entry for entry in host_entries if entry.key == key]
        for entry in matching:
            if entry.revoked:
                raise LoginFailed(
                    f"the host key {key.fingerprint} of {name} is revoked ({entry})",
                    hint=(
                        "the key may have been stolen: generate new host keys on that"
                        " host before you continue"
                    ),
                )
        conflicting = [entry for entry in host_entries if not entry.revoked]
        if matching or not conflicting:
            return bool(matching)
        raise LoginFailed(
            f"the host key of {name} has changed: it presents {key.fingerprint}, but"
            f" {', '.join(map(str, conflicting))} has a different key",
            hint=(
                "another machine may be impersonating this host. If the host was"
                " reinstalled, verify the new fingerprint on its console, then remove"
                " the old key:"
                f" `ssh-keygen -f {shlex.quote(str(conflicting[0].path))}"
                f" -R '{name}'`"
            ),
        )

    def _add(self, name: str, key: HostKey) -> None:
        """Append an entry to the file.

        A file lock keeps other threads and processes from adding the same host
        concurrently.
        """
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.path.touch(0o600)
        with self.path.open("ab", buffering=0) as file:
            # Some network file systems do not support locks. At worst, a host is then
            # added twice.
            with suppress(OSError):
                fcntl.flock(file, fcntl.LOCK_EX)
            # Another thread or process may have added the key in the meantime.
            if self._is_known(name, key):
                return
            contents = self.path.read_bytes()
            separator = "" if contents.endswith(b"\n") or not contents else "\n"
            encoded = base64.b64encode(key.blob).decode()
            line = f"{separator}{name} {key.type} {encoded}\n".encode()
            if file.write(line) != len(line):
                # A truncated key would look like a conflicting key for this host.
                file.truncate(len(contents))
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            atomic_file.sync_file(file)
        atomic_file.sync(self.path.parent)


def known_hosts_for(
    ssh: SshSection,
    resolve: Callable[[str], Path],
    settings: Mapping[str, Any],
    expand: Callable[[str], Path],
) -> KnownHosts:
    """Return how to check a host's key: as config.yaml says, or else as ``ssh`` does.

    Args:
        resolve: Resolves a path from config.yaml.
        settings: The host's settings from ``ssh -G``.
        expand: Resolves a path from ``settings``.
    """
    checking = settings.get("stricthostkeychecking", "ask")
    is_strict = checking in {"true", "yes"}
    if "host_keys" in ssh.model_fields_set:
        is_strict = ssh.host_keys == "strict"
    paths = [*map(expand, settings.get("userknownhostsfile", ()))]
    # Where ssh would ask at every login, we trust the first key, and so must save it.
    must_save = checking == "ask" and paths[:1] == [NO_FILE]
    if "known_hosts" in ssh.model_fields_set:
        paths = [resolve(ssh.known_hosts)]
    elif must_save or not paths:
        paths.insert(0, resolve(ssh.known_hosts))
    system_paths = [*map(expand, settings.get("globalknownhostsfile", ()))]
    return KnownHosts(paths[0], not is_strict, paths[1:], system_paths or [SYSTEM])


def _strip_port(name: str) -> str:
    return NAME_WITH_PORT.sub(r"\1", name)
