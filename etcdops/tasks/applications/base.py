"""The three questions that each known application answers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, Self, TypeVar

from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.remote.cluster import health_gate
from etcdops.remote.runs.client_impact import Effect
from etcdops.remote.runs.run import Run

KeysByName = Mapping[str, KeyValue]
T = TypeVar("T")
POLL_INTERVAL = 1.0  # seconds


@dataclass(frozen=True)
class RecoveryStatus:
    """How an application is after a change. ``to_do`` is for the operator, in order."""

    works: bool
    words: str
    to_do: Sequence[Reason] = ()


class KnownApplication(Protocol):
    @classmethod
    def find(cls, keys: KeysByName) -> Self | None:
        """Are you in this cluster, or in this backup?"""

    def assess_impact(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        """What would this do to you? Each ``Reason`` is a warning."""

    def wait(self, run: Run, seconds: float | None = None) -> Iterator[RecoveryStatus]:
        """Do you work again? It waits for so many ``seconds``, or else for as long as
        the application may need."""


def wait_at_most(
    run: Run,
    look: Callable[[], T],
    missing: Callable[[T], Sequence[Reason]],
    seconds: float,
) -> T:
    """Call ``look`` until nothing is ``missing`` or the time is up, and return its last
    result. An application that does not come is no failure of the task."""
    return health_gate.wait_until(
        run,
        look,
        missing,
        seconds=seconds,
        accept_on_timeout=lambda _: True,
        interval=lambda: POLL_INTERVAL,
    )
