"""The canary (``--canary``), a test client that measures how a change affects clients.

While a run changes the cluster, canary.sh writes one key in a loop and renews its
lease, as an application would renew a lock. The script runs etcdctl on one of the hosts
with the endpoints of all members, so the control machine needs only SSH: no forwarded
port and no network path to etcd.
"""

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
from etcdops.formats.etcd_files.canary_writes import PREFIX
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import line_splitter

# The most seconds between writes. Each write starts etcdctl and opens a connection to
# every member, so a much shorter pause would cost more CPU time than the change itself.
MAX_PAUSE = 0.25
FAILOVER_PAUSE = 0.05  # seconds
FIRST_WRITE_TIMEOUT = 12.0  # seconds within which the first write must succeed
# Seconds allowed for the last write and for deleting the key.
LAST_WRITE_TIMEOUT = 30.0
# Seconds after which Patroni gives up its lock (its retry_timeout).
LOCK_GAP = 10.0
DAY = 86400.0  # seconds
# Seconds after which a lock expires unless it is renewed. This is Patroni's default,
# and must match canary.sh.
LOCK_TTL = 30.0
# The resolution of /proc/uptime, which canary.sh uses as its clock because reading it
# does not start a process.
TICKS_PER_SECOND = 100


class Canary:
    """A background writer that runs on one host and fails over to the next."""

    def __init__(self, run: Run, schemes: tuple[str, str] | None = None) -> None:
        """Create a canary without starting it.

        ``schemes`` holds the URL schemes to use before and after ``switch_scheme``.
        """
        self._run = run
        self._schemes = schemes
        self._switched = threading.Event()
        self._stop = threading.Event()
        self._first_write = threading.Event()
        # One list per run of canary.sh. The lists are append-only, so other threads can
        # read them while the canary is writing.
        self._writes: list[list[Write]] = []
        self._lost = 0
        self._acknowledged = 0  # writes since the current key was created
        self._worst_renewal_failure = LeaseRenewalFailure()
        self._unwatched = 0.0  # seconds spent failing over between hosts
        # Measured with the control machine's monotonic clock.
        self._last_acknowledged_at = 0.0
        self._last_error = ""
        self._thread = threading.Thread(target=self._write, name="canary", daemon=True)

    def start(self) -> None:
        """Start writing, and raise ``Refused`` if no write succeeds in time."""
        self._thread.start()
        if not self._first_write.wait(FIRST_WRITE_TIMEOUT):
            self.stop()
            raise Refused(
                "no member was restarted: the canary cannot write"
                f" ({self._last_error or 'no answer'})",
                hint=(
                    "`inv status`; or run without the canary: omit --canary, or add"
                    " --no-canary"
                ),
                kind="canary-cannot-write",
            )

    def check(self) -> None:
        """Raise ``Unhealthy`` if clients have been disrupted too much.

        That is the case if writes or lease renewals stalled for longer than
        ``--max-gap``, or if Patroni would have lost its lock.
        """
        is_writing = bool(self._writes[-1])  # from the current host
        report = self.report(
            time.monotonic() - self._last_acknowledged_at if is_writing else 0.0
        )
        if report.gap > self._run.max_gap:
            problem = (
                f"writes stalled for {report.gap:.1f} s, longer than"
                f" --max-gap={self._run.max_gap:g} ({report})"
            )
        elif report.lock.seconds > min(self._run.max_gap, LOCK_GAP):
            problem = (
                f"{report.lock}, so Patroni would also lose the lock of its PostgreSQL"
                " primary"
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
        """Stop writing, and wait for the script to delete its key."""
        self._stop.set()
        self._thread.join(LAST_WRITE_TIMEOUT)

    def switch_scheme(self) -> None:
        """Switch to the second scheme, as clients do once all members accept both."""
        self._switched.set()

    def report(self, silence: float = 0.0) -> CanaryReport:
        """Return the measurements so far.

        ``silence`` is the number of seconds since the last acknowledged write.
        """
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
        # Keys left behind by hosts that failed. The next script deletes them too.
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
                        f"{pause_for(self._run.max_gap):.3f}",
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
                if self._stop.wait(FAILOVER_PAUSE):
                    return

    def _endpoints(self, scheme: str) -> str:
        return ",".join(
            member.client_endpoint.url(scheme) for member in self._run.config.members
        )

    def _stdin(self) -> Iterator[bytes]:
        """Yield the script's input, which controls it.

        The first line switches the script to the second scheme, and EOF stops it.
        """
        while not self._stop.wait(0.2):
            yield b"over\n" if self._switched.is_set() else b""

    def start_next_host(self) -> None:
        """Start a new series of writes, for the output of the next host."""
        self._writes.append([])
        self._acknowledged = 0

    def read(self, line: str) -> None:
        """Process one line of the script's output."""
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
                # The key's version counts every committed write, even an unacknowledged
                # one, so the difference is a lower bound on the lost writes.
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


def pause_for(max_gap: float) -> float:
    """Return the seconds between writes, which count toward every measured gap."""
    return min(MAX_PAUSE, max_gap / 20)


@contextmanager
def running_canary(
    run: Run, schemes: tuple[str, str] | None = None
) -> Iterator[Canary | None]:
    """Run a canary during the block if one was requested, then print its report.

    Within the block, ``run.check_canary`` raises if writes stall for too long. After
    it, raise ``Unhealthy`` if acknowledged writes were lost. ``schemes`` is passed to
    ``Canary`` and defaults to the scheme in config.yaml.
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
            f"the cluster has lost at least {lost} acknowledged writes",
            hint="`inv check-data`",
        )


@dataclass(frozen=True)
class Write:
    """A completed write, successful or not.

    Attributes:
        at: When the write finished, in seconds since its host booted.
        took: The duration of all attempts together, in seconds.
        why: The last error, or '' if the first attempt succeeded.
    """

    acknowledged: bool
    at: float
    took: float
    tries: int
    why: str = ""


@dataclass(frozen=True, order=True)
class LeaseRenewalFailure:
    """A period in which the canary could not renew its lease.

    An application that holds a lock in etcd would have had the same problem.
    """

    seconds: float = 0.0
    why: str = ""

    def __str__(self) -> str:
        if self.seconds >= LOCK_TTL:
            return f"a lock was lost ({self.why})"
        return f"a lock could not be renewed for {self.seconds:.1f} s ({self.why})"


@dataclass(frozen=True)
class CanaryReport:
    """The canary's measurements, with all durations in seconds.

    Attributes:
        writes: The number of acknowledged writes.
        lost: A lower bound on the acknowledged writes that the cluster has lost.
        gap: The longest period without an acknowledged write.
        p99: The 99th percentile of the write latency, including etcdctl's startup.
        unwatched: The time without writes because the canary's own host failed. It does
            not indicate a problem with the cluster.
        why: The error of the first failed write.
        lock: The longest period in which the lease could not be renewed.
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
        """Summarize the writes, which are grouped by host.

        Gaps are measured only between writes from the same host, because the clocks of
        different hosts are not comparable. ``silence`` is the number of seconds since
        the last acknowledged write, and also counts as a gap.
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
            f"{self.writes} writes, {self.failed} failed{why}, {self.retried}"
            f" retried{lost}; longest gap {self.gap:.2f} s, p99 {self.p99:.2f} s"
        )
        if self.unwatched >= 1:
            text += (
                f"; no writes for {self.unwatched:.1f} s, because the canary's host"
                " did not respond"
            )
        if self.lock.seconds >= 2:
            text += f"; {self.lock}"
        return text


def longest_gap(writes: Sequence[Write]) -> float:
    """Return the longest period without an acknowledged write, in seconds.

    A period lasts until the next acknowledged write, or until the last failed one.
    """
    gap = 0.0
    last = None
    for write in writes:
        if last is not None:
            gap = max(gap, write.at - last)
        if write.acknowledged or last is None:
            last = write.at if write.acknowledged else write.at - write.took
    return gap
