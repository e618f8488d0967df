"""Describe the relevant settings after `config` rejects a key or a value.

No suggested command contains a value, because operators paste what we print.
"""

import re
from collections.abc import Iterable, Sequence

from etcdops.config import keys, security
from etcdops.config.edit_config import Draft, parse_value
from etcdops.config.load import MISSING
from etcdops.config.search import describe_setting, search, search_descriptions
from etcdops.config.values import entries, is_within, with_value
from etcdops.errors import UsageError
from etcdops.formats.etcd.releases import LATEST_PATCHES
from etcdops.output.markup import quoted
from etcdops.tolerated import tolerate

LIST_HINT = "to list all settings: `inv config`"
LIST_SYNTAX_HINT = "write a list as '[a, b]'"
SECTION_SYNTAX_HINT = (
    "set a whole section with '{name: value, name: value}', or remove it with --unset"
)
# Shorter words occur in too many descriptions.
MIN_WORD_LENGTH = 4


class InvalidSetting(UsageError):
    """A rejected key or value. ``suggestions`` describes the relevant settings."""

    def __init__(self, message: str, hint: str, names: Sequence[str]) -> None:
        super().__init__(message, hint=hint)
        self.suggestions = [
            f"{name}: {describe_setting(name).summary}" for name in names
        ]


def for_unknown_key(draft: Draft, key: str, *, has_value: bool) -> InvalidSetting:
    """Return the error for an unknown key, with the settings that resemble it."""
    message = f"{key}: there is no such setting"
    if lists := describe_lists(draft, key):  # such as firewall.clients.add
        return InvalidSetting(message, "; ".join(lists), [])
    version = (
        draft.config.cluster.version if draft.config else max(LATEST_PATCHES.values())
    )
    names = _without_unsafe(search(version, key), key)
    if not has_value:  # a search, such as `config retention`
        names += search_descriptions(key)
    if not any(name in keys.FIELDS for name in names):
        names += _search_last_word(version, key)
    hint = _section_hint(key) + ("; related settings:" if names else "")
    return InvalidSetting(message, hint, [*dict.fromkeys(names)])


def _without_unsafe(names: Iterable[str], key: str) -> list[str]:
    """Omit the settings that can weaken security, unless ``key`` names them."""
    return [
        name
        for name in names
        if not security.can_weaken(name) or security.is_named(name, key)
    ]


def _search_last_word(version: str, key: str) -> list[str]:
    """Return the settings that match the end of ``key``, by name or by description.

    For ssh.jump_host, this tries "jump host" and then "host". If some matches are in
    the section that ``key`` starts with, the others are omitted.
    """
    section = key.partition(".")[0]
    words = re.split("[-_]", key.rpartition(".")[2])
    for text in (" ".join(words), words[-1]):
        matches = [name for name in search(version, text) if name in keys.FIELDS]
        if not matches and len(text) >= MIN_WORD_LENGTH:
            matches = search_descriptions(text)
        if names := _without_unsafe(matches, key):
            return [name for name in names if is_within(name, section)] or names
    return []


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


def for_invalid_value(draft: Draft, key: str, typed: str, why: str) -> InvalidSetting:
    """Return the error for an invalid value of a setting or a section."""
    names = [name for name in keys.FIELDS if is_within(name, key)]
    hints = describe_lists(draft, key)
    value = parse_value(typed)
    if key == "members" or any(
        keys.has_type(name, list) and not isinstance(item, list)
        for name, item in entries(with_value({}, key, value))
    ):
        hints.append(LIST_SYNTAX_HINT)
    is_section = (names and key not in names) or keys.has_type(key, dict)
    # A section with several required settings cannot be set one key at a time.
    if not isinstance(value, dict) and (is_section or f": {MISSING}" in why):
        hints.append(SECTION_SYNTAX_HINT)
    return InvalidSetting(why, "; ".join(hints), names)


def describe_lists(draft: Draft, key: str) -> list[str]:
    """Describe each list in the file that ``key`` names, contains or is an item of.

    Someone who wants to add an item would otherwise drop the existing ones.
    """
    dotted = keys.full_key(key).replace("[", ".")
    return [
        f"a new list replaces the current value of {name}, which is"
        f" {quoted(keys.format_value(name, value))}"
        for name, value in entries(draft.values)
        if isinstance(value, list)
        and (is_within(name, dotted) or is_within(dotted, name))
    ]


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
