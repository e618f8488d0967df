"""The cluster lock, which allows only one run at a time to change the cluster.

On each host, a process (lock.sh) holds a file lock for as long as it receives
heartbeats from the control machine, so a stale lock is never left behind. If the
control machine dies, sshd ends the process; if the network fails, the process times
out. If the control machine comes back after another run has taken the lock, as when a
laptop wakes up, check-lock.sh rejects its next command.

A run requests the lock on all hosts at once, and each host responds with one line:

    taken [RECORD]  This run now holds the lock. RECORD is the version of the project
                    directory that the host last received.
    held RUN ...    Another run holds it. That run is "confirmed" if it has acquired
                    all the hosts it needs; otherwise it is still acquiring them.
    busy            A command from an earlier run is still running. "taken" follows
                    when it finishes.
    lost RUN ...    This run held the lock, went silent, and another run took it.

A heartbeat is a single byte: a comma while the run is acquiring hosts, and a dot once
it is confirmed.

A run needs the lock on every reachable host, so it can work when only a minority is
left.
"""

import contextlib
import queue
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence

from etcdops import host_scripts
from etcdops.errors import HostError, LockLost, OpsError, OtherCluster
from etcdops.remote.runs.lock_owner import HeldLock, LockOwner, refusal
from etcdops.remote.runs.record import RunRecord
from etcdops.remote.ssh import Fleet, Host, Session, cluster_check, echo, line_splitter
from etcdops.remote.ssh.clock import boot_time_seconds

HEARTBEAT_INTERVAL = 5.0  # seconds
HEARTBEAT_TIMEOUT = 20.0  # seconds without a heartbeat until a host unlocks
# After this many seconds without a heartbeat, the holder may have died, so it is worth
# waiting for its lock to expire.
HEARTBEAT_OVERDUE = 2.5 * HEARTBEAT_INTERVAL
# Seconds for a host to respond to a lock request. A larger ssh.connect_timeout takes
# precedence.
RESPONSE_TIMEOUT = 10.0
MAX_ATTEMPTS = 12  # retries when two runs that started simultaneously compete
# Seconds to wait for the lock of a silent run to expire.
STALE_LOCK_WAIT = HEARTBEAT_TIMEOUT + 10.0
RELEASE_WAIT = 2.0  # seconds for the hosts to notice that a run has exited
# Seconds for the hosts to log the run's outcome in their journals.
RELEASE_TIMEOUT = 3.0
# Seconds to wait for a command from an earlier run to finish.
PREVIOUS_COMMAND_TIMEOUT = 150.0
MAX_RUN_SECONDS = 7 * 86400.0
# The two heartbeats that lock.sh understands.
TRYING = b","
CONFIRMED = b"."


class LockHeldByOther(OpsError):
    def __init__(self, held: HeldLock) -> None:
        super().__init__(f"{held.owner.text} has the lock")
        self.held = held


