"""Compare the application passwords in a snapshot with those in pki.dir."""

from enum import Enum, auto
from pathlib import Path

import bcrypt

from etcdops.formats.etcd_state.snapshots import password_hashes_in
from etcdops.pki import passwords
from etcdops.pki.keystore import Keystore
from etcdops.tasks.clients import application


class PasswordMatch(Enum):
    """Which of an application's passwords a snapshot has, compared with pki.dir."""

    PRESENT = auto()
    FORMER = auto()
    UNKNOWN = auto()  # possibly newer than the one in pki.dir


def compare(keystore: Keystore, snapshot: Path) -> dict[str, PasswordMatch]:
    """Classify the password of each application that has one in both places."""
    hashes = password_hashes_in(snapshot)
    result = {}
    for client in application.read_all(keystore):
        name = client.name
        current = application.read_password(keystore, name).encode()
        hashed = hashes.get(name.encode())
        if not (client.kind.uses_gateway and current and hashed):
            continue
        former = passwords.known_passwords(keystore.directory, name) - {current}
        if _matches(current, hashed):
            result[name] = PasswordMatch.PRESENT
        elif any(_matches(password, hashed) for password in former):
            result[name] = PasswordMatch.FORMER
        else:
            result[name] = PasswordMatch.UNKNOWN
    return result


def with_other_login(keystore: Keystore, snapshot: Path) -> list[str]:
    """Return the applications that have gained or given up a password since then."""
    hashes = password_hashes_in(snapshot)
    names = []
    for client in application.read_all(keystore):
        hashed = hashes.get(client.name.encode())
        if hashed is None:
            continue
        if client.kind.uses_gateway:
            current = application.read_password(keystore, client.name)
            has_changed = bool(current) and not hashed
        else:
            former = passwords.known_passwords(keystore.directory, client.name)
            has_changed = any(_matches(password, hashed) for password in former)
        if has_changed:
            names.append(client.name)
    return names


def _matches(password: bytes, hashed: bytes) -> bool:
    try:
        return bcrypt.checkpw(password, hashed)
    except ValueError:  # the password is too long, or the hash is invalid
        return False
