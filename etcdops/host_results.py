"""What work on several hosts has given: the answers of some, and the errors of the
others."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import TypeVar

from etcdops.errors import HostsFailed, OpsError

T = TypeVar("T")
U = TypeVar("U")


class HostResults(dict[str, T]):
    """The answers by the name of the host.

    ``errors`` has the hosts that gave none, ``names`` has all of them.
    """

    def __init__(self, results: Mapping[str, T | OpsError]) -> None:
        super().__init__()
        self.errors: dict[str, OpsError] = {}
        self.names = tuple(results)
        for name, result in results.items():
            if isinstance(result, OpsError):
                self.errors[name] = result
            else:
                self[name] = result

    def raise_errors(self, hint: str = "") -> None:
        """Raise ``HostsFailed`` if any host gave no answer."""
        if self.errors:
            raise HostsFailed([*self.errors.values()], hint=hint)

    def map(self, transform: Callable[[T], U]) -> HostResults[U]:
        """The same errors, and what ``transform`` makes of each answer."""
        return HostResults(
            {
                name: self.errors.get(name) or transform(self[name])
                for name in self.names
            }
        )

    def without(self, names: Collection[str]) -> HostResults[T]:
        """The answers and errors of the other hosts."""
        return HostResults(
            {
                name: self.errors.get(name) or self[name]
                for name in self.names
                if name not in names
            }
        )
