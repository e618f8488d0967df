"""Changes single settings of a config.yaml, which may have mistakes.

A change is refused only for the mistakes that it adds. So a file can be repaired one
setting at a time.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from ruamel.yaml.error import YAMLError

from etcdops import file_encoding
from etcdops.config import edit_config, values, yaml_edit
from etcdops.config.load import (
    ConfigError,
    Problem,
    check_values,
    parse_values,
    read_file,
)
from etcdops.config.settings import Config
from etcdops.config.values import Values, is_within
from etcdops.config.yaml_reader import new_reader
from etcdops.errors import UsageError

# A section has only one of these stores.
OTHER_STORE = {"s3": "sftp", "sftp": "s3"}


@dataclass(frozen=True)
class Draft:
    """The ``values`` that the file ``path`` is to get. ``content`` is what it has."""

    path: Path
    values: Values
    content: bytes = b""

    @classmethod
    def read(cls, path: Path) -> Draft:
        """``ConfigError`` only if the file is no valid YAML."""
        content = read_file(path)
        return cls(path, parse_values(file_encoding.decode(content), path), content)

    @cached_property
    def config(self) -> Config | None:
        """None if it has mistakes."""
        return None if self._problems else check_values(self.values, self.path)

    @property
    def valid_part(self) -> Config | None:
        """Without the settings that have mistakes; None if these are needed."""
        remaining = self.values
        for problem in self._problems:
            remaining = values.without(remaining, problem.key)
        return replace(self, values=remaining).config

    @cached_property
    def _problems(self) -> list[Problem]:
        try:
            check_values(self.values, self.path)
        except ConfigError as error:
            return error.problems
        return []

    @property
    def errors(self) -> list[str]:
        return [problem.text for problem in self._problems]

    def with_typed(self, key: str, typed: str) -> Draft:
        """Take ``typed`` as a number, a list and so on if it looks like one, and if the
        setting takes that; otherwise as text. ``UsageError`` if it is not valid."""
        try:
            return self.with_value(key, parse_value(typed))
        except UsageError:
            with suppress(UsageError):
                return self.with_value(key, typed)
            raise

    def with_value(self, key: str, value: object) -> Draft:
        """A store replaces one of the other kind. ``UsageError`` if ``value`` is not
        valid."""
        new = values.with_value(self.values, key, value)
        if store := re.match(r"(\w+)\.(s3|sftp)\b", key):
            new = values.without(new, f"{store[1]}.{OTHER_STORE[store[2]]}")
        return self._checked(new, key)

    def without(self, key: str) -> Draft:
        """``UsageError`` if the other settings need ``key``."""
        return self._checked(values.without(self.values, key), key)

    def _checked(self, new: Values, key: str) -> Draft:
        draft = replace(self, values=new)
        errors = [
            problem.text
            for problem in draft._problems
            if problem not in self._problems or is_within(problem.key, key)
        ]
        if errors:
            raise UsageError("; ".join(errors))
        return draft

    def write(self, action: str, *, check_only: bool = False) -> None:
        """Change the lines of the file that differ, unless ``check_only``.

        ``action`` is for the error: what was to be done.
        """
        target = self.path.resolve()
        edit_config.require_writable(target)
        text = file_encoding.decode(self.content)
        try:
            text = yaml_edit.rewrite(text, parse_values(text, self.path), self.values)
            is_faithful = parse_values(text, self.path) == self.values
        except (ConfigError, LookupError, ValueError, YAMLError):
            raise edit_config.edit_error(
                self.path, action, edit_config.UNSUPPORTED_SYNTAX
            ) from None
        if not is_faithful:
            raise edit_config.edit_error(self.path, action, edit_config.SIDE_EFFECT)
        if not check_only:
            new = file_encoding.encode(text, self.content)
            edit_config.replace_file(target, self.content, new)


def parse_value(typed: str) -> object:
    """The number, truth, list or mapping that ``typed`` looks like, else the text."""
    if re.fullmatch(r"-?(0|[1-9]\d*)|true|false|\[.*\]|\{.*\}", typed):
        # It may be a command for the shell: [ -e a ] && b [c]
        with suppress(YAMLError, TypeError, ValueError):
            return values.plain(new_reader().load(typed))
    return typed
