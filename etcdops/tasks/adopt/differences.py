"""List what the first deploy will change about each adopted member, and why.

adopt prints the list so that the operator sees every difference in advance. Changes
of access belong in ``deploy.client_access`` instead, where deploy also sees them.
"""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from etcdops import paths
from etcdops.config.settings import (
    LISTEN_SETTINGS,
    MANAGED_SETTINGS,
    Config,
)
from etcdops.config.types import ANY_ADDRESS
from etcdops.formats.etcd import api_v2, flag_values
from etcdops.formats.etcd.default_settings import default_settings
from etcdops.formats.etcd.known_bugs import LOSES_DATA, data_loss_bug
from etcdops.remote.hosts.effective_settings import (
    NOT_SETTINGS,
    EffectiveSettings,
    as_flag,
)
from etcdops.remote.hosts.unit_file import unit_lines
from etcdops.tasks.adopt.imported_settings import (
    BUILTIN_LIMITS,
    common_settings,
    drop_reason,
    implicit_settings,
    most_common_value,
    translate_for_release,
)
from etcdops.tasks.adopt.running_etcd import (
    DEFAULT_TOKEN,
    RunningMember,
    newest_version,
)
from etcdops.tasks.deploy.access_changes import (
    CLIENT_URLS,
    METRICS_URLS,
    PEER_URLS,
    Transition,
)

# Unit settings that the etcdops unit replaces with its own values. The variables in
# Environment are compared separately, and an address filter is a change of access.
REPLACED_UNIT_KEYS = re.compile(
    "Unit (Description|Documentation|After|Wants)"
    "|Service (Type|User|Group|ExecStart|EnvironmentFile|Restart|RestartSec"
    "|TimeoutStartSec|TimeoutStopSec|TimeoutSec|WorkingDirectory|StateDirectory"
    "|NotifyAccess|KillSignal|UMask|Environment|IPAddressAllow|IPAddressDeny)"
    # The sandbox in etcd.service.j2
    "|Service (NoNewPrivileges|CapabilityBoundingSet|Private(Tmp|Devices)|RemoveIPC"
    "|Protect(System|Home|Clock|Hostname|ControlGroups|Kernel.*|Proc)|LockPersonality"
    "|Restrict(AddressFamilies|Namespaces|Realtime|SUIDSGID)|MemoryDenyWriteExecute"
    "|SystemCall(Architectures|Filter|ErrorNumber)|StateDirectoryMode)"
    "|(Unit|Service) StartLimit(Interval|IntervalSec|Burst)"
    "|Install WantedBy"
)
SET_BY_SYSTEMD = {
    "PATH",
    "LANG",
    "HOME",
    "LOGNAME",
    "USER",
    "SHELL",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "NOTIFY_SOCKET",
    "SYSTEMD_EXEC_PID",
    "STATE_DIRECTORY",
    "PWD",
    "OLDPWD",  # these three come from a shell that starts etcd
    "SHLVL",
    "_",
    "MEMORY_PRESSURE_WATCH",
    "MEMORY_PRESSURE_WRITE",
    "CREDENTIALS_DIRECTORY",
}
ADDED_DEFAULT = "set by deploy; for other values use cluster.settings"
Pair = tuple[str, str]  # the fields of a Difference


class Difference(NamedTuple):
    """Something about a member that the first deploy will remove or change."""

    what: str
    why: str

    def __str__(self) -> str:
        return f"{self.what}: {self.why}"


def find(
    config: Config, members: Sequence[RunningMember], *, only_warnings: bool = False
) -> dict[str, list[Difference]]:
    """Return each member's warnings, followed by its differences.

    Differences cover settings, unit lines and environment variables.
    """
    by_member = {}
    for member in members:
        pairs = [*_warnings(config, member, members)]
        if not only_warnings:
            pairs += _setting_differences(config, member, members)
            pairs += _unit_differences(config, member)
            pairs += _variable_differences(config, member)
            pairs += _added_defaults(config, members)
        by_member[member.name] = [Difference(*pair) for pair in pairs]
    return by_member


def _added_defaults(config: Config, members: Sequence[RunningMember]) -> Iterator[Pair]:
    """Yield deploy's defaults that neither the members nor config.yaml set."""
    given = {name for member in members for name in member.settings.values}
    given.update(config.cluster.settings, implicit_settings(members))
    defaults = default_settings(newest_version(members))
    added = [f"{name} {value}" for name, value in defaults.items() if name not in given]
    if added:
        yield ", ".join(added), ADDED_DEFAULT
    if METRICS_URLS not in given:
        yield (
            f"{METRICS_URLS} {defaults[METRICS_URLS]}",
            "set by deploy, along with other defaults (docs/config.md#cluster)",
        )


