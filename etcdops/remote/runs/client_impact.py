"""What a plan does to the clients of the cluster. applications/ says what that means
for each application that we know."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto


class ClientImpact(Enum):
    START = auto()  # of members that were down
    INTERRUPTION = auto()  # a member comes, goes or changes, and the others serve
    RESTARTS = auto()  # of members, one at a time
    OUTAGE = auto()  # until somebody starts the cluster again
    COMPACTION = auto()  # old revisions can no longer be read or watched
    CLOSED_PORT = auto()
    CLOSED_HTTP = auto()
    CLOSED_HTTPS = auto()
    NEW_CA = auto()  # a rotation begins or goes on; the next two are its stages
    NEW_CA_SIGNS = auto()
    OLD_CA_ENDS = auto()


@dataclass(frozen=True)
class NewLogin:
    """Clients of the keys that begin so need a password that they do not have yet."""

    prefix: str = ""


@dataclass(frozen=True)
class Revoked:
    """The client of this name, whose keys begin so, loses its access for good."""

    name: str
    prefix: str


@dataclass(frozen=True)
class OldValues:
    """These keys get values of the past, while the cluster serves."""

    keys: frozenset[bytes] = field(repr=False)


@dataclass(frozen=True)
class KeyEdit:
    """The operator writes or deletes this key, or deletes all that begin so."""

    key: bytes
    is_prefix: bool = False

    def touches(self, directory: str) -> bool:
        start = directory.encode()
        covers_prefix = self.is_prefix and start.startswith(self.key)
        return covers_prefix or self.key.startswith(start)


Effect = ClientImpact | NewLogin | Revoked | OldValues | KeyEdit
