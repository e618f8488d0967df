"""The settings with the values that are in force."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from etcdops.config import keys
from etcdops.config.edit_config import Draft
from etcdops.config.values import Values, is_within, leaves, plain, with_value
from etcdops.formats.etcd.default_settings import default_settings


class EffectiveSetting(NamedTuple):
    """A setting. ``value`` is None if it has none."""

    key: str
    value: Any
    is_default: bool  # the file does not have it


def effective_settings(draft: Draft, section: str = "") -> list[EffectiveSetting]:
    """Each setting of ``section``, or of the whole file."""
    written = leaves(draft.values)
    values = {**leaves(defaults(draft)), **written}
    with_value = {keys.field_name(key) for key in values}
    values |= {name: None for name in keys.FIELDS if name not in with_value}
    return [
        EffectiveSetting(
            key, None if values[key] == "" else values[key], key not in written
        )
        for key in sorted(filter(keys.field_name, values), key=_sort_key)
        if is_within(key, section)
    ]


def defaults(draft: Draft) -> Values:
    """What holds for the keys that the file does not have. A file with mistakes has no
    defaults."""
    if not draft.config:
        return {}
    values = plain(draft.config.model_dump(exclude={"members"}))
    etcd_defaults = default_settings(draft.config.cluster.version)
    return with_value(values, keys.ETCD_SETTINGS, etcd_defaults)


def _sort_key(key: str) -> int:
    """The keys of each member stay together."""
    name = "members[].name" if re.match(r"members\[\d", key) else keys.field_name(key)
    return list(keys.FIELDS).index(name)


def lines(settings: list[EffectiveSetting]) -> Iterator[str]:
    width = max(len(setting.key) for setting in settings)
    for key, value, is_default in settings:
        mark = " (default)" if is_default else ""
        yield f"{key:{width}}  {keys.format_value(key, value)}{mark}"


def document(settings: list[EffectiveSetting], revealed: str = "") -> dict[str, Any]:
    """For --json. It has no secret but that of the key ``revealed``."""
    rows = []
    for key, value, is_default in settings:
        is_hidden = key != revealed and keys.redact_secrets(key, value) != value
        rows.append(
            {
                "key": key,
                "value": None if is_hidden else value,
                "default": is_default,
                "hidden": is_hidden,
            }
        )
    return {"settings": rows}
