"""The outcome of an operation on several hosts: a result or an error for each."""

from collections.abc import Callable, Collection, Mapping

from etcdops.errors import HostsFailed, OpsError


class HostResults[T](dict[str, T]):
    """The results of the hosts that succeeded, by host name.

    Attributes:
        errors: The errors of the hosts that failed, by host name.
        names: The names of all hosts, in their original order.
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
        """Raise ``HostsFailed`` if any host failed."""
        if self.errors:
            raise HostsFailed([*self.errors.values()], hint=hint)

    def map[U](self, transform: Callable[[T], U]) -> HostResults[U]:
        """Return a copy with ``transform`` applied to each result. Errors are kept."""
        return HostResults(
            {
                name: self.errors.get(name) or transform(self[name])
                for name in self.names
            }
        )

    def without(self, names: Collection[str]) -> HostResults[T]:
        """Return a copy without the results and errors of the hosts in ``names``."""
        return HostResults(
            {
                name: self.errors.get(name) or self[name]
                for name in self.names
                if name not in names
            }
        )
