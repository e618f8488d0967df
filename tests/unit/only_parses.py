"""The program, up to the point where it would run a task."""

from __future__ import annotations

from etcdops.cli.program import Inv


class OnlyParses(Inv):
    def execute(self) -> None:
        pass
