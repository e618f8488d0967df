"""The effects that a plan can have on the cluster's clients.

Tasks announce these effects before they happen, and ``tasks.applications`` works out
what they mean for each known application.
"""

from dataclasses import dataclass, field
from enum import Enum, auto


class ClientImpact(Enum):
    START = auto()  # members that were down are started
    INTERRUPTION = auto()  # a member joins, leaves or changes; the others keep serving
    RESTARTS = auto()  # a rolling restart
    OUTAGE = auto()  # the cluster is down until it is started again
    COMPACTION = auto()  # old revisions can no longer be read or watched
    CLOSED_PORT = auto()
    CLOSED_HTTP = auto()
    CLOSED_HTTPS = auto()
    NEW_CA = auto()  # a CA rotation starts or resumes; the next two are its stages
    NEW_CA_SIGNS = auto()
    OLD_CA_ENDS = auto()


@dataclass(frozen=True)
class NewLogin:
    """Clients of the keys under ``prefix`` will need a new password."""

    prefix: str = ""


@dataclass(frozen=True)
class Revoked:
    """The client ``name``, whose keys are under ``prefix``, is revoked permanently."""

    name: str
    prefix: str


@dataclass(frozen=True)
class OldValues:
    """These keys are reverted to earlier values while the cluster is serving."""

    keys: frozenset[bytes] = field(repr=False)


@dataclass(frozen=True)
class KeyEdit:
    """The operator writes or deletes ``key``, or deletes every key with that prefix."""

    key: bytes
    is_prefix: bool = False

    def touches(self, directory: str) -> bool:
        start = directory.encode()
        covers_prefix = self.is_prefix and start.startswith(self.key)
        return covers_prefix or self.key.startswith(start)


Effect = ClientImpact | NewLogin | Revoked | OldValues | KeyEdit
