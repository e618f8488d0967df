"""The three questions that each known application answers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, Self

from etcdops.errors import Reason, Refused
from etcdops.etcd.key_format import KeyValue
from etcdops.runs.effects import Effect
from etcdops.runs.run import Run

KeysByName = Mapping[str, KeyValue]


@dataclass(frozen=True)
class Recovered:
    """How an application is after a change. ``to_do`` is for the operator, in order."""

    works: bool
    words: str
    to_do: Sequence[Reason] = ()


class KnownApplication(Protocol):
    @classmethod
    def find(cls, keys: KeysByName) -> Self | None:
        """Are you in this cluster, or in this backup?"""

    def harm(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        """What would this do to you? Each ``Reason`` is a warning."""

    def wait(self, run: Run, seconds: float | None = None) -> Iterator[Recovered]:
        """Do you work again? It waits for so many ``seconds``, or else for as long as
        the application may need."""