class Lock:
    """One run's hold on the cluster lock, made up of a ``HostLock`` per host."""

    def __init__(
        self,
        owner: LockOwner,
        record: RunRecord,
        say: Callable[[str], None],
        *,
        command: str = "",
        break_lock: bool = False,
    ) -> None:
        """Prepare the lock without acquiring it.

        Args:
            say: Prints a progress message.
            command: The command line as the operator typed it, for hints.
            break_lock: Take the lock even if another run holds it.
        """
        self.owner = owner
        # Prepended to every command of the run.
        self.check_script = host_scripts.CHECK_LOCK.with_variables(LOCK=owner.run).text
        self._record = record
        self._report = say
        self._command = command
        self.break_lock = break_lock
        self._response_timeout = RESPONSE_TIMEOUT
        # The following collections are keyed by ``Host.key``.
        self._locks: dict[str, HostLock] = {}
        self._guards: dict[str, threading.Lock] = {}
        self._held_before: set[str] = set()
        # Hosts that are already locked through another address of the same machine.
        self._same_machine: set[str] = set()
        # Each host's ``paths.RECEIVED``, or '' if it has none.
        self.received: dict[str, str] = {}
        self.taken = False  # stays True even after the connections are closed
        self._lost: LockLost | None = None
        self._has_reported_wait = False  # for a holder that seems to have died

    @property
    def hosts(self) -> list[str]:
        return sorted({lock.host for lock in self._locks.values() if not lock.ended})

    def take(self, fleet: Fleet, names: Sequence[str]) -> dict[str, OpsError]:
        """Acquire the lock on all hosts in parallel, and return the errors by host.

        Raise ``Refused`` if another run holds the lock on any reachable host. If two
        runs start simultaneously, the one with a majority of the hosts keeps them, and
        the other releases its hosts and retries.
        """
        self._response_timeout = max(RESPONSE_TIMEOUT, fleet.ssh.connect_timeout)
        started_at = time.monotonic()
        attempts = 0
        while True:
            answers = fleet.try_all(lambda host: self.hold(host, host.open()), names)
            held = {
                name: error.held
                for name, error in answers.errors.items()
                if isinstance(error, LockHeldByOther)
            }
            if not held:
                break
            if any(other.confirmed for other in held.values()):
                self.release()
                self._refuse_if_still_held(held, time.monotonic() - started_at)
            else:  # the other run started at the same time
                if len(answers) <= len(names) // 2:
                    self.release()
                if attempts > MAX_ATTEMPTS:
                    raise refusal(held, self._command)
                attempts += 1
            # A random delay keeps two runs from colliding again. It grows with each
            # attempt, because a round takes longer on a busy machine.
            time.sleep(random.uniform(0.05, 0.4 * (1 + attempts / 2)))  # noqa: S311
        for lock in self._locks.values():
            lock.confirm()
        self.taken = True
        return answers.errors

    def _refuse_if_still_held(
        self, held: Mapping[str, HeldLock], waited: float
    ) -> None:
        """Raise ``Refused`` once this run has waited long enough for the holder.

        The wait covers a holder that has just exited or been killed, whose lock will
        soon be free.
        """
        confirmed_holders = [other for other in held.values() if other.confirmed]
        is_silent = all(
            other.silence > HEARTBEAT_OVERDUE for other in confirmed_holders
        )
        if waited > (STALE_LOCK_WAIT if is_silent else RELEASE_WAIT):
            raise refusal(held, self._command)
        if is_silent and not self._has_reported_wait:
            self._has_reported_wait = True
            who = confirmed_holders[0].owner.text
            self._report(
                f"waiting: {who} seems to have been killed, and its lock will expire"
                " soon"
            )

    def hold(self, host: Host, session: Session) -> None:
        """Ensure that this run holds the lock on ``host``, acquiring it if needed.

        This is called before every command. Raise ``LockLost`` if another run has taken
        over the lock.
        """
        if self._lost:
            raise self._lost
        with self._guards.setdefault(host.key, threading.Lock()):
            previous = self._locks.get(host.key)
            if host.key in self._same_machine or (previous and previous.is_held()):
                return
            is_reacquiring = self.taken and host.key in self._held_before
            if previous:
                del self._locks[host.key]
                previous.end("its connection stalled, and it is taken again")
            with self._record.call(host.name, "lock"):
                self._acquire_host(host, session, is_reacquiring=is_reacquiring)

    def lost(self, host: Host, owner: LockOwner) -> LockLost:
        """Record that ``owner`` took the lock on ``host``, and return the error."""
        self._lost = LockLost(
            f"stopped: {owner.text} has taken the lock on {host.name}, with"
            " --break-lock or while this run was disconnected",
            hint=(
                "to see what that run did: `inv status`; then run the same command"
                " again"
            ),
        )
        return self._lost

    def release(self, outcome: str = "") -> None:
        """Release the lock on all hosts, which log ``outcome`` in their journals."""
        locks = list(self._locks.values())
        self._locks = {}
        self.received = {}
        self._held_before = set()
        self._same_machine = set()
        for lock in locks:
            lock.end(outcome)
        deadline = time.monotonic() + RELEASE_TIMEOUT
        for lock in locks:
            lock.wait(deadline - time.monotonic())

    def _acquire_host(
        self, host: Host, session: Session, *, is_reacquiring: bool
    ) -> None:
        mode = "again" if is_reacquiring else "first"
        if self.break_lock and not self.taken:
            mode = "break"
        lock = HostLock(host, session, self.owner, mode)
        answer = lock.answer(
            self._response_timeout + HEARTBEAT_TIMEOUT * is_reacquiring
        )
        if answer == ["busy"]:
            self._report(
                "waiting: a command from an earlier run is still running on"
                f" {host.name}"
            )
            answer = lock.answer(PREVIOUS_COMMAND_TIMEOUT + self._response_timeout)
        match answer:
            case ["taken", *received]:
                self.received[host.key] = "".join(received)
                self._locks[host.key] = lock
                self._held_before.add(host.key)
                if self.taken:
                    lock.confirm()
            case ["held", *_]:
                self._handle_held(
                    host, HeldLock.parse(answer), is_reacquiring=is_reacquiring
                )
            case ["lost", run, *fields]:
                raise self.lost(host, LockOwner.parse(run, fields))
            case [cluster_check.MARKER, cluster]:
                raise OtherCluster(cluster, host.name)
            case _:
                message = lock.error or "the host did not report whether it is locked"
                if not (answer or lock.ended):
                    # This is not a hint, because summaries of several hosts omit those.
                    message += (
                        "; if sudo or the host is slow, raise ssh.connect_timeout"
                    )
                lock.end("")
                raise HostError(message, host=host.name)

    def _handle_held(self, host: Host, held: HeldLock, *, is_reacquiring: bool) -> None:
        """Raise the appropriate error for a ``held`` response.

        It is not an error if this run already holds the lock through another address of
        the same machine.
        """
        is_ours = held.owner.run == self.owner.run
        if is_reacquiring and held.confirmed and not is_ours:
            raise self.lost(host, held.owner)
        if is_reacquiring:  # the lock may be free on the next attempt
            who = "an older connection of this" if is_ours else "another"
            message = f"{who} run holds the lock and has not released it"
            raise HostError(message, host=host.name)
        if is_ours:
            # check-lock.sh still verifies the machine's lock before each command.
            self._same_machine.add(host.key)
        elif self.taken:
            raise refusal({host.name: held}, self._command)
        else:
            raise LockHeldByOther(held)


