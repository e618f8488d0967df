"""A member's port that the port test has found closed; see ``remote.firewall``."""

from collections.abc import Collection
from dataclasses import dataclass

from etcdops.errors import Reason


@dataclass(frozen=True)
class ClosedPort:
    """A port that the members in ``sources`` cannot reach.

    Attributes:
        target: The member's name and the port number.
        is_harmful: False for a client port that may be intentionally closed to members
            but open to clients.
        opened_by_deploy: Whether the host is missing a rule that etcdops would add.
        rule_hint: How to add the rule that the host's firewall is missing, or '' if
            the cause is unknown.
    """

    target: tuple[str, int]
    reason: Reason
    is_for_peers: bool
    sources: Collection[str]
    is_harmful: bool
    opened_by_deploy: bool
    rule_hint: str = ""

    def concerns(self, name: str) -> bool:
        return name == self.reason.host or (self.is_for_peers and name in self.sources)
