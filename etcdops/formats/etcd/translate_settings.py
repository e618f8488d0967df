"""Translate settings to the flags of a different etcd release, for an upgrade.

Between releases, flags are renamed, removed, or replaced by feature gates. The sources
are etcd's CHANGELOG and ``etcd --help`` of each release.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from etcdops.formats.etcd.default_settings import default_settings
from etcdops.formats.etcd.flags import (
    FlagValue,
    flags_of_minor,
    format_flag_value,
    is_true,
    known,
    was_removed,
)
from etcdops.formats.etcd.releases import minor

Pairs = tuple[tuple[str, FlagValue], ...]

# Flags of releases up to 3.6, and the feature gates that replace them from 3.6 on.
GATES = {
    "experimental-initial-corrupt-check": "InitialCorruptCheck",
    "experimental-compact-hash-check-enabled": "CompactHashCheck",
    "experimental-enable-lease-checkpoint": "LeaseCheckpoint",
    "experimental-enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "experimental-stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
    "experimental-txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
}
PREFIX = "experimental-"
# Settings that can be dropped, because they enable nothing or only what is always on.
HARMLESS = {
    ("enable-v2", "false"),
    ("experimental-enable-v2v3", ""),
    ("debug", "false"),
    ("logger", "capnslog"),
}


@dataclass(frozen=True)
class Translation:
    """The result of translating settings to a different release.

    Attributes:
        settings: The settings for the new release.
        replaced: The replacements for each changed setting; empty if the setting is
            simply removed.
        reasons: By name, one line for each setting that has no equivalent in the new
            release. The user must decide what to do about these.
    """

    settings: dict[str, FlagValue]
    replaced: dict[str, Pairs] = field(default_factory=dict)
    reasons: dict[str, str] = field(default_factory=dict)

    @property
    def lines(self) -> list[str]:
        return [
            (
                f"cluster.settings.{old} becomes {_format_pairs(pairs)}"
                if pairs
                else f"cluster.settings.{old} is removed"
            )
            for old, pairs in self.replaced.items()
        ]


def _format_pairs(pairs: Pairs) -> str:
    return ", ".join(f"{name}: {format_flag_value(value)}" for name, value in pairs)


def translate_flags(settings: Mapping[str, FlagValue], version: str) -> Translation:
    """Express ``settings`` with the flags of the release ``version``."""
    names = flags_of_minor(minor(version))
    switches = [name for name in settings if name in GATES and "feature-gates" in names]
    replaced: dict[str, Pairs] = {}
    reasons = {}
    for name, value in settings.items():
        new = () if name in switches else _successors(name, value, names)
        # A patch release that is newer than our list may have added the flag.
        if new is None and (known(version) or was_removed(name, version)):
            reasons[name] = (
                f"etcd {version} has no setting that replaces cluster.settings.{name}:"
                f" {format_flag_value(value)}"
            )
        elif new is not None and new != ((name, value),):
            replaced[name] = new
    if switches:
        before = (
            settings.get("feature-gates") or default_settings(version)["feature-gates"]
        )
        gates = _parse_gates(before)
        gates |= {
            GATES[name]: format_flag_value(is_true(settings[name])) for name in switches
        }
        merged = ",".join(f"{gate}={state}" for gate, state in sorted(gates.items()))
        position = "feature-gates" if "feature-gates" in settings else switches[0]
        replaced[position] = (("feature-gates", merged),)
    translated = dict(
        pair
        for name, value in settings.items()
        for pair in replaced.get(name, ((name, value),))
    )
    return Translation(translated, replaced, reasons)


def _successors(name: str, value: FlagValue, names: frozenset[str]) -> Pairs | None:
    """Return the equivalent settings for a release that has the flags ``names``.

    Return None if the release has no equivalent.
    """
    if (name, format_flag_value(value).lower()) in HARMLESS:
        return ()
    if name == "debug":
        return (("log-level", "debug"),)
    if name == "feature-gates" and name not in names:
        flags = {gate: flag for flag, gate in GATES.items() if flag in names}
        gates = _parse_gates(value)
        if not gates.keys() <= flags.keys():
            return None
        return tuple((flags[gate], is_true(state)) for gate, state in gates.items())
    stem = name.removeprefix(PREFIX)
    candidates = [new for new in (stem, PREFIX + stem) if new in names]
    return ((candidates[0], value),) if candidates else None


def _parse_gates(value: FlagValue) -> dict[str, str]:
    """Parse a value of feature-gates, such as 'A=true,B=false'."""
    return dict(re.findall(r"(\w+) *= *(\w+)", str(value)))
