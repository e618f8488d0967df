"""Keep PostgreSQL safe during an etcd restore: no lost commits, no second primary.

A replica that finds its own name in a stale ``leader`` key promotes itself. So the
leader and member keys are never restored, and Patroni is paused in the restored data.
The primary then keeps its role and retakes the lock, and no replica is promoted.

If the old etcd cluster is still serving, Patroni is paused there first, keeps its
current keys, and is resumed once its primary holds the lock again. Otherwise the
snapshot may be missing nodes or recent settings, so resuming is left to the operator.
"""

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

# The only keys taken from a snapshot. The primary recreates the others.
RESTORED_KEYS = ("initialize", "config")


@dataclass(frozen=True)
class PreservedCluster:
    """A Patroni cluster to carry over into the restored data.

    Attributes:
        is_from_live_cluster: Its keys come from the running etcd, not the snapshot.
    """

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
        """The lines that describe this cluster in the restore plan."""
        if self.is_paused_by_us:
            yield f"pause {self.cluster}; resume it when it has its lock again"
        if self.is_from_live_cluster:
            yield f"keep the current keys of {self.cluster}, not the snapshot's"
        else:
            yield f"restore {self.cluster} paused, without its leader and nodes"

    @property
    def values(self) -> dict[str, bytes]:
        """The values for the restored data, by key name relative to the scope."""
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
    """Return the clusters in either set of keys, preferring the ``present`` version."""
    kept = {
        prefix: PreservedCluster(cluster, is_from_live_cluster)
        for keys, is_from_live_cluster in ((restored, False), (present, True))
        for prefix, cluster in postgres.clusters_in(keys).items()
    }
    return list(kept.values())


def keys_by_prefix(kept: Sequence[PreservedCluster]) -> dict[bytes, dict[bytes, bytes]]:
    """Return, for each Patroni prefix, the keys that replace the snapshot's.

    A prefix comes before any that are nested in it.
    """
    values = {preserved.cluster.prefix: preserved.values for preserved in kept}
    return {
        prefix.encode(): {
            f"{prefix}{name}".encode(): value for name, value in values[prefix].items()
        }
        for prefix in sorted(values)
    }


def warn_of_lost_login(run: Run, kept: Sequence[PreservedCluster]) -> None:
    """Warn about Patroni versions that may not reauthenticate after the restore.

    After exhausting its retries, an older Patroni first requests etcd's member list
    with its stale token. It mistakes the rejection for an outage, and never logs in
    again.
    """
    for preserved in kept:
        if (
            preserved.is_from_live_cluster
            and preserved.cluster.leader
            and loses_login(run, preserved.cluster)
        ):
            run.ui.warn(
                f"{preserved.cluster}: release"
                f" {preserved.cluster.version or 'before 4.1.1'} does not log in again"
                " if etcd is unavailable for longer than its retry_timeout; you may"
                " have to restart Patroni afterwards"
            )


@contextmanager
def paused(run: Run, kept: Sequence[PreservedCluster]) -> Iterator[None]:
    """Pause Patroni in the old etcd, so that PostgreSQL stays writable without it.

    If the block fails, resume Patroni.
    """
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
        with run.interrupts.rolling_back("Patroni was being resumed"):
            run.reconnect()  # Ctrl-C has closed every connection
            for cluster in to_pause.values():
                _set_pause(run, cluster, pause=False)
        raise


def _wait_until_paused(run: Run, clusters: Mapping[str, PostgresCluster]) -> None:
    """Wait for all nodes to acknowledge the pause.

    A timeout is harmless, because the restored data is paused as well.
    """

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
    """Pause or resume Patroni.

    A failure, for example during a NOSPACE alarm, is only a warning, because the
    restore is safe either way.
    """
    reading = state_keys.read_prefixes(run, [cluster.prefix])
    current = postgres.cluster_at(cluster.prefix, reading.keys if reading else {})
    why = "its config key could not be read, or was changed concurrently"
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
        run.ui.warn(
            f"could not pause {cluster}, so it may be read-only during the restore:"
            f" {why}"
        )
    else:
        run.ui.warn(
            f"could not resume {cluster}: {why}; {cluster.patronictl('resume')}"
        )


def resume(run: Run, kept: Sequence[PreservedCluster]) -> Iterator[RecoveryStatus]:
    """Wait for Patroni after the restore, and yield each cluster's status.

    Resume the clusters that this run paused, if that is safe.
    """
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
    """Raise ``Unhealthy`` unless every cluster that this run paused has resumed."""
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
