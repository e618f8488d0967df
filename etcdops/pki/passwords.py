"""The passwords that an application has had, in pki.dir.

They say which of two passwords is the newer one, which the date of a file cannot:
every copy has another.
"""

from __future__ import annotations

from pathlib import Path

from etcdops.pki.folder import CLIENTS

PASSWORD = "password"  # noqa: S105 - the name of a file
FORMER = "former-passwords"  # one on a line; etcd takes none of them any more


def of_application(pki: Path, name: str) -> set[bytes]:
    """Its present password and all earlier ones, also from before a revocation."""
    folders = [pki / CLIENTS / name, *pki.glob(f"revoked/{name}-????????T??????Z")]
    files = [folder / file for folder in folders for file in (PASSWORD, FORMER)]
    contents = [file.read_bytes() for file in files if file.exists()]
    return {line for content in contents for line in content.splitlines() if line}


def counts(pki: Path) -> dict[str, int]:
    """How many passwords each application has had, if it has one."""
    names = sorted(file.parent.name for file in pki.glob(f"{CLIENTS}/*/{PASSWORD}"))
    return {name: len(of_application(pki, name)) for name in names}
