"""A variant of the CLI that parses its arguments but does not run any task."""

from etcdops.cli.program import Inv


class ParseOnlyInv(Inv):
    def execute(self) -> None:
        pass
