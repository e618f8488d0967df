"""Fill in the files of templates/."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

from etcdops import paths

if TYPE_CHECKING:
    from jinja2 import Environment


def quoted(value: str) -> str:
    """A value in quotes that both systemd and a POSIX shell read back unchanged."""
    for special in ("\\", '"', "$", "`"):
        value = value.replace(special, "\\" + special)
    return f'"{value}"'


@cache
def templates() -> Environment:
    """The templates, with what all of them use."""
    from jinja2 import Environment, FileSystemLoader, StrictUndefined

    environment = Environment(  # noqa: S701 - configuration files, not HTML
        loader=FileSystemLoader(paths.TEMPLATES),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters["quoted"] = quoted
    environment.globals["layout"] = paths
    return environment


def render(template: str, **values: object) -> bytes:
    """A file of templates/ with ``values`` filled in. A missing value is an error."""
    return templates().get_template(template).render(**values).encode()
