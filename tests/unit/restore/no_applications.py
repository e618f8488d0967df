"""Stands for ``Handover.plan`` where a test has no snapshot to read."""

from dataclasses import dataclass
from typing import Any


@dataclass
class NoApplications:
    run: Any
    old: Any
    snapshot: Any
    as_it_is: bool = False
    lines = postgres = ()

    def patroni_is_unknown(self):
        return ()

    def data(self, work):
        return self.snapshot

    def finish(self, waits):
        return []
