"""Interpret the keys in which Patroni describes a PostgreSQL cluster.

The keys under a cluster's scope are::

    initialize     the database's system identifier
    config         the settings, including "pause": true while Patroni is paused
    leader         the leader lock: the primary's name, with a lease
    members/NAME   the role and WAL position of each running node, with a lease
    sync, status, history, failsafe, failover, optime/leader   written by the primary

A Citus cluster has one set of these keys per group.
"""

import json
import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import parse_object
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.output import printable
from etcdops.tasks.applications.base import KeysByName, RecoveryStatus

DEFAULT_TTL = 30  # seconds
PRIMARY_ROLES = {"primary", "master", "standby_leader"}
TRUE_VALUES = {"on", "true", "yes", "1"}  # as in Patroni's parse_bool
# Without one of these in `standby_cluster`, Patroni ignores that section.
STANDBY_SOURCES = ("host", "port", "restore_command")
# patronictl needs a configuration file to find etcd. This is Debian's path.
PATRONICTL = ("patronictl", "-c", "/etc/patroni/config.yml")
PATRONICTL_HINT = Reason(
    "run patronictl on a PostgreSQL node, and pass Patroni's configuration file to -c"
)
# The first release in each Patroni series that reauthenticates in order to keep its
# lock. etcd requires valid credentials for that since 3.4.42, 3.5.28 and 3.6.9.
RELOGIN_RELEASES = ((3, 3, 9), (4, 0, 8), (4, 1, 1))


@dataclass(frozen=True)
class PostgresCluster:
    """The keys of one Patroni cluster.

    Attributes:
        prefix: The cluster's scope, such as /service/demo/.
        keys: The keys, by their names relative to ``prefix``.
    """

    prefix: str
    keys: Mapping[str, KeyValue]

    def __str__(self) -> str:
        return f"Patroni {printable(self.prefix.removesuffix('/'))}"

    def _object(self, name: str) -> dict[str, Any]:
        key = self.keys.get(name)
        return parse_object(key.value.decode(errors="replace")) if key else {}

    @property
    def is_paused(self) -> bool:
        return str(self._object("config").get("pause")).lower() in TRUE_VALUES

    @property
    def is_standby(self) -> bool:
        """Whether the cluster replicates another one, and has no commits of its own."""
        section = self._object("config").get("standby_cluster")
        return isinstance(section, dict) and any(map(section.get, STANDBY_SOURCES))

    def config_with(self, *, pause: bool) -> bytes:
        """Return the ``config`` value that patronictl pause or resume would write."""
        config = self._object("config")
        config.pop("pause", None)
        config |= {"pause": True} if pause else {}
        return json.dumps(config, separators=(",", ":")).encode()

    @property
    def ttl(self) -> int:
        ttl = self._object("config").get("ttl")
        return ttl if isinstance(ttl, int) else DEFAULT_TTL

    @property
    def leader(self) -> str:
        lock = self.keys.get("leader")
        return lock.value.decode(errors="replace") if lock else ""

    @property
    def nodes(self) -> dict[str, dict[str, Any]]:
        """The state that each node reports, by node name."""
        return {
            name.removeprefix("members/"): self._object(name)
            for name in self.keys
            if name.startswith("members/")
        }

    @property
    def version(self) -> str:
        """The version of Patroni on the primary, or '' if it is unknown."""
        return str(self.nodes.get(self.leader, {}).get("version", ""))

    def patronictl(self, verb: str, *flags: str) -> str:
        """Return a patronictl command for this cluster, in backticks for a hint."""
        *above, last = self.prefix.strip("/").split("/")
        is_group = last.isdigit() and len(above) > 1  # Citus: /service/demo/1/
        scope = [above[-1], f"--group={last}"] if is_group else [last]
        return printable(f"`{shlex.join([*PATRONICTL, verb, *scope, *flags])}`")


