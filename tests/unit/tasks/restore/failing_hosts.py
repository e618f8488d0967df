"""A fleet in which some hosts fail."""

from collections.abc import Callable
from typing import Any

from etcdops.errors import HostError
from tests.support.fakes.fleet import FakeFleet


class Fleet(FakeFleet):
    """Fake hosts; those named in ``broken`` fail every operation."""

    def __init__(self, *broken: str) -> None:
        super().__init__()
        self.broken = broken

    def _result(self, work: Callable[..., Any], name: str) -> Any:
        return (
            HostError("No space left on device", host=name)
            if name in self.broken
            else super()._result(work, name)
        )
