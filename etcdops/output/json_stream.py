"""Print a JSON document whose lists are too long to hold in memory."""

import json
import sys
from collections.abc import Iterable, Iterator

from etcdops.output import spinner


def print_json(fields: Iterable[tuple[str, object]]) -> None:
    """Print ``fields`` as a JSON object, formatted like ``Reporter.json``.

    A value that is an iterator is printed as a list, and is exhausted before the next
    field is requested.
    """
    with spinner.paused():
        sys.stdout.writelines(_object_chunks(fields))
        sys.stdout.flush()


def _object_chunks(fields: Iterable[tuple[str, object]]) -> Iterator[str]:
    separator = "{"
    for name, value in fields:
        yield f"{separator}\n  {json.dumps(name)}: "
        separator = ","
        if isinstance(value, Iterator):
            yield from _list_chunks(value)
        else:
            yield _indented(value, "\n  ")
    yield "\n}\n"


def _list_chunks(items: Iterator[object]) -> Iterator[str]:
    new_line = "\n    "
    separator = "["
    for item in items:
        yield separator + new_line + _indented(item, new_line)
        separator = ","
    yield "[]" if separator == "[" else "\n  ]"


def _indented(value: object, new_line: str) -> str:
    return json.dumps(value, indent=2).replace("\n", new_line)