def clusters_in(keys: KeysByName) -> dict[str, PostgresCluster]:
    """Return the Patroni clusters found in ``keys``, by prefix."""
    split_names = (name.rpartition("/") for name in keys)
    directories = {
        f"{parent}/"
        for parent, _, last in split_names
        if last in ("initialize", "leader")
    }
    clusters = (cluster_at(prefix, keys) for prefix in sorted(directories))
    return {cluster.prefix: cluster for cluster in clusters if _is_patroni(cluster)}


def _is_patroni(cluster: PostgresCluster) -> bool:
    """Return whether the keys really belong to Patroni.

    Other programs may use the same key names, so also require a database identifier or
    a node's connection URL.
    """
    initialize = cluster.keys.get("initialize")
    has_id = initialize is not None and initialize.value.isdigit()
    has_node = any("conn_url" in node for node in cluster.nodes.values())
    return "config" in cluster.keys and (has_id or has_node)


def cluster_at(prefix: str, keys: KeysByName) -> PostgresCluster:
    cluster_keys = {
        name.removeprefix(prefix): key
        for name, key in keys.items()
        if name.startswith(prefix)
    }
    return PostgresCluster(prefix, cluster_keys)


def can_reauthenticate(version: str) -> bool:
    """Return whether this Patroni version reauthenticates; False if it is unknown."""
    match = re.match(r"(\d+)\.(\d+)\.(\d+)", version)
    release = tuple(map(int, match.groups())) if match else ()
    same_minor = [known for known in RELOGIN_RELEASES if known[:2] == release[:2]]
    return release >= (same_minor or RELOGIN_RELEASES)[-1]


def has_primary(cluster: PostgresCluster) -> bool:
    """Return whether the lock holder is the only running primary."""
    return _primaries(cluster) == [cluster.leader]


def _primaries(cluster: PostgresCluster) -> list[str]:
    return [
        name
        for name, node in cluster.nodes.items()
        if node.get("role") in PRIMARY_ROLES and node.get("state") == "running"
    ]


def nodes_without_position(
    cluster: PostgresCluster, expected: Collection[str]
) -> list[str]:
    """Return the current or ``expected`` nodes that report no WAL position."""
    return [
        name
        for name in sorted({*expected, *cluster.nodes})
        if not isinstance(cluster.nodes.get(name, {}).get("xlog_location"), int)
    ]


def most_advanced_node(cluster: PostgresCluster) -> str:
    """Return the node with the newest commits.

    The timeline is compared first: a node on an older one was the primary before a
    failover, and its extra commits have already been abandoned. Ties go to a promotable
    node, and then to the former primary, from which the others stream.
    """
    nodes = cluster.nodes
    has_timelines = all("timeline" in node for node in nodes.values())

    def rank(name: str) -> tuple[int, int, bool, bool]:
        node = nodes[name]
        timeline = node["timeline"] if has_timelines else 0
        return (
            timeline,
            node["xlog_location"],
            _is_promotable(node),
            not _is_streaming(node),
        )

    return max(nodes, key=rank)


def _is_streaming(node: Mapping[str, Any]) -> bool:
    return node.get("replication_state") == "streaming"


def _is_promotable(node: Mapping[str, Any]) -> bool:
    """Return whether the node's tags allow patronictl to promote it."""
    tags = node.get("tags") or {}
    zero_or_less = re.fullmatch(r"0|-\d+", str(tags.get("failover_priority")))
    return not tags.get("nofailover", zero_or_less)


