"""A PostgreSQL cluster, as Patroni describes it in the keys below its scope.

    initialize     the id of the database
    config         its settings, with "pause": true while Patroni changes nothing
    leader         the name of the primary: its lock, with a lease
    members/NAME   the role and the position of each node that runs, with a lease
    sync, status, history, failsafe, failover, optime/leader   written by the primary

Citus has these keys for each of its groups.
"""

from __future__ import annotations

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
from etcdops.tasks.applications.base import KeysByName, Recovered

DEFAULT_TTL = 30  # seconds
PRIMARY = {"primary", "master", "standby_leader"}
TRUE = {"on", "true", "yes", "1"}  # as in Patroni's parse_bool
# Without one of these in `standby_cluster`, Patroni ignores that section.
STANDBY_SOURCES = ("host", "port", "restore_command")
# patronictl finds etcd only by a file. This is that of Debian's package.
PATRONICTL = ("patronictl", "-c", "/etc/patroni/config.yml")
WHERE_TO_TYPE = Reason("type patronictl on a node, with Patroni's own file after -c")
# The first releases of Patroni that log in again by themselves to keep their lock. etcd
# asks for a valid login there since 3.4.42, 3.5.28 and 3.6.9.
KEEPS_LOGIN = ((3, 3, 9), (4, 0, 8), (4, 1, 1))


@dataclass(frozen=True)
class Postgres:
    """``folder``: such as /service/demo/. ``keys``: by their names in it."""

    folder: str
    keys: Mapping[str, KeyValue]

    def __str__(self) -> str:
        return f"Patroni {printable(self.folder.removesuffix('/'))}"

    def _object(self, name: str) -> dict[str, Any]:
        key = self.keys.get(name)
        return parse_object(key.value.decode(errors="replace")) if key else {}

    @property
    def is_paused(self) -> bool:
        return str(self._object("config").get("pause")).lower() in TRUE

    @property
    def is_standby(self) -> bool:
        """Whether it follows another cluster, and so has no commits of its own."""
        section = self._object("config").get("standby_cluster")
        return isinstance(section, dict) and any(map(section.get, STANDBY_SOURCES))

    def config_with(self, *, pause: bool) -> bytes:
        """The key `config`, as patronictl pause or resume would write it."""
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
        """What each node says of itself."""
        return {
            name.removeprefix("members/"): self._object(name)
            for name in self.keys
            if name.startswith("members/")
        }

    @property
    def version(self) -> str:
        """Of Patroni on the primary; '' if unknown."""
        return str(self.nodes.get(self.leader, {}).get("version", ""))

    def patronictl(self, verb: str, *flags: str) -> str:
        """Return the marked command for this cluster."""
        *above, last = self.folder.strip("/").split("/")
        is_group = last.isdigit() and len(above) > 1  # of Citus: /service/demo/1/
        scope = [above[-1], f"--group={last}"] if is_group else [last]
        return printable(f"`{shlex.join([*PATRONICTL, verb, *scope, *flags])}`")


def clusters_in(keys: KeysByName) -> dict[str, Postgres]:
    """By their folders."""
    marks = (name.rpartition("/") for name in keys)
    folders = {
        f"{above}/" for above, _, last in marks if last in ("initialize", "leader")
    }
    clusters = (in_folder(folder, keys) for folder in sorted(folders))
    return {cluster.folder: cluster for cluster in clusters if _is_patroni(cluster)}


def _is_patroni(cluster: Postgres) -> bool:
    """Other programs may have keys of these names, but not with the id of a database or
    the URL of a node."""
    initialize = cluster.keys.get("initialize")
    has_id = initialize is not None and initialize.value.isdigit()
    has_node = any("conn_url" in node for node in cluster.nodes.values())
    return "config" in cluster.keys and (has_id or has_node)


def in_folder(folder: str, keys: KeysByName) -> Postgres:
    own = {
        name.removeprefix(folder): key
        for name, key in keys.items()
        if name.startswith(folder)
    }
    return Postgres(folder, own)


def keeps_login(version: str) -> bool:
    """Whether this Patroni logs in again by itself; False if the version is unknown."""
    match = re.match(r"(\d+)\.(\d+)\.(\d+)", version)
    release = tuple(map(int, match.groups())) if match else ()
    of_its_minor = [known for known in KEEPS_LOGIN if known[:2] == release[:2]]
    return release >= (of_its_minor or KEEPS_LOGIN)[-1]


def has_primary(now: Postgres) -> bool:
    """Whether the node with the lock is the only primary."""
    return _primaries(now) == [now.leader]


def _primaries(now: Postgres) -> list[str]:
    return [
        name
        for name, node in now.nodes.items()
        if node.get("role") in PRIMARY and node.get("state") == "running"
    ]


def without_position(now: Postgres, expected: Collection[str]) -> list[str]:
    """The nodes that do not say which commits they have."""
    return [
        name
        for name in sorted({*expected, *now.nodes})
        if not isinstance(now.nodes.get(name, {}).get("xlog_location"), int)
    ]


