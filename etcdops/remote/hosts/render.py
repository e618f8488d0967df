"""Render the Jinja templates in templates/."""

from functools import cache
from typing import TYPE_CHECKING

from etcdops import paths

if TYPE_CHECKING:
    from jinja2 import Environment


def quoted(value: str) -> str:
    """Quote ``value`` so that both systemd and a POSIX shell read it back unchanged."""
    for special in ("\\", '"', "$", "`"):
        value = value.replace(special, "\\" + special)
    return f'"{value}"'


@cache
def templates() -> Environment:
    """Return the Jinja environment with the shared filters and globals."""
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
    """Render a template with ``values``, treating an undefined value as an error."""
    return templates().get_template(template).render(**values).encode()
