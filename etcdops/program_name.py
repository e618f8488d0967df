"""Adapt the commands in messages to the way the user invoked the program.

The program may be run as ``./inv``, ``etcdops`` or ``inv``. Messages in the source
always use ``inv``, and ``with_typed_name`` substitutes the actual name on output. It
also rewrites references to the manual so that they work from the current directory.

The wrapper script is the small ``inv`` script that ``init`` writes into a project
directory. It is distinct from the ``./inv`` of a git clone.
"""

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
# If the path to the manual is longer, messages show the `help` command instead.
MAX_MANUAL_PATH_LENGTH = 24
# Text in single quotes, including any apostrophes escaped by shlex.quote().
_QUOTED = r"""(?<![\w'])'[^']*'(?:"'"'[^']*')*(?!\w)"""
# The wrapper script's path as the user typed it, or '' if it did not start us.
WRAPPER_SCRIPT = os.environ.pop("ETCDOPS_CALLED_AS", "")
# The path of a clone's ./inv as the user typed it, or '' if it did not start us.
_CLONE_SCRIPT = os.environ.pop("ETCDOPS_PROGRAM", "")


def _invoked_name() -> str:
    script = _CLONE_SCRIPT
    if WRAPPER_SCRIPT:  # with `sh inv`, the path has no slash
        return WRAPPER_SCRIPT if "/" in WRAPPER_SCRIPT else f"./{WRAPPER_SCRIPT}"
    # Show an absolute path only on a terminal, where people copy commands. Logs and
    # notifications keep `inv`.
    is_shown = not script.startswith("/") or os.isatty(2)
    if "/" in script and is_shown and script != shutil.which("inv"):
        return script
    return INSTALLED if INSTALLED in {script, Path(sys.argv[0]).name} else "inv"


NAME = _invoked_name()
_installed = INSTALLED  # the command to suggest for a new project directory


def use_single_file(file: str) -> None:
    """Make messages refer to the single-file executable, invoked as ``file``."""
    global NAME, _installed
    path = Path(file).absolute()
    if shutil.which(path.name) == str(path):
        typed = _installed = path.name
    else:
        _installed = str(path)
        typed = file if "/" in file else f"./{file}"  # `sh FILE` has no slash
    if not WRAPPER_SCRIPT:
        NAME = typed


def _launch_argv(program: str) -> list[str]:
    """Return the argv that starts ``program``, which may be on a noexec mount."""
    is_file = "/" in program and os.access(program, os.R_OK)
    return ["sh", program] if is_file and not os.access(program, os.X_OK) else [program]


_options: list[str] = []


def remember_config(path: str) -> None:
    """Add ``-f PATH`` to the commands in later messages.

    Without the flag, those commands would act on a different cluster.
    """
    _options[:] = ["-f", path]


def use_wrapper_script(script: Path) -> None:
    """Make later messages use the new ``script`` if it is in the current directory."""
    global NAME
    if script.parent == Path.cwd():
        NAME = f"./{script.name}"


def typed_command() -> str:
    """Return the command line of this run."""
    return shlex.join([*_launch_argv(NAME), *sys.argv[1:]])


def user_text_pattern() -> str:
    """Return a regex that matches the user's own text within a message.

    That text must not be rewritten. The pattern matches anything in single quotes, and
    any command-line argument that looks like a command or a page of the manual.
    """
    # Messages show a flag's value without the flag, and escape control characters, so
    # match the pieces in between.
    arguments = re.split(r"\0--[a-z-]+=|[\0-\x1f]", "\0".join(sys.argv))[1:]
    looks_like_ours = re.compile(r"inv \S|docs/.|`.+`")
    typed = [
        re.escape(argument)
        for argument in arguments
        if looks_like_ours.search(argument)
    ]
    # A hint or a marked command is our text even if the user typed the same thing.
    patterns = [rf"(?<!; )(?<!`){argument}" for argument in typed]
    return "|".join([*patterns, _QUOTED])


def with_typed_name(text: str) -> str:
    """Rewrite the commands and manual links in a message so that they work as shown.

    The user's own text within the message is left unchanged.
    """
    # The group `alone` matches commands that need no -f or already have one. The group
    # `key` keeps a key such as the one in `inv get docs/KEY` from being treated as a
    # page.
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
    """Return the path of a manual page, or a ``help`` command if the path is long."""
    directory = _shortest_manual_path()
    if len(directory) <= MAX_MANUAL_PATH_LENGTH:
        return f"{directory}/{page}"
    return f"{shlex.join(_launch_argv(NAME))} help docs/{page}"


def _shortest_manual_path() -> str:
    """Return the relative or absolute path to the manual, whichever is shorter."""
    with suppress(OSError):  # the current directory may have been deleted
        return min(os.path.relpath(MANUAL_DIR), str(MANUAL_DIR), key=len)
    return str(MANUAL_DIR)