def _setting_differences(
    config: Config, member: RunningMember, members: Sequence[RunningMember]
) -> Iterator[Pair]:
    yield from member.settings.ignored.items()
    expand_placeholders = config.member(member.name).expand_placeholders
    for name, value in member.settings.values.items():
        common = most_common_value(members, name)
        configured = config.cluster.settings.get(name, common)
        wanted = expand_placeholders(
            as_flag(flag_values.convert_units(name, configured))
        )
        why = drop_reason(name, value, member.version)
        is_managed = MANAGED_SETTINGS.fullmatch(name)
        if not (why or is_managed) and value != wanted:
            why = f"config.yaml has {wanted}"
            if configured == common:
                why = _shared_value_reason(name, wanted)
        elif not (why or is_managed):
            successors = translate_for_release({name: value}, member.version)
            if successors and name not in successors:
                why = f"becomes {', '.join(successors)}"
        if why and value:
            yield f"{name} {value}", why
    for name, value in common_settings(members).items():
        wanted = as_flag(config.cluster.settings.get(name, value))
        if name not in member.settings.values:
            source = "most members have" if wanted == value else "config.yaml has"
            yield f"{name} {wanted}", f"will be added, because {source} it"


def _shared_value_reason(name: str, wanted: str) -> str:
    """Explain why a member cannot keep its own value for a setting."""
    if name in LISTEN_SETTINGS:
        return (
            f"will be {wanted or 'left out'}, because config.yaml has one value for"
            f" all members; to listen on every address, write {ANY_ADDRESS} in"
            " cluster.settings"
        )
    return (
        f"most members have {wanted or 'none'}, and config.yaml has one value for all"
        " members"
    )


def transition(config: Config, member: RunningMember) -> Transition:
    """Return the change that the first deploy will make, without planning it."""
    wanted = config.member(member.name)
    scheme = member.client_url.partition(":")[0]
    new = {
        **config.cluster.settings_of(wanted),
        CLIENT_URLS: ",".join(wanted.client_listeners([scheme])),
        PEER_URLS: wanted.peer_listener(scheme),
    }
    if member.uses_tls:
        new |= {"cert-file": paths.SERVER, "client-cert-auth": "true"}
    return Transition(
        wanted,
        member.settings,
        EffectiveSettings(new),
        member.user,
        old_unit=member.service,
    )


def _unit_differences(config: Config, member: RunningMember) -> Iterator[Pair]:
    for section, key, value in unit_lines(member.unit_text):
        is_replaced = REPLACED_UNIT_KEYS.fullmatch(f"{section} {key}")
        if is_replaced or (key, value) in BUILTIN_LIMITS or not value:
            continue
        given = config.cluster.unit.get(section, {}).get(key)
        wanted = list(map(as_flag, given if isinstance(given, list) else [given]))
        if value not in wanted:
            why = "will be removed; to keep it, add it to cluster.unit"
            if given is not None:
                why = f"config.yaml has {', '.join(wanted)}"
            yield f"{key}={value} of its unit", why


def _variable_differences(config: Config, member: RunningMember) -> Iterator[Pair]:
    """Yield the environment variables that will be removed.

    Only the names are shown, because the values may be secrets.
    """
    own = NOT_SETTINGS & member.environ.keys()
    environment = config.cluster.unit.get("Service", {}).get("Environment", "")
    wanted = set(re.findall(r"(\w+)=", str(environment)))
    for name in sorted({*member.other_variables, *own} - SET_BY_SYSTEMD - wanted):
        yield (
            f"variable {name}",
            "will be removed; to keep it, add it to cluster.unit.Service.Environment",
        )


def _warnings(
    config: Config, member: RunningMember, members: Sequence[RunningMember]
) -> Iterator[Pair]:
    """Yield anything else that the operator should know before the first deploy."""
    cluster = config.cluster
    if data_loss_bug(cluster.version):
        yield (
            f"etcd {cluster.version}",
            f"{LOSES_DATA}: set cluster.version to a newer {cluster.minor} release,"
            " which you can do before the first deploy",
        )
    if v2 := api_v2.v2_backup_warning(cluster.settings):
        yield v2.message, v2.hint
    if len(members) == 1:
        yield (
            "one member",
            "the first deploy interrupts the cluster while the member restarts",
        )
    if len(members) == 2:
        yield (
            "two members",
            "the cluster stops while one of them restarts; before the deploy, run"
            " `inv stop`",
        )
    if member.cluster_token == DEFAULT_TOKEN:
        yield (
            f"initial-cluster-token {DEFAULT_TOKEN}",
            "stays, because the cluster ID depends on it: never restore its snapshots"
            " by hand into a second cluster",
        )
    if member.user != paths.USER:
        yield (
            f"user {member.user}",
            f"will be replaced by user {paths.USER}, who will own the data",
        )
    new_dir = paths.DATA_DIR.replace(
        paths.STATE_DIR, config.member(member.name).data_path
    )
    if not member.is_ours and member.data_dir != new_dir:
        yield (
            f"data in {member.data_dir}",
            f"moves to {new_dir}; update any backup job that reads it",
        )
