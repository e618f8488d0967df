"""The name of the program as the user typed it: ``./inv``, ``etcdops`` or ``inv``.

Messages are written with ``inv``. What shows them puts in the name that was typed.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from contextlib import suppress
from pathlib import Path

INSTALLED = "etcdops"  # the command of the installed package
_PACKAGE = Path(__file__).resolve().parent
MANUAL = _PACKAGE / "docs"  # in a wheel
if not MANUAL.exists():
    MANUAL = _PACKAGE.parent / "docs"
# the script in the folder of a cluster, as it was typed; '' if it has not started us
FOLDER_SCRIPT = os.environ.pop("ETCDOPS_CALLED_AS", "")


def _typed() -> str:
    # ./inv starts another program, and says its own name by this
    script = os.environ.pop("ETCDOPS_PROGRAM", "")
    if FOLDER_SCRIPT:  # it has no slash after `sh inv`
        return FOLDER_SCRIPT if "/" in FOLDER_SCRIPT else f"./{FOLDER_SCRIPT}"
    # A whole path is only for people, who paste it. Logs and notices keep `inv`.
    is_shown = not script.startswith("/") or os.isatty(2)
    if "/" in script and is_shown and script != shutil.which("inv"):
        return script
    return INSTALLED if INSTALLED in {script, Path(sys.argv[0]).name} else "inv"


NAME = _typed()


_options: list[str] = []


def remember_config(path: str) -> None:
    """``-f PATH`` was typed, so the commands in messages need it, too: without it they
    would mean another cluster."""
    _options[:] = ["-f", path]


def recommend(script: Path) -> None:
    """Let the following messages name ``script``, which was just written."""
    global NAME
    if script.parent == Path.cwd():
        NAME = f"./{script.name}"


def with_typed_name(text: str) -> str:
    """A message of ours, with the commands in it as the user has to type them, and
    with the pages of the manual where they are."""
    text = re.sub(r"(?<![\w/.-])docs(?=/[a-z-]+\.md)", lambda match: _manual(), text)
    if NAME == INSTALLED:  # the PATH of sudo does not have ~/.local/bin
        text = re.sub(r"sudo (\./)?inv ", lambda _: f"sudo {_whole_path()} ", text)
    name = shlex.quote(NAME)
    typed = shlex.join([NAME, *_options])
    # the group: what needs no configuration, or names it
    command = r"(?<![\w/.-])(?:\./)?inv (?=(-f |--|lab\.)|[a-z-]|TASK|\.\.\.)"
    return re.sub(command, lambda match: f"{name if match[1] else typed} ", text)


def _whole_path() -> str:
    return shlex.quote(str(Path(sys.argv[0]).absolute()))


def _manual() -> str:
    """The shortest path to the folder of the manual."""
    with suppress(OSError):  # the current folder may have been deleted
        return min(os.path.relpath(MANUAL), str(MANUAL), key=len)
    return str(MANUAL)
