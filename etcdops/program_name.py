"""The name of the program as the user typed it: ``etcdops``, ``inv`` or ``../inv``.

Messages are written with ``inv``. What shows them puts in the name that was typed.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from contextlib import suppress
from pathlib import Path

INSTALLED = "etcdops"  # the command of the installed package
_PACKAGE = Path(__file__).resolve().parent
MANUAL = _PACKAGE / "docs"  # in a wheel
if not MANUAL.exists():
    MANUAL = _PACKAGE.parent / "docs"


def _typed() -> str:
    # ./inv starts another program, and says its own name by this
    script = os.environ.pop("ETCDOPS_PROGRAM", "")
    if re.fullmatch(r"(\.\.?/)+inv", script):  # such as ../inv, from a cluster's folder
        return script
    return INSTALLED if INSTALLED in {script, Path(sys.argv[0]).name} else "inv"


NAME = _typed()


_options: list[str] = []


def remember_config(path: str) -> None:
    """``-f PATH`` was typed, so the commands in messages need it, too: without it they
    would mean another cluster."""
    _options[:] = ["-f", path]


def with_typed_name(text: str) -> str:
    """A message of ours, with the commands in it as the user has to type them, and
    with the pages of the manual where they are."""
    text = re.sub(r"(?<![\w/.-])docs(?=/[a-z-]+\.md)", lambda match: _manual(), text)
    typed = shlex.join([NAME, *_options])
    # the group: what needs no configuration, or names it
    command = r"(?<![\w/.-])(?:\./)?inv (?=(-f |--|lab\.)|[a-z-])"
    return re.sub(command, lambda match: f"{NAME if match[1] else typed} ", text)


def _manual() -> str:
    """The shortest path to the folder of the manual."""
    with suppress(OSError):  # the current folder may have been deleted
        return min(os.path.relpath(MANUAL), str(MANUAL), key=len)
    return str(MANUAL)
