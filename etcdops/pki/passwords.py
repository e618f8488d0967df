"""The password history of each application in pki.dir.

The history determines which of two passwords is newer. Modification times cannot,
because they differ in every copy of pki.dir.
"""

from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.pki.layout import CLIENTS

PASSWORD = "password"  # noqa: S105 - the name of a file
FORMER_PASSWORDS = "former-passwords"  # one per line; all are invalid
OTHER_PASSWORDS = "other-passwords"  # the number set from other copies of pki.dir


def known_passwords(pki: Path, name: str) -> set[bytes]:
    """Return the application's current and former passwords.

    This includes passwords from before the application was last revoked.
    """
    directories = [pki / CLIENTS / name, *pki.glob(f"revoked/{name}-????????T??????Z")]
    files = [
        directory / file
        for directory in directories
        for file in (PASSWORD, FORMER_PASSWORDS)
    ]
    contents = [file.read_bytes() for file in files if local_files.exists(file)]
    return {line for content in contents for line in content.splitlines() if line}


def history(pki: Path, name: str) -> NewFile:
    """Return the history file to write before an application's password changes."""
    lines = [line + b"\n" for line in sorted(known_passwords(pki, name))]
    return NewFile(pki / CLIENTS / name / FORMER_PASSWORDS, b"".join(lines), 0o600)


def counts(pki: Path) -> dict[str, int]:
    """Return how many passwords each application has had, for those that use one."""
    names = sorted(file.parent.name for file in pki.glob(f"{CLIENTS}/*/{PASSWORD}"))
    return {
        name: len(known_passwords(pki, name)) + _other_copies_count(pki, name)
        for name in names
    }


def record_predecessors(pki: Path, name: str, count: int) -> None:
    """Record that ``count`` passwords preceded the current one.

    Some of them may have been set from a different copy of pki.dir.
    """
    others = count + 1 - len(known_passwords(pki, name))
    if others > _other_copies_count(pki, name):
        path = pki / CLIENTS / name / OTHER_PASSWORDS
        with atomic_file.locked(pki):
            atomic_file.write([NewFile(path, b"%d\n" % others, 0o600)])


def _other_copies_count(pki: Path, name: str) -> int:
    """Return how many of the passwords were set from other copies of pki.dir.

    A corrupt file counts as 0, which is safe. This copy then appears older than it is,
    so it triggers a warning and cannot replace a newer password in the store.
    """
    try:
        return int((pki / CLIENTS / name / OTHER_PASSWORDS).read_bytes())
    except FileNotFoundError, ValueError:
        return 0
