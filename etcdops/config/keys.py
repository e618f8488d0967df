"""Look up the keys of config.yaml by dotted name, and redact their secrets.

The keys and secret markers all come from the models in ``settings``, so a new
key needs no entry here.
"""

import re
from collections.abc import Iterator
from typing import Any, get_args, get_origin

from pydantic.fields import FieldInfo

from etcdops.config.settings import Config, Section
from etcdops.config.types import Secret
from etcdops.config.values import as_text, is_within
from etcdops.formats.etcd import flags

ETCD_SETTINGS = "cluster.settings"
HIDDEN = "(hidden)"
PASSWORD = re.compile(r":[^/\s]+@")  # as in https://ada:secret@proxy.example.net


def section_in(field: FieldInfo) -> type[Section] | None:
    """Return the section class in a field's type: S in ``S | None`` or ``list[S]``."""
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


# Indexed by names such as backup.keep.last and members[].ssh.
FIELDS = dict(_fields(Config, ""))


def all_keys(version: str) -> list[str]:
    """Return every key outside ``members``, including the flags of etcd ``version``."""
    own = [key for key in FIELDS if not is_within(key, "members")]
    return [*own, *(f"{ETCD_SETTINGS}.{name}" for name in sorted(flags.known(version)))]


def full_key(key: str) -> str:
    """Prefix a bare etcd flag such as snapshot-count with ``cluster.settings``."""
    return f"{ETCD_SETTINGS}.{key}" if flags.is_setting(key) else key


def field_name(key: str) -> str:
    """Return the name in ``FIELDS`` that ``key`` belongs to, or ''.

    For example, cluster.unit.Service.Nice belongs to cluster.unit, and members[0].ssh
    to members[].ssh.
    """
    generic_key = re.sub(r"^members\[\d+\]", "members[]", key)
    return next((name for name in FIELDS if is_within(generic_key, name)), "")


def has_type(key: str, container: type) -> bool:
    """Return whether ``key`` is a setting that accepts a ``list``, or a ``dict``."""
    annotation = FIELDS[key].annotation if key in FIELDS else None
    return container in map(get_origin, (annotation, *get_args(annotation)))


def is_known(key: str) -> bool:
    """Return whether ``key`` names a setting or a section."""
    if any(is_within(name, key) for name in FIELDS):
        return bool(key)
    name = field_name(key)
    if name == ETCD_SETTINGS:
        return flags.is_setting(key.removeprefix(f"{name}."))
    # Free-form mappings such as cluster.unit have no list of keys to check against.
    return name in {"cluster.unit", "release.sha256"}


def redact_secrets(key: str, value: Any) -> Any:
    """Replace each part of ``value`` that may contain a secret with ``HIDDEN``."""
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
    if not name:  # an unknown key, such as backup.s3.secret_key
        return True
    markers = (marker for marker in FIELDS[name].metadata if isinstance(marker, Secret))
    is_marked = any(not re.fullmatch(marker.unless, value) for marker in markers)
    return is_marked or bool(PASSWORD.search(value))


def format_value(key: str, value: Any) -> str:
    """Format ``value`` for display, with its secrets redacted."""
    return "not set" if value in (None, "") else as_text(redact_secrets(key, value))
