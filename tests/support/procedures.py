"""Extract the commands of a procedure from the manual, so that a test can run them."""

import re
import shlex
from collections.abc import Mapping

from etcdops.paths import ROOT
from tests.support.hosts import Project


def code_blocks(page: str, heading: str, *, indent: int = 4) -> list[str]:
    """Return the code blocks of a section. Those in a list have an ``indent`` of 8."""
    text = (ROOT / "docs" / page).read_text()
    section = text.partition(f"# {heading}\n")[2].partition("\n#")[0]
    return re.findall(rf"(?m)(?:^ {{{indent}}}.*\n)+", section)


def filled_in(block: str, values: Mapping[str, str]) -> str:
    """Return ``block`` with each placeholder replaced by its value."""
    return re.sub(r"\w+", lambda word: values.get(word[0], word[0]), block)


def run_tasks(project: Project, block: str, *flags: str) -> None:
    """Run each ./inv command in ``block`` with ``flags``, and require success."""
    for line in block.splitlines():
        program, *words = shlex.split(line, comments=True)
        assert program == "./inv", line
        project.inv(*words, *flags).ok()
