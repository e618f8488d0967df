"""What to type instead of a key or a value that `config` has refused.

Each value is tried on the user's own settings before it is suggested.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from etcdops.config import keys, yaml_edit
from etcdops.config.draft import Draft, value_of
from etcdops.config.load import MISSING
from etcdops.config.search import described, search
from etcdops.config.values import as_text, find
from etcdops.errors import UsageError
from etcdops.formats.etcd.releases import NEWEST
from etcdops.recovery.store.address import settings_of

ALL = "inv config lists all settings"
# what people type to turn something on or off
SWITCHES = {
    **dict.fromkeys(("true", "on", "yes"), True),
    **dict.fromkeys(("false", "off", "no", "none"), False),
}


class WrongSetting(UsageError):
    """``suggestions``: commands to type instead, each with a comment."""

    def __init__(self, message: str, hint: str, suggestions: Sequence[str]) -> None:
        super().__init__(message, hint=hint)
        self.suggestions = suggestions


def for_unknown_key(
    draft: Draft, key: str, typed: str | None = None, *, unset: bool = False
) -> WrongSetting:
    """``typed``: the value that it was to get."""
    version = draft.config.cluster.version if draft.config else max(NEWEST.values())
    meant = [setting.key for setting in search(version, key)]
    if typed is None:
        flag = " --unset" if unset else ""
        lines = [_explained(f"inv config{flag} {name}", name) for name in meant]
    else:
        lines = _to_store(draft, typed) or [_line(draft, one, typed) for one in meant]
    hint = f"{ALL}; did you mean:" if lines else ALL
    return WrongSetting(f"{key}: there is no such setting", hint, lines)


def for_wrong_value(draft: Draft, key: str, typed: str, why: str) -> UsageError:
    """A section gets a command for each of its keys. Its first key is the main one, so
    that is tried with the value ``typed``."""
    if not (examples := keys.examples(key)):
        return UsageError(why)
    first, *others = examples
    is_section = key not in (first, *keys.FIELDS)
    if is_section and not isinstance(value_of(typed), dict):
        why = f"{key} is a section, and cannot have the value {typed!r}"
    # the first key of a mapping, such as cluster.unit, is only an example
    main_value = typed if first in (key, *keys.FIELDS) else None
    lines = [*_to_store(draft, typed), _line(draft, first, main_value)]
    lines += [_line(draft, name) for name in others]
    if SWITCHES.get(typed.lower()) is False and find(draft.values, key) is not None:
        with suppress(UsageError):
            draft.without(key)
            lines.insert(0, f"inv config --unset {key}  # Remove it")
    return WrongSetting(why, "for example:", lines)


def for_needed_key(draft: Draft, key: str, why: str) -> UsageError:
    """``key`` cannot be removed alone."""
    section = key.rpartition(".")[0]
    hint = ""
    if section:
        with suppress(UsageError):
            draft.without(section)
            hint = f"to remove the whole section: inv config --unset {section}"
    why = "it is required" if why == f"{key}: {MISSING}" else why
    return UsageError(f"{key} cannot be removed: {why}", hint=hint)


def command(draft: Draft, key: str, typed: str | None = None) -> str:
    """A command that sets ``key`` to the first value that is accepted: the ``typed``
    one, the present one, or an example. Without any, it only shows the setting."""
    present = find(draft.values, key)
    values = [] if typed is None else list(_readings(typed))
    if present is not None and keys.without_secrets(key, present) == present:
        values.append(present)
    examples = keys.examples(key)
    for value in (*values, *examples.get(key, ())):
        for name, whole in _with_new_sections(draft, key, value):
            if _accepts(draft, name, whole):
                return _setting(name, whole)
    if examples and key not in examples:  # a section, whose first key is the main one
        return command(draft, next(iter(examples)), typed)
    return f"inv config {key}"


def without_file(key: str, typed: str) -> str:
    """``command`` for those who have not read config.yaml: the value is tried on a
    cluster that has only the required settings."""
    member = {"name": "etcd01", "address": "10.0.0.11"}
    values = {"cluster": keys.required_in("cluster"), "members": [member]}
    suggested = command(Draft(Path("config.yaml"), values), key, typed)
    return f"{suggested} ..." if suggested == f"inv config {key}" else suggested


def _readings(typed: str) -> Iterator[Any]:
    """What somebody may mean: a list is often typed without its brackets."""
    value = SWITCHES.get(typed.lower(), value_of(typed))
    yield value
    if isinstance(value, str):
        yield [item.strip() for item in typed.split(",")]


def _with_new_sections(draft: Draft, key: str, value: Any) -> Iterator[tuple[str, Any]]:
    """The key with its value, and then each section around it that the file does not
    have: a new section needs all its required keys at once."""
    yield key, value
    section, _, name = key.rpartition(".")
    if section and find(draft.values, section) is None:
        whole = {**keys.required_in(section), name: value}
        yield from _with_new_sections(draft, section, whole)


def _to_store(draft: Draft, typed: str) -> list[str]:
    """The command for an address such as s3://bucket/prod."""
    if typed.startswith(("s3://", "sftp://")):
        with suppress(UsageError):
            ((kind, place),) = settings_of(typed)[0].items()
            draft.with_value(f"backup.{kind}", place)
            return [f"{_setting(f'backup.{kind}', place)}  # Store backups there"]
    return []


def _accepts(draft: Draft, key: str, value: object) -> bool:
    try:
        draft.with_value(key, value)
    except UsageError:
        return False
    return True


def _setting(key: str, value: object) -> str:
    text = yaml_edit.written(value) if isinstance(value, dict) else as_text(value)
    end_of_flags = ["--"] if text.startswith("-") else []
    return shlex.join(["inv", "config", key, *end_of_flags, text])


def _line(draft: Draft, key: str, typed: str | None = None) -> str:
    return _explained(command(draft, key, typed), key)


def _explained(command: str, key: str) -> str:
    """The comment names ``key`` if the command sets the section around it."""
    is_flag = key.startswith(f"{keys.ETCD_SETTINGS}.")
    summary = described(key if is_flag else keys.field_name(key)).summary
    name = "" if key in command.split() else f"{key}: "
    return f"{command}  # {name}{summary}"
