"""Takes PostgreSQL through a restore of etcd, with no lost commit or second primary.

A replica that finds its own name in an old `leader` key promotes itself. So no key that
says who runs or leads is restored, and Patroni is paused in the restored data: then a
primary stays one and takes the lock, and no replica is promoted.

If the old cluster serves, Patroni is paused there first, keeps its present keys, and is
resumed when its primary has the lock again. Otherwise nobody knows whether the snapshot
has all nodes and the present settings, and only the operator may resume it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from etcdops.errors import OpsError, Reason, Unhealthy
from etcdops.formats.etcd.key_format import request, unchanged_since
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.base import KeysByName, RecoveryStatus, wait_at_most
from etcdops.tasks.applications.patroni import postgres
from etcdops.tasks.applications.patroni.patroni import Patroni, loses_login
from etcdops.tasks.applications.patroni.postgres import PostgresCluster

# What a snapshot may tell. The primary writes all other keys again.
RESTORED_KEYS = ("initialize", "config")


@dataclass(frozen=True)
class PreservedCluster:
    """``is_from_live_cluster``: it is from the old cluster, not from the snapshot."""

    cluster: PostgresCluster
    is_from_live_cluster: bool

    @property
    def runs_here(self) -> bool:
        return self.is_from_live_cluster and bool(self.cluster.nodes)

    @property
    def is_paused_by_us(self) -> bool:
        return self.runs_here and not self.cluster.is_paused

    @property
    def lines(self) -> Iterator[str]:
        """For the plan."""
        if self.is_paused_by_us:
            yield f"pause {self.cluster}; resume it when it has its lock again"
        if self.is_from_live_cluster:
            yield f"keep the present keys of {self.cluster}, not the snapshot's"
        else:
            yield f"restore {self.cluster} paused, without its leader and nodes"

    @property
    def values(self) -> dict[str, bytes]:
        """Its keys in the restored data, by their names in its folder."""
        cluster = self.cluster
        values = {
            name: key.value
            for name, key in cluster.keys.items()
            if name in RESTORED_KEYS
            or (self.is_from_live_cluster and not key.lease and name != "failover")
        }
        if cluster.nodes or not self.is_from_live_cluster:
            values["config"] = cluster.config_with(pause=True)
        return values


def clusters_to_preserve(
    present: KeysByName, restored: KeysByName
) -> list[PreservedCluster]:
    """Each PostgreSQL cluster among the ``present`` keys and those of the snapshot."""
    kept = {
        prefix: PreservedCluster(cluster, is_from_live_cluster)
        for keys, is_from_live_cluster in ((restored, False), (present, True))
        for prefix, cluster in postgres.clusters_in(keys).items()
    }
    return list(kept.values())


def keys_by_prefix(kept: Sequence[PreservedCluster]) -> dict[bytes, dict[bytes, bytes]]:
    """The keys that replace those in Patroni's folders of the data to restore. A folder
    comes before those in it."""
    values = {preserved.cluster.prefix: preserved.values for preserved in kept}
    return {
        prefix.encode(): {
            f"{prefix}{name}".encode(): value for name, value in values[prefix].items()
        }
        for prefix in sorted(values)
    }


def warn_of_lost_login(run: Run, kept: Sequence[PreservedCluster]) -> None:
    """When its retries have run out, an older Patroni first asks for etcd's members. It
    sends its old token, takes the refusal for an outage, and never logs in again."""
    for preserved in kept:
        if (
            preserved.is_from_live_cluster
            and preserved.cluster.leader
            and loses_login(run, preserved.cluster)
        ):
            run.ui.warn(
                f"{preserved.cluster}: release {preserved.cluster.version or 'before 4.1.1'} does"
                " not log in again if etcd is away for longer than its retry_timeout;"
                " you may have to restart Patroni afterwards"
            )


@contextmanager
def paused(run: Run, kept: Sequence[PreservedCluster]) -> Iterator[None]:
    """Pause Patroni in the old cluster, so that its primary takes writes while etcd is
    away. If the block fails, resume it there."""
    to_pause = {
        preserved.cluster.prefix: preserved.cluster
        for preserved in kept
        if preserved.is_paused_by_us
    }
    try:
        for cluster in to_pause.values():
            run.ui.step(f"Pause {cluster}")
            _set_pause(run, cluster, pause=True)
        if to_pause:
            _wait_until_paused(run, to_pause)
        yield
    except BaseException:  # also after Ctrl-C: a paused Patroni does not fail over
        with run.interrupts.defer("Patroni was being resumed"):
            run.reconnect()  # Ctrl-C has closed every connection
            for cluster in to_pause.values():
                _set_pause(run, cluster, pause=False)
        raise


def _wait_until_paused(run: Run, clusters: Mapping[str, PostgresCluster]) -> None:
    """A node that does not notice it in time reads it in the restored data."""

    def not_paused(reading: state_keys.KeyReading | None) -> list[Reason]:
        keys = reading.keys if reading else {}
        return [
            Reason(f"{cluster} is not paused on all nodes yet")
            for cluster in postgres.clusters_in(keys).values()
            if cluster.is_paused
            and not all(node.get("pause") for node in cluster.nodes.values())
        ]

    wait_at_most(
        run,
        lambda: state_keys.read_prefixes(run, clusters),
        not_paused,
        postgres.DEFAULT_TTL,
    )


def _set_pause(run: Run, cluster: PostgresCluster, *, pause: bool) -> None:
    """A failure is only a warning: the restore is safe without it, as under NOSPACE."""
    reading = state_keys.read_prefixes(run, [cluster.prefix])
    current = postgres.cluster_at(cluster.prefix, reading.keys if reading else {})
    why = "its key config cannot be read, or was changed at the same time"
    if config := current.keys.get("config"):
        put = request("put", config.key, current.config_with(pause=pause))
        try:
            if KeyClient(run).send_all(
                [put], [unchanged_since(config.changed, config.key)]
            ):
                return
        except OpsError as error:
            why = error.message
    if pause:
        run.ui.warn(f"{cluster} is not paused, and may take no writes meanwhile: {why}")
    else:
        run.ui.warn(f"{cluster} stays paused: {why}; {cluster.patronictl('resume')}")


def resume(run: Run, kept: Sequence[PreservedCluster]) -> Iterator[RecoveryStatus]:
    """Wait for Patroni in the restored cluster, and resume it where we have paused it
    and its primary has the lock."""
    patroni = Patroni(
        {preserved.cluster.prefix: preserved.cluster for preserved in kept}
    )
    to_resume = [preserved.cluster for preserved in kept if preserved.is_paused_by_us]
    locks = patroni.wait_for_locks(run)
    for cluster in to_resume:
        if locks.may_resume(cluster.prefix):
            _set_pause(run, cluster, pause=False)
    if any(cluster.is_standby for cluster in to_resume):
        locks = patroni.wait_for_locks(run)
    locks.look()
    for preserved in kept:
        outcome = locks.assess(preserved.cluster.prefix)
        if not preserved.is_from_live_cluster:
            check = Reason(
                f"{preserved.cluster} has the settings of the snapshot: check them",
                preserved.cluster.patronictl("show-config"),
            )
            outcome = replace(outcome, to_do=[check, *outcome.to_do])
        yield outcome


def require_resumed(run: Run, kept: Sequence[PreservedCluster]) -> None:
    """``Unhealthy`` unless the restored cluster shows that our pause has ended."""
    for cluster in (
        preserved.cluster for preserved in kept if preserved.is_paused_by_us
    ):
        reading = state_keys.read_prefixes(run, [cluster.prefix])
        if reading and not postgres.cluster_at(cluster.prefix, reading.keys).is_paused:
            continue
        state = "is still paused" if reading else "may still be paused"
        raise Unhealthy(
            f"the data is restored, but {cluster} {state}, and cannot fail over",
            hint="do not restore again; to see what to do: `inv doctor`",
        )
