"""The settings that a running etcd uses, from its command line, its environment and its
configuration file.

The rules are etcd's own (etcdmain/config.go, pkg/flags). With a configuration file,
etcd ignores flags and variables. Without one, a flag wins over a variable, and an empty
variable counts as not set.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from ruamel.yaml.error import YAMLError

from etcdops.config.settings import MANAGED_SETTINGS
from etcdops.config.yaml_reader import new_reader
from etcdops.formats.etcd import flags
from etcdops.formats.etcd.flag_values import duration_from_file
from etcdops.formats.etcd.flags import format_flag_value

NOT_SETTINGS = {"ETCD_UNSUPPORTED_ARCH"}  # a variable that etcd reads, without a flag
# What a configuration file calls otherwise than the flags do: the beginning of a key,
# with its section before it, and that of its flag
FLAG_PREFIXES = {
    "client-transport-security.allowed-": "client-cert-allowed-",
    "client-transport-security.": "",
    "peer-transport-security.allowed-": "peer-cert-allowed-",
    "peer-transport-security.": "peer-",
    "socket-options.": "socket-",
    "experimental-snapshot-catch-up-entries": "experimental-snapshot-catchup-entries",
}


@dataclass(frozen=True)
class EffectiveSettings:
    """``values``: by the name of the flag. ``ignored``: settings that etcd does not
    use, with the reason.

    ``unreadable``: why the configuration file cannot be read.
    """

    values: Mapping[str, str]
    ignored: Mapping[str, str] = field(default_factory=dict)
    unreadable: str = ""

    def get(self, name: str, default: str = "") -> str:
        return self.values.get(name, default)

    def urls(self, name: str) -> list[str]:
        """The items of a flag that has commas between them."""
        return [url for url in self.get(name).split(",") if url]

    def is_true(self, name: str) -> bool:
        """Whether a flag is set to true, in one of Go's spellings."""
        return flags.is_true(self.get(name))


def read(
    argv: Sequence[str], environ: Mapping[str, str], text: str | None, version: str = ""
) -> EffectiveSettings:
    """``argv`` starts with the program's name; ``text`` is the configuration file, None
    if there is none.

    With a ``version``, variables that this release does not know are ignored.
    """
    variables = {
        flags.flag_for_variable(name): value
        for name, value in environ.items()
        if name.startswith("ETCD_") and value and name not in NOT_SETTINGS
    }
    given = {
        name: _lowercase_scheme(value)
        for name, value in {**variables, **_parse_flags(argv)}.items()
    }
    if text is None:
        ignored = {
            name: "etcd does not know it"
            for name in variables
            if is_unknown(name, version)
        }
        used = {name: value for name, value in given.items() if name not in ignored}
        return EffectiveSettings(used, ignored)
    ignored = {
        name: "etcd ignores it, because it has a configuration file"
        for name in given
        if name != "config-file"
    }
    if not text.strip():
        return EffectiveSettings({}, ignored, "it is empty or missing")
    reader = new_reader()
    reader.version = (1, 1)  # where 'yes' is true
    try:
        # etcd reads the first document only
        data = next(iter(reader.load_all(text)), None) or {}
    except YAMLError as error:
        return EffectiveSettings({}, ignored, " ".join(str(error).split()))
    if not isinstance(data, dict):
        return EffectiveSettings({}, ignored, "it has no keys and values")
    values: dict[str, str] = {}
    for name, value in _flatten(data):
        if isinstance(value, dict):
            ignored[name] = "etcd has no such section"
        elif value is not None and as_flag(value) != "":
            if isinstance(value, float) and value.is_integer():
                value = int(value)  # Helm writes large numbers as 8.589934592e+09
            values[name] = _lowercase_scheme(as_flag(duration_from_file(name, value)))
    return EffectiveSettings(values, ignored)


def is_unknown(name: str, version: str) -> bool:
    """Whether it is certain that this release has no such setting."""
    known = flags.known(version)
    if not known:
        return bool(version) and flags.was_removed(name, version)
    return name not in known and not MANAGED_SETTINGS.fullmatch(name)


def _parse_flags(argv: Sequence[str]) -> dict[str, str]:
    """Go's flags: -name value, -name=value, or -name alone for true. Two dashes mean
    the same as one."""
    flags: dict[str, str] = {}
    for arg, next_arg in pairwise([*argv[1:], "--end"]):
        flag = re.fullmatch(r"--?([A-Za-z][A-Za-z0-9-]*)(?:=(.*))?", arg, re.DOTALL)
        if flag:
            has_no_value = re.match(r"--?[A-Za-z]", next_arg)
            value = "true" if has_no_value else next_arg
            flags[flag[1]] = value if flag[2] is None else flag[2]
    return flags


def _flatten(data: Mapping[Any, Any]) -> Iterator[tuple[str, Any]]:
    """The keys of a configuration file as names of flags, with their values.

    etcd does not tell capitals from small letters.
    """
    for key, value in data.items():
        name = str(key).lower()
        if f"{name}." not in FLAG_PREFIXES or not isinstance(value, dict):
            yield FLAG_PREFIXES.get(name, name), value
            continue
        for inner, inner_value in value.items():
            path = f"{name}.{inner}".lower()
            start = next(start for start in FLAG_PREFIXES if path.startswith(start))
            yield FLAG_PREFIXES[start] + path.removeprefix(start), inner_value


def _lowercase_scheme(value: str) -> str:
    """The same with https:// for HTTPS://, which are one to etcd."""
    return re.sub(
        "https?://", lambda scheme: scheme[0].lower(), value, flags=re.IGNORECASE
    )


def as_flag(value: Any) -> str:
    """A value of a YAML file as the text of a flag."""
    if isinstance(value, list):
        return ",".join(map(as_flag, value))
    return format_flag_value(value)
