"""--canary: a client that writes to the cluster while a run changes it, and reports
what clients noticed.

canary.sh runs etcdctl in a loop on one of the hosts, with the endpoints of all
members. So it needs nothing but SSH: no forwarded port, and no network path from this
machine to etcd.
"""

from __future__ import annotations

import math
import secrets
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, Self

from etcdops import host_scripts
from etcdops.errors import OpsError, Refused, Unhealthy
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import line_splitter

PREFIX = "/etcdops/canary/"
# Seconds between two writes. With the time that etcdctl needs to start, there are about
# ten writes a second.
PAUSE = 0.05
FIRST_WRITE_TIMEOUT = 12.0  # seconds within which the first write must succeed
LAST_WRITE_TIMEOUT = (
    30.0  # seconds that the last write and the deletion of the key may take
)
LOCK_GAP = 10.0  # seconds after which Patroni gives up its lock: its retry_timeout
DAY = 86400.0  # seconds
# Seconds after which a lock is lost that nobody renews. This is Patroni's default, and
# the script has it, too.
LOCK_TTL = 30.0
# The script reads the time from /proc/uptime, because that starts no process. There a
# second has so many ticks.
TICKS_PER_SECOND = 100


class Canary:
    """Writes from one host until it is stopped; if that host is lost, from the next
    one."""

    def __init__(self, run: Run, schemes: tuple[str, str] | None = None) -> None:
        """``schemes``: http or https, before and after ``switch_scheme``."""
        self._run = run
        self._schemes = schemes
        self._switched = threading.Event()
        self._stop = threading.Event()
        self._first_write = threading.Event()
        # One list for each host that it has written from. They only grow, so they can
        # be read while it writes.
        self._writes: list[list[Write]] = []
        self._lost = 0
        self._acknowledged = 0  # writes since its present key was created
        self._worst_renewal_failure = LeaseRenewalFailure()  # the worst
        self._unwatched = 0.0  # seconds in which no host wrote
        # when the last write was acknowledged, by the clock of the control machine
        self._last_acknowledged_at = 0.0
        self._last_error = ""
        self._thread = threading.Thread(target=self._write, name="canary", daemon=True)

    def start(self) -> None:
        """``Refused`` unless a write succeeds."""
        self._thread.start()
        if not self._first_write.wait(FIRST_WRITE_TIMEOUT):
            self.stop()
            raise Refused(
                "no member was restarted: the canary cannot write"
                f" ({self._last_error or 'no answer'})",
                hint=(
                    "`inv status`; or run it without the canary: leave out --canary,"
                    " or add --no-canary"
                ),
                kind="canary-cannot-write",
            )

    def check(self) -> None:
        """``Unhealthy`` if writes have waited for longer than ``--max-gap``, or Patroni
        would lose its lock."""
        is_writing = bool(self._writes[-1])  # from the present host
        report = self.report(
            time.monotonic() - self._last_acknowledged_at if is_writing else 0.0
        )
        if report.gap > self._run.max_gap:
            problem = (
                f"writes waited {report.gap:.1f} s, longer than"
                f" --max-gap={self._run.max_gap:g} ({report})"
            )
        elif report.lock.seconds > min(self._run.max_gap, LOCK_GAP):
            problem = (
                f"{report.lock}, and Patroni would lose that of its PostgreSQL"
                " primary, too"
            )
        else:
            return
        raise Unhealthy(
            f"stopped: {problem}",
            hint=(
                "find the cause in the members' journals, or with `inv status`; then"
                f" `{self._run.command}`"
            ),
        )

    def stop(self) -> None:
        """Wait for the last write, and for the deletion of the key."""
        self._stop.set()
        self._thread.join(LAST_WRITE_TIMEOUT)

    def switch_scheme(self) -> None:
        """Use the second scheme from now on, as an operator's clients do once all
        members accept both."""
        self._switched.set()

    def report(self, silence: float = 0.0) -> CanaryReport:
        """What it has noticed so far; ``silence``: seconds since the last acknowledged
        write."""
        return replace(
            CanaryReport.of(self._writes, silence),
            lost=self._lost,
            unwatched=self._unwatched,
            lock=self._worst_renewal_failure,
        )

    def _write(self) -> None:
        default_scheme = "https" if self._run.config.cluster.tls else "http"
        initial_endpoints, final_endpoints = map(
            self._endpoints, self._schemes or (default_scheme, default_scheme)
        )
        # written from hosts that were lost; the script deletes them as well
        keys: list[str] = []
        while not self._stop.is_set():
            for name in self._run.names:
                self.start_next_host()
                key = f"{PREFIX}{secrets.token_hex(8)}"
                try:
                    self._run.fleet[name].run_with_credentials(
                        host_scripts.CANARY,
                        final_endpoints
                        if self._switched.is_set()
                        else initial_endpoints,
                        key,
                        str(PAUSE),
                        final_endpoints,
                        *keys[-10:],
                        stdin=self._stdin(),
                        relay=(line_splitter(self.read), lambda stderr: None),
                        timeout=DAY,
                        check=False,
                    )
                except OpsError as error:
                    self._last_error = str(error)
                keys.append(key)
                if self._stop.wait(PAUSE):
                    return

    def _endpoints(self, scheme: str) -> str:
        return ",".join(
            member.client_endpoint.url(scheme) for member in self._run.config.members
        )

    def _stdin(self) -> Iterator[bytes]:
        """The first line tells the script to switch to the second scheme; the end of
        its input stops it."""
        while not self._stop.wait(0.2):
            yield b"over\n" if self._switched.is_set() else b""

    def start_next_host(self) -> None:
        """The next output comes from another host."""
        self._writes.append([])
        self._acknowledged = 0

    def read(self, line: str) -> None:
        """Take the next line of the script's output."""
        match line.split("\t"):
            case ["ok" | "failed" as outcome, at, took, tries, why]:
                acknowledged = outcome == "ok"
                seconds = int(took) / TICKS_PER_SECOND
                self._add(
                    Write(
                        acknowledged,
                        int(at) / TICKS_PER_SECOND,
                        seconds,
                        int(tries),
                        why,
                    )
                )
            case ["lock", ticks, why]:
                failure = LeaseRenewalFailure(int(ticks) / TICKS_PER_SECOND, why)
                self._worst_renewal_failure = max(self._worst_renewal_failure, failure)
            case ["expired"]:
                self._acknowledged = 0
            case ["version", number]:
                # How often the cluster has written the key. That includes writes
                # that it has not acknowledged, so at least the difference is lost.
                self._lost += max(0, self._acknowledged - int(number or 0))

    def _add(self, write: Write) -> None:
        now = time.monotonic()
        if self._last_acknowledged_at and not self._writes[-1]:
            self._unwatched += max(0.0, now - write.took - self._last_acknowledged_at)
        self._writes[-1].append(write)
        if write.acknowledged:
            self._acknowledged += 1
            self._last_acknowledged_at = now
            self._first_write.set()
        elif write.why:
            self._last_error = write.why


