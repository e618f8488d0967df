"""The passwords that an application has had, in pki.dir.

They say which of two passwords is the newer one, which the date of a file cannot:
every copy has another.
"""

from __future__ import annotations

from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.pki.layout import CLIENTS

PASSWORD = "password"  # noqa: S105 - the name of a file
FORMER_PASSWORDS = "former-passwords"  # one on a line; etcd takes none of them any more
OTHER_PASSWORDS = "other-passwords"  # how many another copy of pki.dir has made


def known_passwords(pki: Path, name: str) -> set[bytes]:
    """Its present password and all earlier ones, also from before a revocation."""
    directories = [pki / CLIENTS / name, *pki.glob(f"revoked/{name}-????????T??????Z")]
    files = [
        directory / file
        for directory in directories
        for file in (PASSWORD, FORMER_PASSWORDS)
    ]
    contents = [file.read_bytes() for file in files if file.exists()]
    return {line for content in contents for line in content.splitlines() if line}


def history(pki: Path, name: str) -> NewFile:
    """What to write before an application gets a new password."""
    lines = [line + b"\n" for line in sorted(known_passwords(pki, name))]
    return NewFile(pki / CLIENTS / name / FORMER_PASSWORDS, b"".join(lines), 0o600)


def counts(pki: Path) -> dict[str, int]:
    """How many passwords each application has had, if it has one."""
    names = sorted(file.parent.name for file in pki.glob(f"{CLIENTS}/*/{PASSWORD}"))
    return {
        name: len(known_passwords(pki, name)) + _other_copies_count(pki, name)
        for name in names
    }


def record_predecessors(pki: Path, name: str, count: int) -> None:
    """Note that the present password has come after ``count`` others, also if another
    copy of pki.dir has made some of them."""
    others = count + 1 - len(known_passwords(pki, name))
    if others > _other_copies_count(pki, name):
        path = pki / CLIENTS / name / OTHER_PASSWORDS
        with atomic_file.locked(pki):
            atomic_file.write([NewFile(path, b"%d\n" % others, 0o600)])


def _other_copies_count(pki: Path, name: str) -> int:
    """A damaged number counts as 0. This copy then seems older than it is, so it gets
    a warning, and cannot replace a newer password in the store."""
    try:
        return int((pki / CLIENTS / name / OTHER_PASSWORDS).read_bytes())
    except (FileNotFoundError, ValueError):
        return 0
