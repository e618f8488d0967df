"""The ``inv`` script that init and adopt write to the project directory.

It makes ``./inv`` work there regardless of how etcdops was installed.
"""

import os
import shlex
from pathlib import Path

from jinja2 import Template

from etcdops import paths
from etcdops.atomic_file import NewFile


def wrapper_if_missing(config: Path) -> list[NewFile]:
    """Return the script to write next to ``config``, or [] if ``inv`` exists there."""
    path = config.with_name("inv")
    if os.path.lexists(path):
        return []
    template = Template(
        (paths.TEMPLATES / "inv.j2").read_text(encoding="utf-8"),
        keep_trailing_newline=True,
    )
    text = template.render(
        clone="" if paths.IS_INSTALLED else _clone_path(path.parent.resolve()),
        installed=shlex.quote(str(paths.program())),
        is_bundled=paths.IS_BUNDLED,
        owner=_required_owner(),
    )
    return [NewFile(path, os.fsencode(text), 0o755)]


def _required_owner() -> int | None:
    """Return the program's owner if other users could replace the program."""
    if not paths.is_program_in_shared_directory():
        return None
    return paths.program().lstat().st_uid


def _clone_path(directory: Path) -> str:
    """Return the path of this clone as a shell expression.

    The path is relative if ``directory`` is inside the clone, because the two then move
    together.
    """
    if directory.is_relative_to(paths.ROOT):
        return f'$(dirname -- "$0")/{os.path.relpath(paths.ROOT, directory)}'
    return shlex.quote(str(paths.ROOT))
