"""Edit config.yaml: add, remove or move a member, change a setting.

``yaml_edit`` changes the text. The new text is accepted only if it means what was asked
for, and nothing else changes.
"""

from __future__ import annotations

import json
import os
import re
import stat
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ruamel.yaml.error import YAMLError

from etcdops import atomic_file, file_encoding
from etcdops.config import yaml_edit
from etcdops.config.load import (
    ConfigError,
    parse_config,
)
from etcdops.config.settings import Config, Member
from etcdops.config.yaml_reader import new_reader
from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.flags import is_setting


@dataclass(frozen=True)
class Edit:
    """The new content of the file, checked but not written yet."""

    path: Path  # the target if config.yaml is a symbolic link
    old: bytes
    new: bytes
    config: Config  # what the new content means

    def write(self) -> None:
        """Replace the file, and keep its mode and owner.

        ``Refused`` if it has been changed since it was read.
        """
        with atomic_file.locked(self.path.parent):
            if not self.path.exists() or self.path.read_bytes() != self.old:
                raise _changed(self.path)
            known = self.path.stat()
            mode = stat.S_IMODE(known.st_mode)
            owner = (known.st_uid, known.st_gid)
            atomic_file.write([atomic_file.NewFile(self.path, self.new, mode, owner)])


def add_member(config: Config, member: Member) -> Edit:
    """Add ``member`` after the others."""
    _require_free(member, config.members)
    return _edit(
        config,
        config.with_members([*config.members, member]),
        f"add {member.name}",
        lambda text: yaml_edit.add_member(text, member),
    )


def remove_member(config: Config, name: str) -> Edit:
    """Remove the lines of a member, with the comments on them.

    Comments on lines of their own stay.
    """
    index = config.names.index(name)
    others = [member for member in config.members if member.name != name]
    return _edit(
        config,
        config.with_members(others),
        f"remove {name}",
        lambda text: yaml_edit.remove_member(text, index),
    )


def replace_member(config: Config, name: str, member: Member) -> Edit:
    """Replace the member ``name`` by ``member``.

    If only the address differs, the lines stay in their place.
    """
    index = config.names.index(name)
    before = config.members[:index]
    after = config.members[index + 1 :]
    _require_free(member, before + after)
    address = member.address
    if member == config.members[index].model_copy(update={"address": address}):
        return _edit(
            config,
            config.with_members([*before, member, *after]),
            f"change the address of {name} to {address}",
            lambda text: yaml_edit.change_address(text, index, address),
        )
    return _edit(
        config,
        config.with_members([*before, *after, member]),
        f"replace {name} by {member.name}",
        lambda text: yaml_edit.remove_member(yaml_edit.add_member(text, member), index),
    )


def change_release(
    config: Config, wanted: Config, replaced: Mapping[str, Sequence[tuple[str, object]]]
) -> Edit:
    """Change the version and the settings to those of ``wanted``.

    ``replaced`` has the new settings for each old one.
    """
    version = wanted.cluster.version
    return _edit(
        config,
        config.model_copy(update={"cluster": wanted.cluster}),
        f"set cluster.version to {version}",
        lambda text: yaml_edit.change_version(text, version, replaced),
    )


def change_settings(config: Config, values: Mapping[str, object]) -> Edit:
    """Set the values of these keys, such as ``backup.dir``. ``UsageError`` if one is
    not valid."""

    def change(text: str) -> str:
        for key, value in values.items():
            text = yaml_edit.set_value(text, key.split("."), value)
        return text

    return _edit(
        config, _with_values(config, values), f"set {', '.join(values)}", change
    )


def change_as_typed(
    config: Config, key: str, typed: str, *, only_check: bool = False
) -> None:
    """Set the value of a key to what somebody has typed, unless ``only_check``."""
    edit = _edit_as_typed(config, whole_key(key), typed)
    if not only_check:
        edit.write()


def whole_key(key: str) -> str:
    """A setting of etcd needs no section: snapshot-count is
    cluster.settings.snapshot-count."""
    return f"cluster.settings.{key}" if is_setting(key) else key


def _edit_as_typed(config: Config, key: str, typed: str) -> Edit:
    """Take ``typed`` as a number, a list and so on if it looks like one, and if the
    setting takes that; otherwise as text."""
    value: object = typed
    if re.fullmatch(r"-?(0|[1-9]\d*)|true|false|\[.*\]|\{.*\}", typed):
        with suppress(YAMLError):  # such as a command for the shell: [ -e a ] && b [c]
            value = new_reader().load(typed)
    try:
        return change_settings(config, {key: value})
    except UsageError:
        with suppress(UsageError):
            return change_settings(config, {key: typed})
        raise


def as_written(config: Config) -> Any:
    """The content of config.yaml, without defaults and before any value is checked."""
    return new_reader().load(file_encoding.decode(config.path.read_bytes()))


def _with_values(config: Config, values: Mapping[str, object]) -> Config:
    """What config.yaml means with these values."""
    data = as_written(config)
    for key, value in values.items():
        *sections, name = key.split(".")
        node = data
        for section in sections:
            node = node.setdefault(section, {}) if isinstance(node, dict) else None
        if not isinstance(node, dict):
            raise UsageError(f"{key}: there is no such setting")
        node[name] = value
    try:
        return parse_config(json.dumps(data, default=str), config.path)
    except ConfigError as error:
        mistakes = [f"{problem.key}: {problem.message}" for problem in error.problems]
        raise UsageError("; ".join(mistakes)) from None


def _require_free(new: Member, members: Sequence[Member]) -> None:
    """``UsageError`` if one of ``members`` has the name or the address of ``new``."""
    for member in members:
        if member.name == new.name:
            message = f"there is a member {member.name} already, at {member.address}"
            raise UsageError(message, hint="choose another name")
        if member.address == new.address:
            message = f"{member.address} is the address of member {member.name}"
            raise UsageError(message, hint="choose another address")


def _edit(
    config: Config,
    wanted: Config,
    what: str,
    change: Callable[[str], str],
) -> Edit:
    """Let ``change`` edit the text. ``UsageError`` if the file is not writable, or the
    result does not mean ``wanted``.

    ``what`` is for that error: what was to be done.
    """
    path = config.path.resolve()
    old = _read(config, path)
    try:
        text = change(file_encoding.decode(old))
        if parse_config(text, config.path) == wanted:
            return Edit(path, old, file_encoding.encode(text, old), wanted)
        why = "another setting would change as well"
    except (ConfigError, LookupError, ValueError, YAMLError) as error:
        why = "it is written in a way that etcdops cannot edit"
        if isinstance(error, ConfigError) and error.problems[0].key:
            why = error.problems[0].message
    raise UsageError(
        f"{config.path}: cannot {what}: {why}",
        hint="edit the file yourself, then run the same command again",
    )


def _read(config: Config, path: Path) -> bytes:
    """Read the file.

    It must still mean ``config``, and this user must be allowed to replace it.
    """
    try:
        data = path.read_bytes()
        owner = path.stat().st_uid
        same = parse_config(file_encoding.decode(data), config.path) == config
    except (OSError, ConfigError):
        same = False
    if not same:
        raise _changed(path)
    if (
        os.geteuid() not in (0, owner)
        or not os.access(path, os.W_OK)
        or not os.access(path.parent, os.W_OK | os.X_OK)
    ):
        raise UsageError(
            f"{path}: cannot be written by this user",
            hint="run the command as the owner of the file, or change its owner",
        )
    return data


def _changed(path: Path) -> Refused:
    return Refused(
        f"{path}: was changed while this ran, so it was not written",
        hint="run the same command again",
        kind="config-changed",
    )
