"""Edit config.yaml: add, remove or move a member, change a setting.

``yaml_edit`` changes the text. The new text is accepted only if it means what was asked
for, and nothing else changes.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ruamel.yaml.error import YAMLError

from etcdops import atomic_file, file_encoding
from etcdops.config import yaml_edit
from etcdops.config.load import (
    ConfigError,
    check_values,
    parse_config,
    parse_values,
    read_file,
)
from etcdops.config.settings import Config, Member
from etcdops.config.values import with_value
from etcdops.errors import Refused, UsageError

# why an edit is not possible
SIDE_EFFECT = "another setting would change as well"
UNSUPPORTED_SYNTAX = "it is written in a way that etcdops cannot edit"


@dataclass(frozen=True)
class Edit:
    """The new content of the file, checked but not written yet."""

    path: Path  # the target if config.yaml is a symbolic link
    old: bytes
    new: bytes
    config: Config  # what the new content means

    def write(self) -> None:
        replace_file(self.path, self.old, self.new)


def replace_file(path: Path, old: bytes, new: bytes) -> None:
    """Replace the file, and keep its mode and owner.

    ``Refused`` if it no longer has the content ``old``.
    """
    with atomic_file.locked(path.parent):
        if not path.exists() or path.read_bytes() != old:
            raise _concurrent_change_error(path)
        file_stat = path.stat()
        mode = stat.S_IMODE(file_stat.st_mode)
        owner = (file_stat.st_uid, file_stat.st_gid)
        atomic_file.write([atomic_file.NewFile(path, new, mode, owner)])


def add_member(config: Config, member: Member) -> Edit:
    """Add ``member`` after the others."""
    _require_unique(member, config.members)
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
    _require_unique(member, before + after)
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


def change_settings(config: Config, changes: Mapping[str, object]) -> Edit:
    """Set the values of these keys, such as ``backup.dir``. ``UsageError`` if one is
    not valid."""
    old = new = parse_values(file_encoding.decode(read_file(config.path)), config.path)
    for key, value in changes.items():
        new = with_value(new, key, value)
    try:
        expected = check_values(new, config.path)
    except ConfigError as error:
        errors = [problem.text for problem in error.problems]
        raise UsageError("; ".join(errors)) from None
    action = f"set {', '.join(changes)}"
    return _edit(
        config, expected, action, lambda text: yaml_edit.rewrite(text, old, new)
    )


def _require_unique(new: Member, members: Sequence[Member]) -> None:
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
    expected: Config,
    action: str,
    change: Callable[[str], str],
) -> Edit:
    """Let ``change`` edit the text. ``UsageError`` if the file is not writable, or the
    result does not mean ``expected``.

    ``action`` is for that error: what was to be done.
    """
    path = config.path.resolve()
    old = _read(config, path)
    try:
        text = change(file_encoding.decode(old))
        if parse_config(text, config.path) == expected:
            return Edit(path, old, file_encoding.encode(text, old), expected)
        reason = SIDE_EFFECT
    except (ConfigError, LookupError, ValueError, YAMLError) as error:
        reason = UNSUPPORTED_SYNTAX
        if isinstance(error, ConfigError) and error.problems[0].key:
            reason = error.problems[0].message
    raise edit_error(config.path, action, reason)


def edit_error(path: Path, action: str, reason: str) -> UsageError:
    return UsageError(
        f"{path}: cannot {action}: {reason}",
        hint="edit the file yourself, then run the same command again",
    )


def _read(config: Config, path: Path) -> bytes:
    """Read the file.

    It must still mean ``config``, and this user must be allowed to replace it.
    """
    try:
        data = path.read_bytes()
        is_unchanged = parse_config(file_encoding.decode(data), config.path) == config
    except (OSError, ConfigError):
        is_unchanged = False
    if not is_unchanged:
        raise _concurrent_change_error(path)
    require_writable(path)
    return data


def require_writable(path: Path) -> None:
    """``UsageError`` if this user may not replace the file."""
    if (
        os.geteuid() not in (0, path.stat().st_uid)
        or not os.access(path, os.W_OK)
        or not os.access(path.parent, os.W_OK | os.X_OK)
    ):
        raise UsageError(
            f"{path}: cannot be written by this user",
            hint="run the command as the owner of the file, or change its owner",
        )


def _concurrent_change_error(path: Path) -> Refused:
    return Refused(
        f"{path}: was changed while this ran, so it was not written",
        hint="run the same command again",
        kind="config-changed",
    )
