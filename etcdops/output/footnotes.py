"""Move advice out of a table's cells, into numbered footnotes below the table.

A command in a cell is hard to copy, and rows often need the same one::

    etcd01: its disk is slow [1]
    etcd02: its disk is slow [1]

    [1] use a faster disk
"""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from itertools import takewhile

from etcdops.errors import Reason, reason_lines
from etcdops.output import markup
from etcdops.output.markup import Clause
from etcdops.output.message import DEFAULT_LABEL


class Footnotes:
    """The advice for one or more tables. Iterate over it to get the lines to print."""

    def __init__(self) -> None:
        # The hints of each footnote, which differ at most in the member that their
        # commands name.
        self._hints: dict[Hashable, list[list[Clause]]] = {}

    def cell(self, text: str) -> str:
        """Return ``text`` with a reference in place of its commands."""
        return self.cells([Reason(text)])[0]

    def cells(self, reasons: Iterable[Reason]) -> list[str]:
        """Return a cell for each distinct reason, with a reference for its hint."""
        return reason_lines(map(self._with_reference, reasons))

    def _with_reference(self, reason: Reason) -> Reason:
        # A message may quote an error together with its hint.
        first, *rest = markup.clauses(reason.message)
        prose = list(takewhile(lambda clause: not clause.command, rest))
        message = markup.SEPARATOR.join(map(str, [first, *prose]))
        hint = rest[len(prose) :]
        if reason.hint:
            hint += markup.clauses(reason.hint)
        if not hint:
            return reason
        key = tuple((text, command.replace(reason.host, "")) for text, command in hint)
        self._hints.setdefault(key, []).append(hint)
        number = list(self._hints).index(key) + 1
        return Reason(f"{message} [{number}]", host=reason.host)

    def __iter__(self) -> Iterator[str]:
        for number, hints in enumerate(self._hints.values(), 1):
            label = "" if hints[0][0].text else f"{DEFAULT_LABEL}: "
            text = markup.SEPARATOR.join(map(str, _merge(hints)))
            yield f"[{number}] {label}{text}"


def _merge(hints: Sequence[Sequence[Clause]]) -> Iterator[Clause]:
    """Yield each clause once, followed by its command for every other member."""
    for variants in zip(*hints, strict=True):
        first, *others = dict.fromkeys(variants)
        yield first
        yield from (Clause("", other.command) for other in others)