@contextmanager
def running_canary(
    run: Run, schemes: tuple[str, str] | None = None
) -> Iterator[Canary | None]:
    """Run a canary during the block, if the operator wants one, and print its report at
    the end.

    ``run.check_canary`` then stops the run when writes wait too long. ``schemes`` as
    for ``Canary``; without them it uses the scheme of config.yaml.
    """
    if not run.max_gap:
        yield None
        return
    canary = Canary(run, schemes)
    canary.start()
    previous_check = run.check_canary
    run.check_canary = canary.check
    try:
        yield canary
    finally:
        run.check_canary = previous_check
        canary.stop()
        run.canary_report = canary.report().document
        run.ui.line(f"canary: {canary.report()}")
    if lost := canary.report().lost:
        raise Unhealthy(
            f"the cluster has lost at least {lost} writes that it had acknowledged",
            hint="`inv check-data`",
        )


@dataclass(frozen=True)
class Write:
    """One finished write. ``at``: seconds since the boot of its host; ``took``:
    seconds, over all ``tries``.

    ``why``: the last error, '' if the first try succeeded.
    """

    acknowledged: bool
    at: float
    took: float
    tries: int
    why: str = ""


@dataclass(frozen=True, order=True)
class LeaseRenewalFailure:
    """The canary could not renew the lease of its key for ``seconds``, as applications
    do with their locks."""

    seconds: float = 0.0
    why: str = ""

    def __str__(self) -> str:
        if self.seconds >= LOCK_TTL:
            return f"a lock was lost ({self.why})"
        return f"a lock could not be renewed for {self.seconds:.1f} s ({self.why})"


