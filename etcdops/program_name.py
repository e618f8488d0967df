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
MANUAL_DIR = _PACKAGE / "docs"  # in a wheel
if not MANUAL_DIR.exists():
    MANUAL_DIR = _PACKAGE.parent / "docs"
MAX_MANUAL_PATH_LENGTH = (
    24  # characters that a message spends on the folder of the manual
)
# Text in single quotes, including the apostrophes that shlex.quote() has escaped.
_QUOTED = r"""(?<![\w'])'[^']*'(?:"'"'[^']*')*(?!\w)"""
# the script in the folder of a cluster, as it was typed; '' if it has not started us
WRAPPER_SCRIPT = os.environ.pop("ETCDOPS_CALLED_AS", "")
# the ./inv of a clone, as it was typed; '' if it has not started us
_CLONE_SCRIPT = os.environ.pop("ETCDOPS_PROGRAM", "")


def _invoked_name() -> str:
    script = _CLONE_SCRIPT
    if WRAPPER_SCRIPT:  # it has no slash after `sh inv`
        return WRAPPER_SCRIPT if "/" in WRAPPER_SCRIPT else f"./{WRAPPER_SCRIPT}"
    # A whole path is only for people, who paste it. Logs and notifications keep `inv`.
    is_shown = not script.startswith("/") or os.isatty(2)
    if "/" in script and is_shown and script != shutil.which("inv"):
        return script
    return INSTALLED if INSTALLED in {script, Path(sys.argv[0]).name} else "inv"


NAME = _invoked_name()
_installed = INSTALLED  # the program to name for a new project directory


def use_single_file(file: str) -> None:
    """Let messages name the single-file executable, which was started as ``file``."""
    global NAME, _installed
    path = Path(file).absolute()
    if shutil.which(path.name) == str(path):
        typed = _installed = path.name
    else:
        _installed = str(path)
        typed = file if "/" in file else f"./{file}"  # it has no slash after `sh FILE`
    if not WRAPPER_SCRIPT:
        NAME = typed


def _launch_argv(program: str) -> list[str]:
    """Return the words that start ``program``, which may be on a noexec mount."""
    is_file = "/" in program and os.access(program, os.R_OK)
    return ["sh", program] if is_file and not os.access(program, os.X_OK) else [program]


_options: list[str] = []


def remember_config(path: str) -> None:
    """``-f PATH`` was typed, so the commands in messages need it, too: without it they
    would mean another cluster."""
    _options[:] = ["-f", path]


def use_wrapper_script(script: Path) -> None:
    """Let the following messages name ``script``, which was just written."""
    global NAME
    if script.parent == Path.cwd():
        NAME = f"./{script.name}"


def typed_command() -> str:
    """The command line of this run."""
    return shlex.join([*_launch_argv(NAME), *sys.argv[1:]])


def user_text_pattern() -> str:
    """A pattern for the text in a message that is not ours: what stands in quotes, and
    each typed word that could be taken for a command or a page of the manual."""
    # messages show a flag's value alone, and control characters escaped
    arguments = re.split(r"\0--[a-z-]+=|[\0-\x1f]", "\0".join(sys.argv))[1:]
    looks_like_ours = re.compile(r"inv \S|docs/.|`.+`")
    typed = [
        re.escape(argument)
        for argument in arguments
        if looks_like_ours.search(argument)
    ]
    # A hint or a marked command is ours even if the user has typed the same text.
    patterns = [rf"(?<!; )(?<!`){argument}" for argument in typed]
    return "|".join([*patterns, _QUOTED])


def with_typed_name(text: str) -> str:
    """A message of ours, with the commands in it as the user has to type them, and
    with the way to each page of the manual. The user's text in it stays."""
    # `alone`: it needs no configuration, or names it. `key`: as in inv get docs/KEY
    command = (
        r"(?P<sudo>sudo )?(?P<program>(?:sh \./|\./)?inv )"
        r"(?=(?P<alone>-f |--|help |lab\.)|[a-z-]|TASK|\.\.\.)"
        r"(?P<key>[a-z.-]+ docs/)?"
    )
    page = r"(?<! help )docs/(?P<page>[a-z-]+\.md)"
    ours = rf"(?<![\w/.=-])(?:{command}|(?P<installed>etcdops)(?= init )|{page})"
    return re.sub(rf"{user_text_pattern()}|{ours}", _rewrite_match, text)


def _rewrite_match(match: re.Match[str]) -> str:
    if match["program"]:
        program = _launch_argv(NAME)
        if match["sudo"]:  # sudo's PATH has neither ~/.local/bin nor a virtualenv
            executable = Path(sys.argv[0]).absolute()
            is_invoke = not _CLONE_SCRIPT and executable.match(f"bin/{NAME}")
            needs_path = NAME in {INSTALLED, _installed} or is_invoke
            program = ["sudo", *_launch_argv(str(executable) if needs_path else NAME)]
        options = [] if match["alone"] else _options
        return f"{shlex.join([*program, *options])} {match['key'] or ''}"
    if match["installed"]:
        return shlex.join(_launch_argv(_installed))
    if match["page"] and (MANUAL_DIR / match["page"]).exists():
        return _page_reference(match["page"])
    return match[0]


def _page_reference(page: str) -> str:
    """The path of a page of the manual; if that is long, the command that prints it."""
    directory = _shortest_manual_path()
    if len(directory) <= MAX_MANUAL_PATH_LENGTH:
        return f"{directory}/{page}"
    return f"{shlex.join(_launch_argv(NAME))} help docs/{page}"


def _shortest_manual_path() -> str:
    """The shortest path to the folder of the manual."""
    with suppress(OSError):  # the current folder may have been deleted
        return min(os.path.relpath(MANUAL_DIR), str(MANUAL_DIR), key=len)
    return str(MANUAL_DIR)
