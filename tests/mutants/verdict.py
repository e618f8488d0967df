"""Decide whether dev.mutants passes."""

from collections.abc import Iterator, Sequence

GOAL = 90  # percent of all mutants; one with a reason does not count as caught


def complaints(
    mutants: int, survivors: Sequence[str], explained: Sequence[str], only: str = ""
) -> Iterator[str]:
    """Yield the failures of a run. The mutants' names start with ``only``."""
    if not mutants:
        yield f"no function has a name that begins with '{only}'"
    for name in survivors:
        if name not in explained:
            yield f"needs a test or a reason: {name}"
    for name in explained:
        if name.startswith(only) and name not in survivors:
            yield f"needs no reason any more: {name}"
    if not only and 100 * (mutants - len(survivors)) < GOAL * mutants:
        yield f"the tests catch less than {GOAL} %"
