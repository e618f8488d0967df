"""Compute and format the effective settings: the file's values plus the defaults."""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from etcdops.config import keys
from etcdops.config.edit_config import Draft
from etcdops.config.values import Values, is_within, leaves, plain, with_value
from etcdops.formats.etcd.default_settings import default_settings


class EffectiveSetting(NamedTuple):
    """A setting and its effective value, which is None if it is not set."""

    key: str
    value: Any
    is_default: bool  # not set in the file


def effective_settings(draft: Draft, section: str = "") -> list[EffectiveSetting]:
    """Return the settings in ``section``, or all settings by default."""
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
    """Return the values that apply to keys that are missing from the file.

    The result is empty if the file is invalid.
    """
    if not draft.config:
        return {}
    values = plain(draft.config.model_dump(exclude={"members"}))
    etcd_defaults = default_settings(draft.config.cluster.version)
    return with_value(values, keys.ETCD_SETTINGS, etcd_defaults)


def _sort_key(key: str) -> int:
    """Sort keys in schema order, keeping each member's keys together."""
    name = "members[].name" if re.match(r"members\[\d", key) else keys.field_name(key)
    return list(keys.FIELDS).index(name)


def lines(settings: list[EffectiveSetting]) -> Iterator[str]:
    width = max(len(setting.key) for setting in settings)
    for key, value, is_default in settings:
        mark = " (default)" if is_default else ""
        yield f"{key:{width}}  {keys.format_value(key, value)}{mark}"


def document(settings: list[EffectiveSetting], revealed: str = "") -> dict[str, Any]:
    """Return the --json document, hiding all secrets except the key ``revealed``."""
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
