"""Detect Patroni, assess how a change affects it, and wait for it to recover."""

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Self

from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.etcdctl_output import parse_object
from etcdops.remote.cluster import auth_state
from etcdops.remote.hosts.run_etcdctl import etcdctl, run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.client_impact import (
    ClientImpact,
    Effect,
    KeyEdit,
    NewLogin,
    OldValues,
    Revoked,
)
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.base import KeysByName, RecoveryStatus, wait_at_most
from etcdops.tasks.applications.patroni import postgres
from etcdops.tasks.applications.patroni.postgres import PostgresCluster

# The keys that affect which node leads, and that have no lease.
LEADERSHIP_KEYS = ("config", "sync", "failover")
MAX_WAIT = 120  # seconds
# Seconds by which a lease's expiry must advance to count as a renewal. This allows for
# latency, and for etcd reporting the TTL in whole seconds.
RENEWAL_THRESHOLD = 2.5


@dataclass(frozen=True)
class Patroni:
    """The Patroni clusters that use etcd, by key prefix."""

    clusters: Mapping[str, PostgresCluster]

    @classmethod
    def find(cls, keys: KeysByName) -> Self | None:
        clusters = postgres.clusters_in(keys)
        return cls(clusters) if clusters else None

    def assess_impact(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        for cluster in self.clusters.values():
            if isinstance(effect, OldValues):
                yield from _impact_of_old_values(cluster, effect)
            elif isinstance(effect, KeyEdit):
                yield from _impact_of_edit(cluster, effect)
            elif cluster.leader and not cluster.is_paused:
                yield from _impact_on_primary(run, cluster, effect)

    def wait(self, run: Run, seconds: float | None = None) -> Iterator[RecoveryStatus]:
        locks = self.wait_for_locks(run, seconds)
        return map(locks.assess, self.clusters)

    def wait_for_locks(
        self, run: Run, seconds: float | None = None
    ) -> LeaderLockMonitor:
        """Wait for each primary to renew its lock, and return the monitor.

        The default timeout is twice the TTL, up to ``MAX_WAIT``. A node that has lost
        its connection needs up to two iterations of its main loop, each of which may
        retry for a third of the TTL.
        """
        ttl = max(cluster.ttl for cluster in self.clusters.values())
        locks = LeaderLockMonitor(run, self.clusters)
        if seconds is None:
            seconds = min(2 * ttl, MAX_WAIT)
        return wait_at_most(run, locks.look, LeaderLockMonitor.missing, seconds)


def _impact_on_primary(
    run: Run, cluster: PostgresCluster, effect: Effect
) -> Iterator[Reason | Refused]:
    pause_hint = (
        f"to prevent that: {cluster.patronictl('pause')}; afterwards:"
        f" {cluster.patronictl('resume')}"
    )
    match effect:
        case NewLogin(prefix) if cluster.prefix.startswith(prefix):
            yield Refused(
                f"{cluster} needs new credentials, and its primary would be read-only"
                " until it has them",
                hint=(
                    f"{cluster.patronictl('pause')}; docs/patroni.md describes"
                    " the next steps"
                ),
                kind="patroni-cut-off",
            )
        case Revoked(name, prefix) if cluster.prefix.startswith(prefix):
            yield Reason(
                f"{cluster}: PostgreSQL will become read-only if Patroni logs in as"
                f" {name}",
                pause_hint,
            )
        case ClientImpact.RESTARTS if loses_login(run, cluster):
            yield Reason(
                f"{cluster}: release {cluster.version or 'before 4.1.1'} loses its"
                " login when members restart, and PostgreSQL may fail over",
                pause_hint,
            )
        case ClientImpact.OUTAGE:
            yield Reason(
                f"{cluster}: PostgreSQL will become read-only without etcd", pause_hint
            )
        case (
            ClientImpact.CLOSED_PORT
            | ClientImpact.CLOSED_HTTP
            | ClientImpact.CLOSED_HTTPS
            | ClientImpact.NEW_CA
        ):
            yield Reason(
                f"{cluster}: PostgreSQL will become read-only if Patroni is locked out",
                pause_hint,
            )


def _impact_of_old_values(
    cluster: PostgresCluster, effect: OldValues
) -> Iterator[Reason]:
    names = [
        name
        for name in LEADERSHIP_KEYS
        if (cluster.prefix + name).encode() in effect.keys
    ]
    if names and cluster.nodes:
        yield Reason(
            f"{cluster} is running, and an old {' or '.join(names)} key could cancel a"
            " pause or promote the wrong node",
            "use a prefix that excludes its keys",
        )


def _impact_of_edit(cluster: PostgresCluster, edit: KeyEdit) -> Iterator[Reason]:
    if cluster.nodes and edit.touches(cluster.prefix):
        yield Reason(
            f"{cluster} is running, and changing its keys could cancel a pause, stop"
            " its primary or promote the wrong node",
            "use patronictl to change them safely",
        )


def loses_login(run: Run, cluster: PostgresCluster) -> bool:
    if postgres.can_reauthenticate(cluster.version):
        return False
    output = state_keys.query_any_member(
        run, lambda host: run_client(host, auth_state.IS_ON_SCRIPT)
    )
    return "on" in Report(output or "")


@dataclass
class LeaderLockMonitor:
    """A monitor of the leader locks after a change.

    A lock outlives its owner until the TTL expires. So only a lock that is acquired or
    renewed during monitoring shows that Patroni can reach etcd.

    Attributes:
        before: The clusters before the change, by prefix.
        now: The clusters as of the last successful poll.
    """

    run: Run
    before: Mapping[str, PostgresCluster]
    now: dict[str, PostgresCluster] = field(default_factory=dict)
    _started: float = field(default_factory=time.monotonic)
    _first_revision: int = 0
    _first_expiries: dict[int, float] = field(default_factory=dict)  # by lease
    _renewed: set[int] = field(default_factory=set)  # leases

    def look(self) -> Self:
        if reading := state_keys.read_prefixes(self.run, self.before):
            self._first_revision = self._first_revision or reading.revision
            for prefix in self.before:
                self.now[prefix] = postgres.cluster_at(prefix, reading.keys)
                self._check_lock_renewal(self.now[prefix])
        return self

    def _check_lock_renewal(self, cluster: PostgresCluster) -> None:
        lock = cluster.keys.get("leader")
        if not lock or lock.lease in self._renewed:
            return
        if lock.changed > self._first_revision:
            self._renewed.add(lock.lease)
            return
        argv = ("lease", "timetolive", f"{lock.lease:x}", "--write-out=json")
        output = state_keys.query_any_member(
            self.run, lambda host: etcdctl(host, *argv)
        )
        remaining_ttl = parse_object(output or "").get("ttl", -1)
        if remaining_ttl >= 0:
            expiry = time.monotonic() + remaining_ttl
            if (
                expiry
                > self._first_expiries.setdefault(lock.lease, expiry)
                + RENEWAL_THRESHOLD
            ):
                self._renewed.add(lock.lease)

    def leads(self, prefix: str) -> bool:
        cluster = self.now.get(prefix)
        if not cluster or not postgres.has_primary(cluster):
            return False
        return cluster.keys["leader"].lease in self._renewed

    def assess(self, prefix: str) -> RecoveryStatus:
        before = self.before[prefix]
        if prefix not in self.now:
            return RecoveryStatus(
                False, f"{before}: could not read its state from any member"
            )
        outcome = postgres.assess(
            self.now[prefix], before.nodes, is_renewed=self.leads(prefix)
        )
        if any(step.hint for step in outcome.to_do):
            return replace(outcome, to_do=[*outcome.to_do, postgres.PATRONICTL_HINT])
        return outcome

    def missing(self) -> list[Reason]:
        return [
            Reason(
                f"{before} has not renewed its lock yet, or not all nodes have reported"
            )
            for prefix, before in self.before.items()
            if before.nodes and not self._is_settled(prefix)
        ]

    def _is_settled(self, prefix: str) -> bool:
        """Return whether the cluster works, or is only waiting for the operator."""
        now = self.now.get(prefix)
        if not now or self.assess(prefix).works:
            return bool(now)
        if now.leader or not now.is_paused:
            return False
        if postgres.nodes_without_position(now, self.before[prefix].nodes):
            return False
        # Wait one TTL, because an unknown primary may still report.
        return now.is_standby or time.monotonic() - self._started > now.ttl

    def may_resume(self, prefix: str) -> bool:
        """Return whether it is safe to resume Patroni.

        Normally the primary must hold its lock. In a paused standby cluster no node
        takes the lock, so it is enough that all nodes have reported.
        """
        is_standby = self.before[prefix].is_standby and self._is_settled(prefix)
        return is_standby or self.leads(prefix)
