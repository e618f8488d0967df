"""Check host keys against OpenSSH's known_hosts file, and add new ones to it.

The format is described in sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT". Hashed names,
wildcards, negation, ``[host]:port`` and ``@revoked`` work as in ``ssh``. Lines with
``@cert-authority`` are ignored, because host certificates are not supported. Invalid
lines are ignored as well, so that one of them does not hide the others. The system's
own file, ``SYSTEM``, counts beside the user's, as in ``ssh``.
"""

from __future__ import annotations

import base64
import binascii
import errno
import fcntl
import hashlib
import hmac
import os
import re
import shlex
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import HostError

SYSTEM = Path("/etc/ssh/ssh_known_hosts")
# Names, type and key, with the types that servers use with us. Other lines are ignored.
LINE = re.compile(
    r"\s*(@revoked\s+)?([^\s@#]\S*)"
    r"\s+(ssh-ed25519|ecdsa-sha2-nistp(?:256|384|521)|ssh-rsa)\s+(\S+).*"
)
# the name of a server that is not at port 22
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
    """A line of a file with a key."""

    path: Path
    line: int
    revoked: bool
    names: list[str]
    key: HostKey

    def __str__(self) -> str:
        return f"{self.path}:{self.line}"

    def covers(self, name: str) -> bool:
        """Whether the line is for ``name``. If a negated pattern matches, it is not."""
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
    """The lines with a key in ``text``, which is the content of ``path``."""
    entries = []
    for number, line in enumerate(text.splitlines(), 1):
        if match := LINE.fullmatch(line):
            revoked, names, kind, encoded = match.groups()
            with suppress(binascii.Error):
                key = HostKey(kind, base64.b64decode(encoded, validate=True))
                entries.append(
                    KnownHost(path, number, bool(revoked), names.split(","), key)
                )
    return entries


def known_hosts_name(host: str, port: int) -> str:
    """The name in known_hosts of the server at ``host`` and ``port``."""
    return host.lower() if port == 22 else f"[{host.lower()}]:{port}"


class KnownHosts:
    """The known_hosts file at ``path``. With ``accept_new``, keys of new hosts are
    added to it.

    A name may have capitals (HostKeyAlias). As in ``ssh``, it is looked up and saved in
    lower case.
    """

    def __init__(self, path: Path, *, accept_new: bool) -> None:
        self._path = path
        self._accept_new = accept_new

    def types(self, name: str) -> list[str]:
        """The types of the known keys of ``name``.

        A server with several keys must be asked for one of these.
        """
        entries = [entry for entry in self._read() if not entry.revoked]
        for wanted in (name.lower(), _strip_port(name.lower())):
            if types := [entry.key.type for entry in entries if entry.covers(wanted)]:
                return types
        return []

    def check(self, name: str, key: HostKey) -> None:
        """Check that ``key`` is the key of ``name``.

        ``HostError`` if it is revoked, has changed or is not accepted.
        """
        name = name.lower()
        if self._is_known(name, key):
            return
        if not self._accept_new:
            server = NAME_WITH_PORT.sub(r"-p \2 \1", name)
            raise HostError(
                f"the host key {key.fingerprint} of {name} is not in {self._path}",
                hint=(
                    "correct ssh.known_hosts in config.yaml; or compare the key on the"
                    " host's console:"
                    " `cat /etc/ssh/ssh_host_*_key.pub | ssh-keygen -lf -`; if it is"
                    " the same, add it:"
                    f" `ssh-keyscan {server} >> {shlex.quote(str(self._path))}`"
                ),
            )
        try:
            self._add(name, key)
        except OSError as error:
            raise HostError(
                f"the host key of {name} cannot be added to {self._path}:"
                f" {error.strerror}",
                hint=(
                    "make the file writable, or set ssh.known_hosts in config.yaml to"
                    " another one"
                ),
            ) from None

    def _read(self) -> list[KnownHost]:
        entries: list[KnownHost] = []
        for path in (self._path, SYSTEM):
            try:
                text = path.read_text(encoding="utf-8", errors="replace")
                entries += parse(text, path)
            except FileNotFoundError:
                continue
            except OSError as error:
                if path == SYSTEM:  # ssh does without it as well
                    continue
                hint = "make it readable, or change ssh.known_hosts in config.yaml"
                raise HostError(f"{path}: {error.strerror}", hint=hint) from None
        return entries

    def _is_known(self, name: str, key: HostKey) -> bool:
        """True if the key is known, False if the host is new.

        ``HostError`` if the key is revoked or has changed.
        """
        entries = self._read()
        host_entries = [entry for entry in entries if entry.covers(name)]
        if (
            not host_entries
        ):  # as for ssh, this key of the host without its port is enough
            host = _strip_port(name)
            host_entries = [
                entry for entry in entries if entry.key == key and entry.covers(host)
            ]
        matching = [entry for entry in host_entries if entry.key == key]
        for entry in matching:
            if entry.revoked:
                raise HostError(
                    f"the host key {key.fingerprint} of {name} is revoked ({entry})",
                    hint=(
                        "the key may be stolen: make new host keys on that host before"
                        " you go on"
                    ),
                )
        conflicting = [entry for entry in host_entries if not entry.revoked]
        if matching or not conflicting:
            return bool(matching)
        raise HostError(
            f"the host key of {name} has changed: it shows {key.fingerprint}, but"
            f" {', '.join(map(str, conflicting))} has another key",
            hint=(
                "another machine may pretend to be this host. If the host was"
                " installed again, compare the key on its console, then remove the old"
                f" one: `ssh-keygen -f {shlex.quote(str(conflicting[0].path))} -R '{name}'`"
            ),
        )

    def _add(self, name: str, key: HostKey) -> None:
        """Append a line.

        The lock keeps other threads and processes from adding the same host at the same
        time.
        """
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._path.touch(0o600)
        with self._path.open("ab", buffering=0) as file:
            # some shares have no locks; there, a host may be added twice
            with suppress(OSError):
                fcntl.flock(file, fcntl.LOCK_EX)
            # another thread or process has added it meanwhile
            if self._is_known(name, key):
                return
            contents = self._path.read_bytes()
            separator = "" if contents.endswith(b"\n") or not contents else "\n"
            encoded = base64.b64encode(key.blob).decode()
            line = f"{separator}{name} {key.type} {encoded}\n".encode()
            if file.write(line) != len(line):
                # a part of the key would look like another key of this host
                file.truncate(len(contents))
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _strip_port(name: str) -> str:
    return NAME_WITH_PORT.sub(r"\1", name)
