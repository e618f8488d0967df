"""The keys of config.yaml by their whole names, with their examples and their secrets.

All of it is read from the sections in ``settings``, so a new key needs no entry here.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, get_args, get_origin

from pydantic.fields import FieldInfo

from etcdops.config.settings import Config, Section
from etcdops.config.types import Secret
from etcdops.config.values import Values, as_text, is_within, plain
from etcdops.formats.etcd import flags

ETCD_SETTINGS = "cluster.settings"
HIDDEN = "(hidden)"
PASSWORD = re.compile(r":[^/\s]+@")  # as in https://ada:secret@proxy.example.net


def section_in(field: FieldInfo) -> type[Section] | None:
    """The section in the type of a field, such as S in ``S | None`` and ``list[S]``."""
    for kind in (field.annotation, *get_args(field.annotation)):
        if isinstance(kind, type) and issubclass(kind, Section):
            return kind
    return None


def _fields(section: type[Section], prefix: str) -> Iterator[tuple[str, FieldInfo]]:
    for name, field in section.model_fields.items():
        if inner := section_in(field):
            suffix = "[]" if get_origin(field.annotation) is list else ""
            yield from _fields(inner, f"{prefix}{name}{suffix}.")
        else:
            yield prefix + name, field


# by names such as backup.keep.last and members[].ssh
FIELDS = dict(_fields(Config, ""))


def all_keys(version: str) -> list[str]:
    """Every key but those of the members, with the settings of this etcd release."""
    own = [key for key in FIELDS if not is_within(key, "members")]
    return [*own, *(f"{ETCD_SETTINGS}.{name}" for name in sorted(flags.known(version)))]


def full_key(key: str) -> str:
    """A setting of etcd needs no section: snapshot-count is
    cluster.settings.snapshot-count."""
    return f"{ETCD_SETTINGS}.{key}" if flags.is_setting(key) else key


def field_name(key: str) -> str:
    """The name in ``FIELDS`` that ``key`` belongs to, or '': cluster.unit for
    cluster.unit.Service.Nice, and members[].ssh for members[0].ssh."""
    generic_key = re.sub(r"^members\[\d+\]", "members[]", key)
    return next((name for name in FIELDS if is_within(generic_key, name)), "")


def is_known(key: str) -> bool:
    """Whether ``key`` is a setting or a section."""
    if any(is_within(name, key) for name in FIELDS):
        return bool(key)
    name = field_name(key)
    if name == ETCD_SETTINGS:
        return flags.is_setting(key.removeprefix(f"{name}."))
    # the keys in a mapping, such as cluster.unit, are in no list of ours
    return bool(name) and any(
        isinstance(example, dict) for example in _examples_of(name)
    )


def required_examples(section: str) -> Values:
    """An example for each value without which ``section`` is not valid."""
    return {
        name.rpartition(".")[2]: _examples_of(name)[0]
        for name, field in FIELDS.items()
        if field.is_required() and name.rpartition(".")[0] == section
    }


def _examples_of(name: str) -> list[Any]:
    """A key that has a default needs no other example."""
    field = FIELDS[name]
    if field.examples:
        return field.examples
    return [plain(field.default)] if field.default and not field.is_required() else []


def redact_secrets(key: str, value: Any) -> Any:
    """``value`` with ``HIDDEN`` for each part that may have a password or a token."""
    if isinstance(value, dict):
        return {
            name: redact_secrets(f"{key}.{name}", item) for name, item in value.items()
        }
    if isinstance(value, list):
        return [redact_secrets(f"{key}[{n}]", item) for n, item in enumerate(value)]
    return HIDDEN if _may_be_secret(key, value) else value


def _may_be_secret(key: str, value: object) -> bool:
    if not value or not isinstance(value, str):
        return False
    name = field_name(key)
    if not name:  # a mistake in the file, such as backup.s3.secret_key
        return True
    markers = (marker for marker in FIELDS[name].metadata if isinstance(marker, Secret))
    is_marked = any(not re.fullmatch(marker.unless, value) for marker in markers)
    return is_marked or bool(PASSWORD.search(value))


def format_value(key: str, value: Any) -> str:
    """``value`` as text, without its secrets."""
    return "not set" if value in (None, "") else as_text(redact_secrets(key, value))
