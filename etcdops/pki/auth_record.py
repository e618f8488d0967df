"""Record in pki.dir whether the cluster's authentication is enabled.

The setting itself is part of etcd's data, so restoring an older snapshot reverts it,
and it is lost with the hosts. This record tells a restore what to return to.
"""

from pathlib import Path
from typing import Self

from pydantic import BaseModel, ConfigDict, ValidationError

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.pki.layout import PkiDir

FILE = "authentication.json"


class AuthRecord(BaseModel):
    """The last known state of authentication. The default means that none is known.

    Attributes:
        users: The users that were created manually, as last seen while it was enabled.
        disabled_at: etcd's auth revision after auth-disable, or 0 if it is unknown.
            That revision counts the changes to users and roles, and each disabling.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    enabled: bool = False
    users: tuple[str, ...] = ()
    disabled_at: int = 0

    @classmethod
    def read(cls, pki: PkiDir) -> Self:
        """Read the record. A damaged one counts as enabled, which opens no access."""
        content = pki.read(FILE)
        if content is None:
            return cls()
        try:
            return cls.model_validate_json(content)
        except ValidationError:
            return cls(enabled=True)

    def write(self, pki: Path) -> None:
        content = f"{self.model_dump_json(indent=2)}\n".encode()
        if files := atomic_file.outdated([NewFile(pki / FILE, content, 0o644)]):
            atomic_file.create_secret_dir(pki)
            with atomic_file.locked(pki):
                atomic_file.write(files)
