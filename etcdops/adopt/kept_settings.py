"""What config.yaml gets from members that were set up by hand: their settings, and the
limits of their unit."""

from __future__ import annotations

import re
from collections.abc import Sequence

from etcdops.adopt import deployed
from etcdops.adopt.running_etcd import RunningMember, most_common, unit_lines
from etcdops.config.settings import MANAGED_SETTINGS
from etcdops.hosts.effective_settings import is_unknown

# log outputs that are no files
STREAMS = {"default", "stderr", "stdout", "systemd/journal"}
# Settings of a unit that mean the same in the unit of etcdops
LIMITS = re.compile(
    "(Memory|CPU|IO|Allowed|Startup|Tasks|NUMA)[A-Za-z]+"
    "|Nice|Slice|Limit[A-Z]+|OOMScoreAdjust|OOMPolicy"
)
# Why these settings, as NAME=VALUE, cannot stay
DROPPED = {
    "(log-rotation-config-json|enable-log-rotation)=": (
        "is for log files, and etcd will log to the journal"
    ),
    "(peer-)?client-(cert|key)-file=": (
        "will not be used: etcd connects with the certificate of its port"
    ),
    "discovery": "is used only at a member's first start",
    "proxy|strict-reconfig-check=false$": "is not safe, or not meant for a member",
    "unsafe-no-fsync=": "is not safe: a power cut would lose acknowledged writes",
}
OWN_LIMITS = {("LimitNOFILE", "65536")}  # the unit of etcdops has them already


def common_settings(members: Sequence[RunningMember]) -> dict[str, str]:
    """``cluster.settings`` for config.yaml: the settings that most members have, unless
    other keys cover them."""
    names = sorted({name for member in members for name in member.settings.values})
    return {
        name: value
        for name in names
        if not MANAGED_SETTINGS.fullmatch(name)
        and (value := most_common(members, name))
        and not why_dropped(name, value, members[0].version)
        and not (members[0].is_ours and deployed.is_default(members[0], name, value))
    }


def common_limits(members: Sequence[RunningMember]) -> dict[str, list[str]]:
    """``cluster.unit.Service`` for config.yaml: the limits that the units of all
    members have."""
    first, *others = map(_limits, members)
    return {
        key: values
        for key, values in first.items()
        if all(other.get(key) == values for other in others)
    }


def _limits(member: RunningMember) -> dict[str, list[str]]:
    limits: dict[str, list[str]] = {}
    for section, key, value in unit_lines(member.unit_text):
        if (
            section == "Service"
            and LIMITS.fullmatch(key)
            and (key, value) not in OWN_LIMITS
            and value
        ):
            limits.setdefault(key, []).append(value)
    return limits


def why_dropped(name: str, value: str, version: str) -> str:
    """Why a setting cannot stay, '' if it can."""
    if name == "log-outputs" and not set(value.split(",")) <= STREAMS:
        return (
            "will be replaced by the journal, because etcd may then write only to its"
            " data directory"
        )
    for setting, why in DROPPED.items():
        if re.match(setting, f"{name}={value}"):
            return why
    if is_unknown(name, version):
        return f"etcd {version} has no such setting"
    return ""
