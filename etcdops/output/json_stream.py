"""Prints a JSON document whose lists are too long to hold in memory."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Iterator

from etcdops.output import spinner


def print_json(fields: Iterable[tuple[str, object]]) -> None:
    """Print an object as ``Reporter.json`` does. An iterator among its values becomes a
    list, and is used up before the next field is asked for."""
    with spinner.paused():
        sys.stdout.writelines(_pieces(fields))
        sys.stdout.flush()


def _pieces(fields: Iterable[tuple[str, object]]) -> Iterator[str]:
    before = "{"
    for name, value in fields:
        yield f"{before}\n  {json.dumps(name)}: "
        before = ","
        if isinstance(value, Iterator):
            yield from _list(value)
        else:
            yield _indented(value, "\n  ")
    yield "\n}\n"


def _list(items: Iterator[object]) -> Iterator[str]:
    new_line = "\n    "
    before = "["
    for item in items:
        yield before + new_line + _indented(item, new_line)
        before = ","
    yield "[]" if before == "[" else "\n  ]"


def _indented(value: object, new_line: str) -> str:
    return json.dumps(value, indent=2).replace("\n", new_line)