def furthest(now: Postgres) -> str:
    """The node with the newest commits. One on an older timeline was a primary before a
    failover, and what only it has is given up already. Of equal ones, it is the former
    primary, from which the others stream."""
    nodes = now.nodes
    has_timelines = all("timeline" in node for node in nodes.values())

    def rank(name: str) -> tuple[int, int, bool, bool]:
        node = nodes[name]
        timeline = node["timeline"] if has_timelines else 0
        return timeline, node["xlog_location"], _may_lead(node), not _streams(node)

    return max(nodes, key=rank)


def _streams(node: Mapping[str, Any]) -> bool:
    return node.get("replication_state") == "streaming"


def _may_lead(node: Mapping[str, Any]) -> bool:
    """Whether its tags let patronictl promote it."""
    tags = node.get("tags") or {}
    zero_or_less = re.fullmatch(r"0|-\d+", str(tags.get("failover_priority")))
    return not tags.get("nofailover", zero_or_less)


def judge(now: Postgres, expected: Collection[str], *, is_renewed: bool) -> Recovered:
    """``expected``: the nodes that ran before. ``is_renewed``: the primary has shown
    that it reaches etcd; its keys stay for a while if it does not.

    To resume Patroni is advised only when that cannot promote the wrong node.
    """
    primaries = _primaries(now)
    silent = _names({*expected} - {*now.nodes})
    if len(primaries) > 1:
        stop = f"{now}: stop PostgreSQL on those without the lock"
        words = f"{now} has several primaries: {_names(primaries)}"
        return Recovered(False, words, [Reason(stop, now.patronictl("list"))])
    if is_renewed and has_primary(now):
        words = f"{now}: {printable(now.leader)} is the primary, and holds its lock"
        if not silent:
            return Recovered(True, words, _resume(now))
        words += f"; nothing was heard of {silent}"
        restart = Reason(f"{now}: restart Patroni on {silent}")
        return Recovered(False, words, [restart, *_resume(now)])
    words, to_do = _without_primary(now, silent)
    return Recovered(False, f"{now}: {words}{'; it is paused' * now.is_paused}", to_do)


def _without_primary(now: Postgres, silent: str) -> tuple[str, list[Reason]]:
    """What is wrong, and what helps. ``silent``: the nodes that have not reported."""
    look = Reason(f"{now}: read its log on each node", now.patronictl("list"))
    if silent or not now.nodes:
        start = Reason(
            f"{now}: restart Patroni on {silent or 'every node'}, which may have the"
            " newest commits; then, or if a node is lost for good, see what follows:"
            " `inv doctor`"
        )
        words = f"nothing was heard of {silent or 'any node'}"
        return words, [start] if silent or now.is_paused else []
    if now.leader or not now.is_paused:
        return "no primary renews its lock", [look]
    if now.is_standby:
        return "no node leads this standby cluster", _resume(now)
    if primaries := _primaries(now):
        return f"{_names(primaries)} is a primary, but does not take the lock", [look]
    return "no node is the primary, and PostgreSQL takes no writes", _promote(now)


def _names(nodes: Iterable[str]) -> str:
    return printable(", ".join(sorted(nodes)))


def _resume(now: Postgres) -> list[Reason]:
    paused = f"{now} is paused, and does not fail over"
    return [Reason(paused, now.patronictl("resume"))] if now.is_paused else []


def _promote(now: Postgres) -> list[Reason]:
    if stopped := without_position(now, ()):
        start = (
            f"{now}: {_names(stopped)} may have the newest commits, so start PostgreSQL"
            " there"
        )
        command = now.patronictl("restart", *stopped, "--force")
        return [Reason(start, command), Reason("then see what follows: `inv doctor`")]
    name = furthest(now)
    promote = (
        f"{now}: {printable(name)} has the newest commits; promote it, unless there are"
        f" more nodes than {_names(now.nodes)}"
    )
    command = now.patronictl("failover", f"--candidate={name}", "--force")
    return [*_before_promotion(now, name), Reason(promote, command), *_resume(now)]


def _before_promotion(now: Postgres, candidate: str) -> Iterator[Reason]:
    # A replica goes on streaming from a primary that has stepped down. Its key does not
    # tell that from a primary whose Patroni has not reported.
    if streaming := [name for name, node in now.nodes.items() if _streams(node)]:
        yield Reason(
            f"{now}: check that PostgreSQL on {_names(streaming)} streams from one of"
            f" {_names(now.nodes)}; if not, promote no node, and start Patroni on the"
            " host that this query names",
            "select sender_host from pg_stat_wal_receiver",
        )
    if not _may_lead(now.nodes[candidate]):
        yield Reason(
            f"{now}: remove the tags nofailover and failover_priority of"
            f" {printable(candidate)}, and reload Patroni there"
        )
