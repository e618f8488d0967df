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
from etcdops.tasks.applications.base import KeysByName, Recovered, wait_at_most
from etcdops.tasks.applications.patroni import postgres
from etcdops.tasks.applications.patroni.patroni import Patroni, loses_login
from etcdops.tasks.applications.patroni.postgres import Postgres

# What a snapshot may tell. The primary writes all other keys again.
LASTING = ("initialize", "config")


@dataclass(frozen=True)
class Kept:
    """``is_present``: it is from the old cluster, not from the snapshot."""

    cluster: Postgres
    is_present: bool

    @property
    def runs_here(self) -> bool:
        return self.is_present and bool(self.cluster.nodes)

    @property
    def is_paused_by_us(self) -> bool:
        return self.runs_here and not self.cluster.is_paused

    @property
    def lines(self) -> Iterator[str]:
        """For the plan."""
        if self.is_paused_by_us:
            yield f"pause {self.cluster}; resume it when it has its lock again"
        if self.is_present:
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
            if name in LASTING
            or (self.is_present and not key.lease and name != "failover")
        }
        if cluster.nodes or not self.is_present:
            values["config"] = cluster.config_with(pause=True)
        return values


def to_keep(present: KeysByName, restored: KeysByName) -> list[Kept]:
    """Each PostgreSQL cluster among the ``present`` keys and those of the snapshot."""
    kept = {
        folder: Kept(cluster, is_present)
        for keys, is_present in ((restored, False), (present, True))
        for folder, cluster in postgres.clusters_in(keys).items()
    }
    return list(kept.values())


def keys_by_folder(kept: Sequence[Kept]) -> dict[bytes, dict[bytes, bytes]]:
    """The keys that replace those in Patroni's folders of the data to restore. A folder
    comes before those in it."""
    values = {one.cluster.folder: one.values for one in kept}
    return {
        folder.encode(): {
            f"{folder}{name}".encode(): value for name, value in values[folder].items()
        }
        for folder in sorted(values)
    }


def warn_of_lost_login(run: Run, kept: Sequence[Kept]) -> None:
    """When its retries have run out, an older Patroni first asks for etcd's members. It
    sends its old token, takes the refusal for an outage, and never logs in again."""
    for one in kept:
        if one.is_present and one.cluster.leader and loses_login(run, one.cluster):
            run.ui.warn(
                f"{one.cluster}: release {one.cluster.version or 'before 4.1.1'} does"
                " not log in again if etcd is away for longer than its retry_timeout;"
                " you may have to restart Patroni afterwards"
            )


@contextmanager
def paused(run: Run, kept: Sequence[Kept]) -> Iterator[None]:
    """Pause Patroni in the old cluster, so that its primary takes writes while etcd is
    away. If the block fails, resume it there."""
    ours = {one.cluster.folder: one.cluster for one in kept if one.is_paused_by_us}
    try:
        for cluster in ours.values():
            run.ui.step(f"Pause {cluster}")
            _set_pause(run, cluster, pause=True)
        if ours:
            _wait_until_paused(run, ours)
        yield
    except BaseException:  # also after Ctrl-C: a paused Patroni does not fail over
        with run.interrupts.defer("Patroni was being resumed"):
            run.reconnect()  # Ctrl-C has closed every connection
            for cluster in ours.values():
                _set_pause(run, cluster, pause=False)
        raise


def _wait_until_paused(run: Run, clusters: Mapping[str, Postgres]) -> None:
    """A node that does not notice it in time reads it in the restored data."""

    def not_paused(reading: state_keys.Reading | None) -> list[Reason]:
        keys = reading.keys if reading else {}
        return [
            Reason(f"{cluster} is not paused on all nodes yet")
            for cluster in postgres.clusters_in(keys).values()
            if cluster.is_paused
            and not all(node.get("pause") for node in cluster.nodes.values())
        ]

    wait_at_most(
        run, lambda: state_keys.below(run, clusters), not_paused, postgres.DEFAULT_TTL
    )


def _set_pause(run: Run, cluster: Postgres, *, pause: bool) -> None:
    """A failure is only a warning: the restore is safe without it, as under NOSPACE."""
    reading = state_keys.below(run, [cluster.folder])
    now = postgres.in_folder(cluster.folder, reading.keys if reading else {})
    why = "its key config cannot be read, or was changed at the same time"
    if config := now.keys.get("config"):
        put = request("put", config.key, now.config_with(pause=pause))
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


def resume(run: Run, kept: Sequence[Kept]) -> Iterator[Recovered]:
    """Wait for Patroni in the restored cluster, and resume it where we have paused it
    and its primary has the lock."""
    patroni = Patroni({one.cluster.folder: one.cluster for one in kept})
    ours = [one.cluster for one in kept if one.is_paused_by_us]
    locks = patroni.wait_for_locks(run)
    for cluster in ours:
        if locks.may_resume(cluster.folder):
            _set_pause(run, cluster, pause=False)
    if any(cluster.is_standby for cluster in ours):
        locks = patroni.wait_for_locks(run)
    locks.look()
    for one in kept:
        outcome = locks.judge(one.cluster.folder)
        if not one.is_present:
            check = Reason(
                f"{one.cluster} has the settings of the snapshot: check them",
                one.cluster.patronictl("show-config"),
            )
            outcome = replace(outcome, to_do=[check, *outcome.to_do])
        yield outcome


def require_resumed(run: Run, kept: Sequence[Kept]) -> None:
    """``Unhealthy`` unless the restored cluster shows that our pause has ended."""
    for cluster in (one.cluster for one in kept if one.is_paused_by_us):
        reading = state_keys.below(run, [cluster.folder])
        if reading and not postgres.in_folder(cluster.folder, reading.keys).is_paused:
            continue
        state = "is still paused" if reading else "may still be paused"
        raise Unhealthy(
            f"the data is restored, but {cluster} {state}, and cannot fail over",
            hint="do not restore again; to see what to do: `inv doctor`",
        )