class HostLock:
    """A lock.sh process on one host, and the thread that sends it heartbeats."""

    def __init__(
        self, host: Host, session: Session, owner: LockOwner, mode: str
    ) -> None:
        """Start lock.sh in the given ``mode``: "first", "again" or "break"."""
        self.host = host.name
        self._session = session
        self._script = host_scripts.LOCK.text
        if host.cluster_check:  # --break-lock must not stop another cluster's run
            self._script = host.cluster_check.guard(self._script, is_relayed=True)
        self._input: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._responses: queue.SimpleQueue[list[str]] = queue.SimpleQueue()
        # The send times of the heartbeats that are not yet acknowledged.
        self._sent: deque[float] = deque()
        # The send time of the last acknowledged heartbeat.
        self._last_heartbeat = boot_time_seconds()
        self._changed = threading.Condition()
        self._stderr = b""
        self._has_exited = False
        self._thread = threading.Thread(
            target=self._run, args=(owner, mode), name=f"lock-{host.name}", daemon=True
        )
        self._thread.start()

    @property
    def ended(self) -> bool:
        """Whether the lock is known to be released."""
        return self._has_exited or not self._session.link.is_alive

    @property
    def error(self) -> str:
        return " ".join(self._stderr.decode(errors="replace").split())

    def answer(self, seconds: float) -> list[str]:
        """Return the fields of the next line from the host.

        Return an empty list if the process has exited or is silent for ``seconds``.
        """
        with contextlib.suppress(queue.Empty):
            return self._responses.get(timeout=seconds)
        return []

    def confirm(self) -> None:
        """Report in all further heartbeats that this run has the hosts it needs."""
        self._input.put(CONFIRMED)

    def is_held(self) -> bool:
        """Return whether the host still holds the lock for this run.

        If the last acknowledgment is too old, send a heartbeat and wait for the reply.
        """
        if self.ended:
            return False
        if (
            boot_time_seconds() - self._last_heartbeat
            < HEARTBEAT_TIMEOUT - HEARTBEAT_INTERVAL
        ):
            return True
        before = self._last_heartbeat
        self._input.put(TRYING)
        with self._changed:
            self._changed.wait_for(
                lambda: self.ended or self._last_heartbeat > before,
                timeout=HEARTBEAT_INTERVAL,
            )
        return not self.ended and self._last_heartbeat > before

    def end(self, outcome: str) -> None:
        """Release the lock, and have the host log ``outcome`` in its journal."""
        self._input.put(b"e" + outcome.encode())

    def wait(self, seconds: float) -> None:
        self._thread.join(max(0.0, seconds))

    def _run(self, owner: LockOwner, mode: str) -> None:
        args = (
            owner.run,
            f"{HEARTBEAT_TIMEOUT:g}",
            f"{PREVIOUS_COMMAND_TIMEOUT:g}",
            mode,
        )
        relay = (line_splitter(self._read_line), self._read_stderr)
        echo.announce(self.host, host_scripts.LOCK, args)
        try:
            self._session.execute(
                self._script, args, self._stdin(owner), MAX_RUN_SECONDS, relay
            )
        except HostError as error:
            self._stderr = self._stderr or str(error).encode()
        finally:
            self._has_exited = True
            self._responses.put([])
            with self._changed:
                self._changed.notify_all()

    def _stdin(self, owner: LockOwner) -> Iterator[bytes]:
        yield f"{owner.line}\n".encode()
        # Heartbeats are needed even before the lock is confirmed, because the other
        # hosts may be slow to respond.
        default_heartbeat = TRYING
        while True:
            try:
                heartbeat = self._input.get(timeout=HEARTBEAT_INTERVAL)
            except queue.Empty:
                heartbeat = default_heartbeat
            if heartbeat not in (TRYING, CONFIRMED):
                yield heartbeat
                return
            if heartbeat == CONFIRMED:
                default_heartbeat = heartbeat
            self._sent.append(boot_time_seconds())
            yield heartbeat

    def _read_line(self, line: str) -> None:
        if line:
            fields = line.split("\t")
            self._responses.put(fields)
            if fields[0] in ("held", "lost", cluster_check.MARKER):
                self._input.put(b"")  # lock.sh is exiting, so close its input
        elif self._sent:  # an empty line acknowledges a heartbeat
            with self._changed:
                self._last_heartbeat = self._sent.popleft()
                self._changed.notify_all()

    def _read_stderr(self, chunk: bytes) -> None:
        self._stderr = (self._stderr + chunk)[-400:]
