"""Work out etcd's effective settings from its flags, environment and config file.

The precedence rules are etcd's own (etcdmain/config.go, pkg/flags). With a
configuration file, etcd ignores flags and variables. Without one, a flag overrides a
variable, and an empty variable counts as unset.
"""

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

NOT_SETTINGS = {"ETCD_UNSUPPORTED_ARCH"}  # read by etcd, but has no matching flag
# Some keys in a configuration file are named differently from their flags. This maps
# the prefix of such a key, including its section, to the prefix of the flag.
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
    """The settings that etcd uses, and those that it ignores.

    Attributes:
        values: The settings in effect, by flag name.
        ignored: For each setting that etcd ignores, the reason.
        unreadable: Why the configuration file could not be read, or ''.
    """

    values: Mapping[str, str]
    ignored: Mapping[str, str] = field(default_factory=dict)
    unreadable: str = ""

    def get(self, name: str, default: str = "") -> str:
        return self.values.get(name, default)

    def urls(self, name: str) -> list[str]:
        """Return the items of a comma-separated flag."""
        return [url for url in self.get(name).split(",") if url]

    def is_true(self, name: str) -> bool:
        """Return whether a flag is true, in any spelling that Go accepts."""
        return flags.is_true(self.get(name))


def read(
    argv: Sequence[str], environ: Mapping[str, str], text: str | None, version: str = ""
) -> EffectiveSettings:
    """Return the effective settings of an etcd process.

    Args:
        argv: The command line, starting with the name of the binary.
        environ: The environment variables.
        text: The content of the configuration file, or None if there is none.
        version: If given, variables that this release does not know are ignored.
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
            name: "etcd does not recognize it"
            for name in variables
            if is_unknown(name, version)
        }
        used = {name: value for name, value in given.items() if name not in ignored}
        return EffectiveSettings(used, ignored)
    ignored = {
        name: "etcd ignores it because it uses a configuration file"
        for name in given
        if name != "config-file"
    }
    if not text.strip():
        return EffectiveSettings({}, ignored, "it is empty or missing")
    reader = new_reader()
    reader.version = (1, 1)  # in YAML 1.1, 'yes' means true
    try:
        # etcd reads only the first document.
        data = next(iter(reader.load_all(text)), None) or {}
    except YAMLError as error:
        return EffectiveSettings({}, ignored, " ".join(str(error).split()))
    if not isinstance(data, dict):
        return EffectiveSettings({}, ignored, "it is not a YAML mapping")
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
    """Return whether this release is known not to have the setting ``name``."""
    known = flags.known(version)
    if not known:
        return bool(version) and flags.was_removed(name, version)
    return name not in known and not MANAGED_SETTINGS.fullmatch(name)


def _parse_flags(argv: Sequence[str]) -> dict[str, str]:
    """Parse Go-style flags: ``-name value``, ``-name=value``, or ``-name`` for true.

    Two dashes are equivalent to one.
    """
    flags: dict[str, str] = {}
    for arg, next_arg in pairwise([*argv[1:], "--end"]):
        flag = re.fullmatch(r"--?([A-Za-z][A-Za-z0-9-]*)(?:=(.*))?", arg, re.DOTALL)
        if flag:
            has_no_value = re.match(r"--?[A-Za-z]", next_arg)
            value = "true" if has_no_value else next_arg
            flags[flag[1]] = value if flag[2] is None else flag[2]
    return flags


def _flatten(data: Mapping[Any, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the flag name and value for each key in a configuration file.

    etcd treats the keys as case-insensitive.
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
    """Lowercase the URL schemes in ``value``, since etcd ignores their case."""
    return re.sub(
        "https?://", lambda scheme: scheme[0].lower(), value, flags=re.IGNORECASE
    )


def as_flag(value: Any) -> str:
    """Format a YAML value as the value of a flag."""
    if isinstance(value, list):
        return ",".join(map(as_flag, value))
    return format_flag_value(value)
