"""Patroni's answers to the three questions."""

from __future__ import annotations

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
    Effect,
    KeyEdit,
    NewLogin,
    OldValues,
    OnClients,
    Revoked,
)
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.base import KeysByName, Recovered, wait_at_most
from etcdops.tasks.applications.patroni import postgres
from etcdops.tasks.applications.patroni.postgres import Postgres

DECIDING = ("config", "sync", "failover")  # keys without a lease that decide who leads
LONGEST_WAIT = 120  # seconds
# Seconds by which the end of a lease must have moved. etcd tells whole seconds, and its
# answer takes a while.
RENEWAL = 2.5


@dataclass(frozen=True)
class Patroni:
    """``clusters``: by their folders."""

    clusters: Mapping[str, Postgres]

    @classmethod
    def find(cls, keys: KeysByName) -> Self | None:
        clusters = postgres.clusters_in(keys)
        return cls(clusters) if clusters else None

    def harm(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        for cluster in self.clusters.values():
            if isinstance(effect, OldValues):
                yield from _harm_of_old_values(cluster, effect)
            elif isinstance(effect, KeyEdit):
                yield from _harm_of_edit(cluster, effect)
            elif cluster.leader and not cluster.is_paused:
                yield from _harm_to_primary(run, cluster, effect)

    def wait(self, run: Run, seconds: float | None = None) -> Iterator[Recovered]:
        locks = self.wait_for_locks(run, seconds)
        return map(locks.judge, self.clusters)

    def wait_for_locks(self, run: Run, seconds: float | None = None) -> Locks:
        """A node that has lost its connection needs up to two of its loops, each of
        which may try for a third of the ttl."""
        ttl = max(cluster.ttl for cluster in self.clusters.values())
        locks = Locks(run, self.clusters)
        if seconds is None:
            seconds = min(2 * ttl, LONGEST_WAIT)
        return wait_at_most(run, locks.look, Locks.missing, seconds)


def _harm_to_primary(
    run: Run, cluster: Postgres, effect: Effect
) -> Iterator[Reason | Refused]:
    pause = (
        f"to prevent that: {cluster.patronictl('pause')}; afterwards:"
        f" {cluster.patronictl('resume')}"
    )
    match effect:
        case NewLogin(prefix) if cluster.folder.startswith(prefix):
            yield Refused(
                f"{cluster} needs a new login, and its primary would be read-only until"
                " it has that",
                hint=(
                    f"{cluster.patronictl('pause')}; docs/applications.md has the"
                    " steps that follow"
                ),
                kind="patroni-cut-off",
            )
        case Revoked(name, prefix) if cluster.folder.startswith(prefix):
            yield Reason(
                f"{cluster}: PostgreSQL takes no writes if Patroni logs in as {name}",
                pause,
            )
        case OnClients.RESTARTS if loses_login(run, cluster):
            yield Reason(
                f"{cluster}: release {cluster.version or 'before 4.1.1'} loses its"
                " login when members restart, and PostgreSQL may fail over",
                pause,
            )
        case OnClients.OUTAGE:
            yield Reason(f"{cluster}: PostgreSQL takes no writes without etcd", pause)
        case (
            OnClients.CLOSED_PORT
            | OnClients.CLOSED_HTTP
            | OnClients.CLOSED_HTTPS
            | OnClients.NEW_CA
        ):
            yield Reason(
                f"{cluster}: PostgreSQL takes no writes if Patroni is shut out", pause
            )


def _harm_of_old_values(cluster: Postgres, effect: OldValues) -> Iterator[Reason]:
    names = [
        name for name in DECIDING if (cluster.folder + name).encode() in effect.keys
    ]
    if names and cluster.nodes:
        yield Reason(
            f"{cluster} runs, and an old {' or '.join(names)} can end a pause or"
            " promote the wrong node",
            "use a prefix without its keys",
        )


def _harm_of_edit(cluster: Postgres, edit: KeyEdit) -> Iterator[Reason]:
    if cluster.nodes and edit.touches(cluster.folder):
        yield Reason(
            f"{cluster} runs, and a change of its keys can end a pause, stop its"
            " primary or promote the wrong node",
            "patronictl changes them safely",
        )


def loses_login(run: Run, cluster: Postgres) -> bool:
    if postgres.keeps_login(cluster.version):
        return False
    said = state_keys.ask_any(
        run, lambda host: run_client(host, auth_state.IS_ON_SCRIPT)
    )
    return "on" in Report(said or "")


@dataclass
class Locks:
    """Watches the clusters that were so ``before`` a change.

    A lock stays for its ttl without its owner. So only one that is taken or renewed
    while we look shows that Patroni reaches etcd.
    """

    run: Run
    before: Mapping[str, Postgres]
    now: dict[str, Postgres] = field(default_factory=dict)
    _began: float = field(default_factory=time.monotonic)
    _first_revision: int = 0
    _first_ends: dict[int, float] = field(default_factory=dict)  # by lease
    _renewed: set[int] = field(default_factory=set)  # leases

    def look(self) -> Self:
        if reading := state_keys.below(self.run, self.before):
            self._first_revision = self._first_revision or reading.revision
            for folder in self.before:
                self.now[folder] = postgres.in_folder(folder, reading.keys)
                self._look_at_lock(self.now[folder])
        return self

    def _look_at_lock(self, cluster: Postgres) -> None:
        lock = cluster.keys.get("leader")
        if not lock or lock.lease in self._renewed:
            return
        if lock.changed > self._first_revision:
            self._renewed.add(lock.lease)
            return
        words = ("lease", "timetolive", f"{lock.lease:x}", "--write-out=json")
        said = state_keys.ask_any(self.run, lambda host: etcdctl(host, *words))
        left = parse_object(said or "").get("ttl", -1)
        if left >= 0:
            end = time.monotonic() + left
            if end > self._first_ends.setdefault(lock.lease, end) + RENEWAL:
                self._renewed.add(lock.lease)

    def leads(self, folder: str) -> bool:
        cluster = self.now.get(folder)
        if not cluster or not postgres.has_primary(cluster):
            return False
        return cluster.keys["leader"].lease in self._renewed

    def judge(self, folder: str) -> Recovered:
        before = self.before[folder]
        if folder not in self.now:
            return Recovered(False, f"{before}: no member tells how it is")
        outcome = postgres.judge(
            self.now[folder], before.nodes, is_renewed=self.leads(folder)
        )
        if any(step.hint for step in outcome.to_do):
            return replace(outcome, to_do=[*outcome.to_do, postgres.WHERE_TO_TYPE])
        return outcome

    def missing(self) -> list[Reason]:
        return [
            Reason(f"{before} does not hold its lock with all nodes yet")
            for folder, before in self.before.items()
            if before.nodes and not self._is_settled(folder)
        ]

    def _is_settled(self, folder: str) -> bool:
        """Whether it works, or all nodes wait until somebody resumes Patroni."""
        now = self.now.get(folder)
        if not now or self.judge(folder).works:
            return bool(now)
        if now.leader or not now.is_paused:
            return False
        if postgres.without_position(now, self.before[folder].nodes):
            return False
        # a primary that nobody knows of may still report
        return now.is_standby or time.monotonic() - self._began > now.ttl

    def may_resume(self, folder: str) -> bool:
        """While it is paused, no node of a standby cluster takes the lock."""
        is_standby = self.before[folder].is_standby and self._is_settled(folder)
        return is_standby or self.leads(folder)
