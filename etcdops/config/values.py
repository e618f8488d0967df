"""Helpers for the content of config.yaml as plain, unvalidated dicts and lists.

A key is the dotted name of a value, such as ``backup.keep.last``.
"""

import json
from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Any

Values = dict[str, Any]
SECONDS = {"d": 86400, "h": 3600, "m": 60, "s": 1}


def plain(value: object) -> Any:
    """Return a copy that has only JSON types. Durations become strings such as 6h."""
    return json.loads(json.dumps(value, default=as_text))


def as_text(value: object) -> str:
    """Format a value the way `inv config` prints and accepts it."""
    if isinstance(value, bool | list | dict):
        return json.dumps(value, ensure_ascii=False)
    if not isinstance(value, timedelta):
        return str(value)
    seconds = int(value.total_seconds())
    unit = next(unit for unit, size in SECONDS.items() if seconds % size == 0)
    return f"{seconds // SECONDS[unit]}{unit}"


def is_within(key: str, section: str) -> bool:
    """Return whether ``key`` is ``section`` or is inside it; '' contains all keys."""
    return section in ("", key) or key.startswith((f"{section}.", f"{section}["))


def entries(values: Values, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield every (key, value) pair recursively, including sections and members."""
    for name, value in values.items():
        key = prefix + name
        yield key, value
        if isinstance(value, dict):
            yield from entries(value, f"{key}.")
        elif has_mappings(value):
            items = {f"[{index}]": item for index, item in enumerate(value)}
            yield from entries(items, key)


def leaves(values: Values) -> Values:
    """Return the entries that have no nested keys."""
    return {
        key: value
        for key, value in entries(values)
        if not isinstance(value, dict) and not has_mappings(value)
    }


def has_mappings(value: object) -> bool:
    return isinstance(value, list) and any(isinstance(item, dict) for item in value)


def find(values: Values, key: str) -> Any:
    """Return the value of ``key``, or None if it is missing."""
    return dict(entries(values)).get(key)


def with_value(values: Values, key: str, value: object) -> Values:
    """Return a copy of ``values`` with ``key`` set, creating sections as needed."""
    name, _, rest = key.partition(".")
    if not rest:
        return {**values, name: value}
    section = values[name] if isinstance(values.get(name), dict) else {}
    return {**values, name: with_value(section, rest, value)}


def without(values: Values, key: str) -> Values:
    """Return a copy of ``values`` without ``key`` or the sections it leaves empty."""
    remaining = {}
    for name, value in values.items():
        if isinstance(value, dict) and value and key.startswith(f"{name}."):
            if rest := without(value, key.removeprefix(f"{name}.")):
                remaining[name] = rest
        elif name != key:
            remaining[name] = value
    return remaining


def differences(
    old: Values, new: Values, path: Sequence[str] = ()
) -> Iterator[tuple[Sequence[str], Any]]:
    """Yield the minimal changes that turn ``old`` into ``new``.

    Each change is the path of a value and its new value, or None to remove it.
    """
    for name, value in new.items():
        before = old.get(name)
        if all(isinstance(side, dict) and side for side in (before, value)):
            yield from differences(old[name], value, (*path, name))
        elif json.dumps(before) != json.dumps(value):  # in Python, True == 1
            yield (*path, name), value
    # Removals come last, so that no section is temporarily empty.
    yield from (((*path, name), None) for name in old if name not in new)