@dataclass(frozen=True)
class CanaryReport:
    """Numbers of writes, and times in seconds.

    ``lost``: acknowledged writes that the cluster does not have, at least. ``gap``: the
    longest time without an acknowledged write. ``p99``: 99 of 100 writes took no
    longer, with the start of etcdctl. ``unwatched``: how long nothing was written
    because the writing host was lost; this says nothing about the cluster. ``lock``:
    the longest time in which the lease could not be renewed.
    """

    writes: int
    failed: int
    retried: int
    lost: int
    gap: float
    p99: float
    unwatched: float = 0.0
    why: str = ""
    lock: LeaseRenewalFailure = LeaseRenewalFailure()

    @classmethod
    def of(cls, by_host: Sequence[Sequence[Write]], silence: float = 0.0) -> Self:
        """Sum up the writes from each host; ``silence``: seconds since the last
        acknowledged one.

        A gap is measured between writes from the same host only: the clocks of two
        hosts cannot be compared.
        """
        writes = [write for host_writes in by_host for write in host_writes]
        acknowledged = [write for write in writes if write.acknowledged]
        times = sorted(write.took for write in acknowledged)
        return cls(
            writes=len(acknowledged),
            failed=len(writes) - len(acknowledged),
            retried=sum(write.tries > 1 for write in acknowledged),
            lost=0,
            gap=max([silence, *map(longest_gap, by_host)]),
            p99=times[math.ceil(0.99 * len(times)) - 1] if times else 0.0,
            why=next((write.why for write in writes if not write.acknowledged), ""),
        )

    @property
    def document(self) -> dict[str, Any]:
        return {
            "writes": self.writes,
            "failed": self.failed,
            "retried": self.retried,
            "lost": self.lost,
            "longest_gap_s": round(self.gap, 2),
            "p99_s": round(self.p99, 2),
            "unwatched_s": round(self.unwatched, 2),
            "lock_not_renewed_s": round(self.lock.seconds, 2),
        }

    def __str__(self) -> str:
        why = f" ({self.why})" if self.why else ""
        lost = f", at least {self.lost} LOST" if self.lost else ""
        text = (
            f"{self.writes} writes, {self.failed} failed{why}, {self.retried} tried"
            f" again{lost}; longest gap {self.gap:.2f} s, p99 {self.p99:.2f} s"
        )
        if self.unwatched >= 1:
            text += (
                f"; no writes for {self.unwatched:.1f} s, because the canary's host did"
                " not answer"
            )
        if self.lock.seconds >= 2:
            text += f"; {self.lock}"
        return text


def longest_gap(writes: Sequence[Write]) -> float:
    """The longest time from one acknowledged write to the next, or to the end of a
    write that failed."""
    gap = 0.0
    last = None
    for write in writes:
        if last is not None:
            gap = max(gap, write.at - last)
        if write.acknowledged or last is None:
            last = write.at if write.acknowledged else write.at - write.took
    return gap
