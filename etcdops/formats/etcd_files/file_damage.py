"""Errors for damaged files, which keep the path separate from the problem.

The file that was checked is often a temporary copy whose path means nothing to the
user, so callers need to report the same problem under a different name.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from etcdops.errors import DamagedData


class DamagedFile(DamagedData):
    """Damage in one file, reported as "PATH: PROBLEM".

    Attributes:
        problem: What is wrong with the file, such as "is truncated". Without a
            ``path``, this is the entire message.
        path: The file that was checked.
    """

    def __init__(
        self, problem: str, *, path: Path | None = None, hint: str = ""
    ) -> None:
        super().__init__(f"{path}: {problem}" if path else problem, hint=hint)
        self.problem = problem
        self.path = path

    def describe(self, subject: str) -> str:
        """Return the problem as a sentence about ``subject``, without the path."""
        return f"{subject} {self.problem}"


@contextmanager
def report_damage_as(original: Path, copy: Path) -> Iterator[None]:
    """Make errors about damage in ``copy`` name the ``original`` file instead."""
    try:
        yield
    except DamagedFile as damage:
        if damage.path != copy:
            raise
        raise type(damage)(damage.problem, path=original, hint=damage.hint) from None
