"""The interface that each known application implements."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, Self

from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.remote.cluster import health_gate
from etcdops.remote.runs.client_impact import Effect
from etcdops.remote.runs.run import Run

KeysByName = Mapping[str, KeyValue]
POLL_INTERVAL = 1.0  # seconds


@dataclass(frozen=True)
class RecoveryStatus:
    """The state of an application after a change.

    Attributes:
        works: Whether the application has recovered.
        words: A summary to show to the operator.
        to_do: The steps that remain for the operator, in order.
    """

    works: bool
    words: str
    to_do: Sequence[Reason] = ()


class KnownApplication(Protocol):
    @classmethod
    def find(cls, keys: KeysByName) -> Self | None:
        """Return the application if ``keys`` show that it uses etcd, or else None."""

    def assess_impact(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        """Yield warnings (``Reason``) and refusals for a planned ``effect``."""

    def wait(self, run: Run, seconds: float | None = None) -> Iterator[RecoveryStatus]:
        """Wait for the application to recover, and yield its status.

        ``seconds`` overrides the application's default timeout.
        """


def wait_at_most[T](
    run: Run,
    look: Callable[[], T],
    missing: Callable[[T], Sequence[Reason]],
    seconds: float,
) -> T:
    """Poll ``look`` until ``missing`` reports nothing or the timeout expires.

    Return the last result either way: an application that does not recover does not
    make the task fail.
    """
    return health_gate.wait_until(
        run,
        look,
        missing,
        seconds=seconds,
        accept_on_timeout=lambda _: True,
        interval=lambda: POLL_INTERVAL,
    )
