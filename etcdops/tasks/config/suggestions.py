"""Suggest what to type after `config` rejects a key or a value.

A suggested command contains only values that the user typed for a setting of that name,
and that the setting accepts. Any other value is an uppercase placeholder, because
operators paste what we print.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from etcdops.config import keys, security, yaml_edit
from etcdops.config.edit_config import Draft, parse_value
from etcdops.config.load import MISSING
from etcdops.config.search import describe_setting, search, search_descriptions
from etcdops.config.values import as_text, find, is_within
from etcdops.errors import UsageError
from etcdops.formats.etcd.releases import LATEST_PATCHES
from etcdops.recovery.store.address import parse_address
from etcdops.tolerated import report_tolerated, tolerate

LIST_HINT = "to list all settings: `inv config`"
# Matches a key, known or not, under which people look for the address of the store.
STORE_KEY = re.compile(r"(?!copy).*(backup|store|s3|sftp|bucket)")
# Words that people type to turn something on or off.
BOOLEAN_WORDS = {
    **dict.fromkeys(("true", "on", "yes"), True),
    **dict.fromkeys(("false", "off", "no", "none"), False),
}


class InvalidSetting(UsageError):
    """A rejected key or value, with labeled commands to try in ``suggestions``."""

    def __init__(self, message: str, hint: str, suggestions: Sequence[str]) -> None:
        super().__init__(message, hint=hint)
        self.suggestions = suggestions


def for_unknown_key(
    draft: Draft, key: str, typed: str | None = None, *, unset: bool = False
) -> InvalidSetting:
    """Return the error for an unknown key. ``typed`` is the value given, if any."""
    version = (
        draft.config.cluster.version if draft.config else max(LATEST_PATCHES.values())
    )
    matches = search(version, key)
    is_unambiguous = len(matches) == 1 and security.is_named(matches[0], key)
    if is_unambiguous and unset:
        lines = [_labeled(f"inv config --unset {matches[0]}", matches[0])]
    elif is_unambiguous and typed is not None:
        lines = [_suggestion(draft, matches[0], typed)]
    else:
        names = [
            name
            for name in matches
            if not security.can_weaken(name) or security.is_named(name, key)
        ]
        if typed is None and not unset:  # a search, such as `config retention`
            names += [name for name in search_descriptions(key) if name not in names]
        lines = [_labeled(f"inv config {name}", name) for name in names]
    lines = _store_suggestions(draft, key, typed or "") or lines
    message = f"{key}: there is no such setting"
    if lines:
        return InvalidSetting(message, f"{LIST_HINT}; did you mean:", lines)
    return InvalidSetting(message, _section_hint(key), [])


def _section_hint(key: str) -> str:
    """List the settings of the innermost section that encloses ``key``, if any."""
    section = key
    while section := section.rpartition(".")[0]:
        names = dict.fromkeys(
            name.removeprefix(f"{section}.").partition(".")[0]
            for name in keys.FIELDS
            if name.startswith(f"{section}.")
        )
        if names:
            return f"{section} has {', '.join(names)}; {LIST_HINT}"
    return LIST_HINT


def for_invalid_value(draft: Draft, key: str, typed: str, why: str) -> UsageError:
    """Return the error for an invalid value, with suggestions.

    For a section, suggest a command with a placeholder for each of its keys.
    """
    if not (names := [name for name in keys.FIELDS if is_within(name, key)]):
        return UsageError(why)
    if key not in names and not isinstance(parse_value(typed), dict):
        why = f"{key} is a section, and cannot have the value {typed!r}"
    lines = _store_suggestions(draft, key, typed)
    lines += [
        _suggestion(draft, name, typed if name == key else None) for name in names
    ]
    if BOOLEAN_WORDS.get(typed.lower()) is False and _can_turn_off(draft, key):
        lines.insert(0, f"to remove it: `inv config --unset {key}`")
    return InvalidSetting(why, "use one of these:", lines)


def _can_turn_off(draft: Draft, key: str) -> bool:
    """Return whether ``key`` can be removed without losing a security setting in it."""
    inside = [name for name in security.SETTINGS if name.startswith(f"{key}.")]
    if any(find(draft.values, name) is not None for name in inside):
        return False
    try:
        draft.without(key)
    except UsageError as error:
        report_tolerated(error)
        return False
    return find(draft.values, key) is not None


def for_required_key(draft: Draft, key: str, why: str) -> UsageError:
    """Return the error for a key that cannot be removed on its own."""
    section = key.rpartition(".")[0]
    hint = ""
    if section:
        with tolerate(UsageError):
            draft.without(section)
            hint = f"to remove the whole section: `inv config --unset {section}`"
    why = "it is required" if why == f"{key}: {MISSING}" else why
    return UsageError(f"{key} cannot be removed: {why}", hint=hint)


def command(draft: Draft, key: str, typed: str | None = None) -> str:
    """Return a command that sets ``key`` to the ``typed`` value or to a placeholder."""
    for value in () if typed is None else _interpretations(typed):
        for name, trial, shown in _with_new_sections(draft, key, value, value):
            if _accepts(draft, name, trial):
                return _set_command(name, shown)
    if inside := [name for name in keys.FIELDS if name.startswith(f"{key}.")]:
        return command(draft, inside[0])  # the main key of a section
    *_, (name, _, shown) = _with_new_sections(draft, key, None, _placeholder(key))
    return _set_command(name, shown)


def command_without_config(key: str, typed: str | None) -> str:
    """Suggest a command like ``command`` does, without reading config.yaml.

    The value is validated against an example cluster with only the required settings.
    """
    draft = Draft(Path("config.yaml"), example_cluster())
    return _store_command(draft, key, typed or "") or command(draft, key, typed)


def example_cluster() -> dict[str, object]:
    """Return stand-ins for the sections that every configuration needs."""
    member = {"name": "etcd01", "address": "10.0.0.11"}
    return {"cluster": keys.required_examples("cluster"), "members": [member]}


def _placeholder(key: str) -> str:
    accepts = describe_setting(key).accepts
    if accepts == "number":
        return "N"
    if re.search("seconds|hours", accepts):
        return "DURATION"
    return "PATH" if accepts == "path" else "VALUE"


def _interpretations(typed: str) -> Iterator[Any]:
    """Yield what ``typed`` may mean. Lists are often typed without brackets."""
    value = BOOLEAN_WORDS.get(typed.lower(), parse_value(typed))
    yield value
    if isinstance(value, str):
        yield [item.strip() for item in typed.split(",")]


def _with_new_sections(
    draft: Draft, key: str, trial: Any, shown: Any
) -> Iterator[tuple[str, Any, Any]]:
    """Yield ``key``, then each new enclosing section that has other required keys.

    Such a section must be set in one command. Its other keys get examples in the value
    to validate (``trial``), and placeholders in the value to print (``shown``).
    """
    yield key, trial, shown
    section, _, name = key.rpartition(".")
    required = keys.required_examples(section)
    if _needs_other_keys(draft, key):
        placeholders = {other: other.upper() for other in required}
        yield from _with_new_sections(
            draft, section, {**required, name: trial}, {**placeholders, name: shown}
        )


def _needs_other_keys(draft: Draft, key: str) -> bool:
    """Return whether an enclosing section is new and has other required keys."""
    section, _, name = key.rpartition(".")
    if not section or find(draft.values, section) is not None:
        return False
    others = keys.required_examples(section).keys() - {name}
    return bool(others) or _needs_other_keys(draft, section)


def _store_suggestions(draft: Draft, key: str, typed: str) -> list[str]:
    suggested = _store_command(draft, key, typed)
    return [f"to store backups there: `{suggested}`"] if suggested else []


def _store_command(draft: Draft, key: str, typed: str) -> str:
    """Return the command for an address such as s3://bucket/prod, or ''."""
    if STORE_KEY.match(key) and typed.startswith(("s3://", "sftp://")):
        with tolerate(UsageError):
            ((kind, location),) = parse_address(typed)[0].items()
            draft.with_value(f"backup.{kind}", location)
            return _set_command(f"backup.{kind}", location)
    return ""


def _accepts(draft: Draft, key: str, value: object) -> bool:
    try:
        draft.with_value(key, value)
    except UsageError as error:
        report_tolerated(error)
        return False
    return True


def _set_command(key: str, value: object) -> str:
    text = yaml_edit.format_yaml(value) if isinstance(value, dict) else as_text(value)
    end_of_flags = ["--"] if text.startswith("-") else []
    return shlex.join(["inv", "config", key, *end_of_flags, text])


def _suggestion(draft: Draft, key: str, typed: str | None = None) -> str:
    return _labeled(command(draft, key, typed), key)


def _labeled(command: str, key: str) -> str:
    """Label ``command`` with the setting's summary.

    The label also names ``key`` if the command sets the enclosing section.
    """
    is_flag = key.startswith(f"{keys.ETCD_SETTINGS}.")
    summary = describe_setting(key if is_flag else keys.field_name(key)).summary
    name = "" if key in command.split() else f"{key}: "
    return f"{name}{summary.rstrip('.')}: `{command}`"
