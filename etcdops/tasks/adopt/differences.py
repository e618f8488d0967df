"""List what the first deploy will change about each adopted member, and why.

adopt prints the list so that the operator sees every difference in advance.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from etcdops import paths
from etcdops.config.settings import (
    LISTEN_SETTINGS,
    MANAGED_SETTINGS,
    Config,
    Member,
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
    most_common_value,
    translate_for_release,
)
from etcdops.tasks.adopt.running_etcd import (
    DEFAULT_TOKEN,
    RunningMember,
    newest_version,
)
from etcdops.tasks.deploy.access_changes import CLIENT_URLS, PEER_URLS, Transition

# Unit settings that the etcdops unit replaces with its own values. The variables in
# Environment are compared separately.
REPLACED_UNIT_KEYS = re.compile(
    "Unit (Description|Documentation|After|Wants)"
    "|Service (Type|User|Group|ExecStart|EnvironmentFile|Restart|RestartSec"
    "|TimeoutStartSec|TimeoutStopSec|TimeoutSec|WorkingDirectory|StateDirectory"
    "|NotifyAccess|KillSignal|UMask|Environment)"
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
COMPACTION = "auto-compaction-retention"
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
    given.update(config.cluster.settings)
    defaults = default_settings(newest_version(members))
    added = [f"{name} {value}" for name, value in defaults.items() if name not in given]
    if added:
        yield ", ".join(added), "set by deploy; for other values use cluster.settings"
    if COMPACTION not in given:
        yield (
            f"{COMPACTION} {defaults[COMPACTION]}",
            "old revisions of keys will be deleted after the first deploy; to keep"
            f' them, set {COMPACTION}: "0" in cluster.settings',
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
        if not why and name.endswith("-crl-file"):
            why = f"stays; user {paths.USER} must be able to read the file"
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


def transition(member: RunningMember, wanted: Member) -> Transition:
    """Return the change of listeners and account that the first deploy will make."""
    scheme = member.client_url.partition(":")[0]
    new = {
        CLIENT_URLS: ",".join(wanted.client_listeners([scheme])),
        PEER_URLS: wanted.peer_listener(scheme),
    }
    return Transition(wanted, member.settings, EffectiveSettings(new), member.user)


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
    checks_names = member.settings.is_true("client-cert-auth")
    if config.auth.user and member.uses_tls and not checks_names:
        yield (
            "client-cert-auth",
            "will be turned on: a certificate's common name then logs in as that user,"
            " and the JSON gateway, which Patroni uses, rejects certificates with one",
        )
    if member.user != paths.USER:
        yield (
            f"user {member.user}",
            f"will be replaced by user {paths.USER}, who will own the data",
        )
    for address in sorted(member.uncertified_addresses):
        yield (
            f"address {address}",
            "clients will no longer be able to use it: it is not in the certificate,"
            " and the CA's key to sign a new one was not found",
        )