def assess(
    cluster: PostgresCluster, expected: Collection[str], *, is_renewed: bool
) -> RecoveryStatus:
    """Return the cluster's status, with advice for the operator.

    Resuming Patroni is advised only if that cannot promote the wrong node.

    Args:
        expected: The nodes that were running before the change.
        is_renewed: Whether the primary was seen to renew its lock. Its keys alone are
            no evidence, because they outlive a lost connection until the TTL expires.
    """
    primaries = _primaries(cluster)
    unreported = _join_names({*expected} - {*cluster.nodes})
    if len(primaries) > 1:
        stop = f"{cluster}: stop PostgreSQL on the nodes that do not hold the lock"
        summary = f"{cluster} has several primaries: {_join_names(primaries)}"
        return RecoveryStatus(
            False, summary, [Reason(stop, cluster.patronictl("list"))]
        )
    if is_renewed and has_primary(cluster):
        summary = (
            f"{cluster}: {printable(cluster.leader)} is the primary, and holds its lock"
        )
        if not unreported:
            return RecoveryStatus(True, summary, _resume_advice(cluster))
        summary += f"; no report from {unreported}"
        restart = Reason(f"{cluster}: restart Patroni on {unreported}")
        return RecoveryStatus(False, summary, [restart, *_resume_advice(cluster)])
    summary, to_do = _diagnose_missing_primary(cluster, unreported)
    return RecoveryStatus(
        False, f"{cluster}: {summary}{'; it is paused' * cluster.is_paused}", to_do
    )


def _diagnose_missing_primary(
    cluster: PostgresCluster, unreported: str
) -> tuple[str, list[Reason]]:
    """Return a summary of why there is no working primary, and the steps to fix it.

    ``unreported`` is a comma-separated list of the nodes that have not reported.
    """
    read_log = Reason(
        f"{cluster}: read its log on each node", cluster.patronictl("list")
    )
    if unreported or not cluster.nodes:
        start = Reason(
            f"{cluster}: restart Patroni on {unreported or 'every node'}, which may"
            " have the newest commits; after that, or if a node is permanently lost,"
            " see the next steps: `inv doctor`"
        )
        summary = f"no report from {unreported or 'any node'}"
        return summary, [start] if unreported or cluster.is_paused else []
    if cluster.leader or not cluster.is_paused:
        return "no primary is renewing its lock", [read_log]
    if cluster.is_standby:
        return "this standby cluster has no leader", _resume_advice(cluster)
    if primaries := _primaries(cluster):
        return f"{_join_names(primaries)} is a primary, but has not taken the lock", [
            read_log
        ]
    return "no node is the primary, so PostgreSQL accepts no writes", _promotion_advice(
        cluster
    )


def _join_names(nodes: Iterable[str]) -> str:
    return printable(", ".join(sorted(nodes)))


def _resume_advice(cluster: PostgresCluster) -> list[Reason]:
    paused = f"{cluster} is paused, and will not fail over"
    return [Reason(paused, cluster.patronictl("resume"))] if cluster.is_paused else []


def _promotion_advice(cluster: PostgresCluster) -> list[Reason]:
    if stopped := nodes_without_position(cluster, ()):
        start = (
            f"{cluster}: {_join_names(stopped)} may have the newest commits, so start"
            " PostgreSQL there"
        )
        command = cluster.patronictl("restart", *stopped, "--force")
        return [Reason(start, command), Reason("then see the next steps: `inv doctor`")]
    name = most_advanced_node(cluster)
    promote = (
        f"{cluster}: {printable(name)} has the newest commits; promote it, unless"
        f" there are other nodes besides {_join_names(cluster.nodes)}"
    )
    command = cluster.patronictl("failover", f"--candidate={name}", "--force")
    return [
        *_pre_promotion_advice(cluster, name),
        Reason(promote, command),
        *_resume_advice(cluster),
    ]


def _pre_promotion_advice(cluster: PostgresCluster, candidate: str) -> Iterator[Reason]:
    # A replica keeps streaming from a demoted primary. Its key looks the same if it
    # streams from an active primary whose Patroni has not reported.
    if streaming := [
        name for name, node in cluster.nodes.items() if _is_streaming(node)
    ]:
        yield Reason(
            f"{cluster}: check that PostgreSQL on {_join_names(streaming)} streams"
            f" from one of {_join_names(cluster.nodes)}; if not, promote no node, and"
            " start Patroni on the host that this query returns",
            "select sender_host from pg_stat_wal_receiver",
        )
    if not _is_promotable(cluster.nodes[candidate]):
        yield Reason(
            f"{cluster}: remove the nofailover and failover_priority tags from"
            f" {printable(candidate)}, and reload Patroni there"
        )
