"""Show long text in the user's pager."""

import os
import shutil
import sys


def show(text: str) -> bool:
    """Show ``text`` in $PAGER or less, and return True once the user has quit it.

    Return False without showing anything if the text fits on the screen, or if there is
    no interactive terminal or no pager. An empty $PAGER turns paging off.
    """
    is_interactive = all(
        stream and stream.isatty() for stream in (sys.stdin, sys.stdout)
    )
    if not is_interactive or os.environ.get("TERM", "dumb") == "dumb":
        return False
    if len(text.splitlines()) < shutil.get_terminal_size().lines:
        return False
    command = os.environ.get("PAGER", "less").strip()
    # pydoc.pager() would lose the text if $PAGER is not installed.
    if not (command and shutil.which(command.split()[0])):
        return False
    import pydoc  # imported here to keep --list and completion fast

    pydoc.pipepager(f"{text}\n", command)
    return True
