"""Derive etcd settings and systemd limits for config.yaml from running members."""

import re
import statistics
from collections.abc import Mapping, Sequence

from etcdops.config.settings import LISTEN_SETTINGS, MANAGED_SETTINGS
from etcdops.formats.etcd.flag_values import RETENTION
from etcdops.formats.etcd.flags import LOG_STREAMS, FlagValue
from etcdops.formats.etcd.translate_settings import translate_flags
from etcdops.remote.hosts.effective_settings import is_unknown
from etcdops.remote.hosts.unit_file import unit_lines
from etcdops.tasks.adopt import inferred_config
from etcdops.tasks.adopt.running_etcd import (
    RunningMember,
    host_of,
    is_routable_address,
    newest_version,
)

# Unit settings that can be copied to the etcdops unit unchanged.
LIMIT_KEYS = re.compile(
    "(Memory|CPU|IO|Allowed|Startup|Tasks|NUMA)[A-Za-z]+"
    "|Nice|Slice|Limit[A-Z]+|OOMScoreAdjust|OOMPolicy"
)
# Why a setting must be dropped, by a pattern that matches the start of NAME=VALUE.
DROP_REASONS = {
    "(log-rotation-config-json|enable-log-rotation)=": (
        "is for log files, and etcd will log to the journal"
    ),
    "(peer-)?client-(cert|key)-file=": (
        "will not be used: etcd connects with the certificate of its port"
    ),
    "discovery": "is used only at a member's first start",
    "proxy": "applies to proxies, not to members",
    "strict-reconfig-check=(?i:false)$": "is not safe",
    "unsafe-no-fsync=": "is not safe: a power failure could lose acknowledged writes",
}
BUILTIN_LIMITS = {("LimitNOFILE", "65536")}  # already in the etcdops unit


def common_settings(members: Sequence[RunningMember]) -> dict[str, str]:
    """Return ``cluster.settings``: the most common value of each setting.

    Settings that etcdops controls or must drop are omitted.
    """
    names = sorted({name for member in members for name in member.settings.values})
    return {
        name: value
        for name in names
        if not MANAGED_SETTINGS.fullmatch(name)
        and (value := most_common_value(members, name))
        and not drop_reason(name, value, newest_version(members))
        and not (
            members[0].is_ours and inferred_config.is_default(members[0], name, value)
        )
    }


def implicit_settings(members: Sequence[RunningMember]) -> dict[str, str]:
    """Return those of etcd's own defaults that deploy's defaults must not replace.

    Automatic compaction would delete history that the cluster has kept so far.
    """
    is_deployed = all(member.is_ours for member in members)
    if is_deployed or most_common_value(members, RETENTION):
        return {}
    return {RETENTION: "0"}


def translate_for_release(
    settings: Mapping[str, FlagValue], version: str
) -> dict[str, FlagValue]:
    """Translate ``settings`` for etcd ``version``.

    Flags are renamed or turned into feature gates as needed, and dropped if the release
    does not have them.
    """
    translated = translate_flags(settings, version).settings
    return {
        name: value
        for name, value in translated.items()
        if not is_unknown(name, version)
    }


def templated_value(member: RunningMember, name: str) -> str:
    """Return the member's value of a setting, with placeholders for its addresses.

    Only listen URLs get placeholders such as {address}. A URL on any other routable
    address of the host is omitted, because no other host has that address.
    """
    value = member.settings.get(name)
    if name not in LISTEN_SETTINGS:
        return value
    urls = [_templated_url(member, url) for url in member.settings.urls(name)]
    return ",".join(filter(None, urls))


def _templated_url(member: RunningMember, url: str) -> str:
    host = host_of(url)
    if not is_routable_address(host):
        return url
    placeholders = {
        member.address: "{peer_address}",
        member.client_address: "{address}",
    }
    url_host = f"[{host}]" if ":" in host else host
    return url.replace(url_host, placeholders[host]) if host in placeholders else ""


def most_common_value(members: Sequence[RunningMember], name: str) -> str:
    """Return the value of a setting that most members have; the first if tied.

    Values that differ only in the member's name are merged, using {name}.
    """
    values = [templated_value(member, name) for member in members]
    with_name = {
        value.replace(member.name, "{name}")
        for member, value in zip(members, values, strict=True)
    }
    if len(set(values)) > 1 and len(with_name) == 1:
        return with_name.pop()
    return statistics.mode(values)


def common_limits(members: Sequence[RunningMember]) -> dict[str, list[str]]:
    """Return ``cluster.unit.Service``: the limits that all members' units share."""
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
            and LIMIT_KEYS.fullmatch(key)
            and (key, value) not in BUILTIN_LIMITS
            and value
        ):
            limits.setdefault(key, []).append(value)
    return limits


def drop_reason(name: str, value: str, version: str) -> str:
    """Return why a setting must be dropped, or '' if it can be kept."""
    if name == "log-outputs" and not set(value.split(",")) <= LOG_STREAMS:
        return (
            "will be replaced by the journal, because etcd will be allowed to write"
            " only to its data directory"
        )
    for setting, why in DROP_REASONS.items():
        if re.match(setting, f"{name}={value}"):
            return why
    if is_unknown(name, version):
        return f"etcd {version} has no such setting"
    return ""
