"""The state of a whole cluster, from which its repair is planned."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from etcdops.errors import Reason
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.runtime import MANAGED_UNIT, Runtime
from etcdops.tasks.repair.membership import Membership

RENEWABLE = "renewable-certificate"  # the kind of expiry that distribute alone repairs


@dataclass(frozen=True)
class RestoreSource:
    """What a restore would start from.

    Attributes:
        arguments: The arguments for the restore task; empty if there is no backup.
        end: The time or revision of the last write that it has, if known.
        obstacle: What the operator must correct first, such as an unreadable store.
        size: The size of the newest backup in bytes, or 0 if there is none.
        label: What the operator should know about this choice.
    """

    arguments: tuple[str, ...] = ("latest",)
    end: str = ""
    obstacle: Reason | None = None
    size: int = 0
    label: str = ""


@dataclass(frozen=True)
class ClusterState(Membership):
    """Everything that a repair depends on.

    Attributes:
        runtimes: What runs each reachable member.
        has_formed: Whether any reachable host shows that a member has ever joined.
        closed_ports: The ports that the members cannot reach, if any is a peer port.
        expired: The expired certificates that the members need.
        full_disks: The members that are still running on a full disk.
        hazards: The running members that must not restart with their settings.
        stalled: The hosts on which SSH works, but a command did not finish.
        decisions: The problems that the operator must resolve before any repair, such
            as a split brain, each with its own hint.
    """

    runtimes: Mapping[str, Runtime] = field(default_factory=dict)
    has_formed: bool = True
    closed_ports: Sequence[ClosedPort] = ()
    expired: Sequence[Reason] = ()
    full_disks: Sequence[Reason] = ()
    hazards: Sequence[Reason] = ()
    stalled: Sequence[str] = ()
    decisions: Sequence[Reason] = ()
    backup: RestoreSource = RestoreSource()

    @cached_property
    def alarms(self) -> set[str]:
        return {kind for view in self.views.values() for kind in view.alarm_kinds}

    def runtime_of(self, name: str) -> Runtime:
        return self.runtimes.get(name, MANAGED_UNIT)

    @property
    def runtime(self) -> Runtime:
        """The runtime that limits the tasks, which all members must support."""
        adopted = (runtime for runtime in self.runtimes.values() if runtime.is_adopted)
        return next(adopted, MANAGED_UNIT)
