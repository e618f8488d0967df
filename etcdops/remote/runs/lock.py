"""The lock of a cluster: only one run at a time changes it, from any machine.

On each host a process (lock.sh) keeps a file locked for as long as it hears from
the control machine. No lock is left behind: if the control machine dies, sshd ends the
process; if the network fails, it ends after a silence. If the control machine has been
away for longer, such as a closed laptop, check-lock.sh refuses its next command.

A run asks all hosts at once. Each host answers with one line:

    taken           this run has the lock now
    held RUN ...    another run has it. It is `confirmed` if it has enough hosts and
                    works with them; otherwise it is still asking, as this run is
    busy            a command of an earlier run still runs; `taken` follows at its end
    lost RUN ...    this run had the lock, was silent, and another run took it

Until a run has enough hosts, it sends commas as signs of life, and then dots.
"""

from __future__ import annotations

import contextlib
import queue
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence

from etcdops import host_scripts
from etcdops.errors import HostError, LockLost, OpsError
from etcdops.remote.runs.lock_owner import HeldLock, LockOwner, refusal
from etcdops.remote.runs.record import RunRecord
from etcdops.remote.ssh import Fleet, Host, Session, echo, line_splitter
from etcdops.remote.ssh.clock import boot_time_seconds

HEARTBEAT_INTERVAL = 5.0  # seconds between two signs of life
HEARTBEAT_TIMEOUT = 20.0  # seconds without one after which a host releases the lock
# seconds of silence after which the run may have ended, so that it is worth waiting
HEARTBEAT_OVERDUE = 2.5 * HEARTBEAT_INTERVAL
# seconds for a host to say whether its lock is free, or a longer ssh.connect_timeout
RESPONSE_TIMEOUT = 10.0
MAX_ATTEMPTS = 12  # rounds in which two runs that began in the same instant compete
STALE_LOCK_WAIT = (
    HEARTBEAT_TIMEOUT + 10.0
)  # seconds to wait for the lock of a run that is silent
RELEASE_WAIT = 2.0  # seconds in which the hosts notice that a run has ended
RELEASE_TIMEOUT = (
    3.0  # seconds for the hosts to note in their journals how the run ended
)
PREVIOUS_COMMAND_TIMEOUT = (
    150.0  # seconds for which a command of an earlier run may still run on a host
)
MAX_RUN_SECONDS = 7 * 86400.0  # seconds that a run may last
# the two signs of life that lock.sh knows
TRYING = b","
CONFIRMED = b"."


class LockHeldByOther(OpsError):
    def __init__(self, held: HeldLock) -> None:
        super().__init__(f"{held.owner.text} has the lock")
        self.held = held


class Lock:
    """The lock of one run: a ``HostLock`` on each host."""

    def __init__(
        self,
        owner: LockOwner,
        record: RunRecord,
        say: Callable[[str], None],
        *,
        command: str = "",
        break_lock: bool = False,
    ) -> None:
        """``command``: as the operator typed it. ``break_lock``: take the lock from a
        run that has it."""
        self.owner = owner
        # goes before each command of the run
        self.check_script = host_scripts.CHECK_LOCK.with_variables(LOCK=owner.run).text
        self._record = record
        self._report = say
        self._command = command
        self._break_lock = break_lock
        self._response_timeout = RESPONSE_TIMEOUT
        # The keys are those of the hosts.
        self._locks: dict[str, HostLock] = {}
        self._guards: dict[str, threading.Lock] = {}
        self._held_before: set[str] = set()
        # locked already, through another address of the machine
        self._same_machine: set[str] = set()
        self.taken = False  # once, even if every connection has been closed since
        self._lost: LockLost | None = None
        self._has_reported_wait = False  # for a run that seems to have been killed

    @property
    def hosts(self) -> list[str]:
        return sorted({lock.host for lock in self._locks.values() if not lock.ended})

    def take(self, fleet: Fleet, names: Sequence[str]) -> dict[str, OpsError]:
        """Take the lock on all hosts at once. Returns the errors of hosts on which that
        failed.

        ``Refused`` if another run has the lock on any host that answers. If two runs
        begin in the same instant, the one with a majority of the hosts keeps them; the
        other one gives its hosts back and tries again.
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
            else:  # the other run began in the same instant
                if len(answers) <= len(names) // 2:
                    self.release()
                if attempts > MAX_ATTEMPTS:
                    raise refusal(held, self._command)
                attempts += 1
            # A random pause keeps two runs apart. It grows, because a round takes long
            # on a busy machine.
            time.sleep(random.uniform(0.05, 0.4 * (1 + attempts / 2)))  # noqa: S311
        for lock in self._locks.values():
            lock.confirm()
        self.taken = True
        return answers.errors

    def _refuse_if_still_held(
        self, held: Mapping[str, HeldLock], waited: float
    ) -> None:
        """``Refused`` once this run has ``waited`` for long enough.

        Another run may just have ended or been killed. Then its lock will soon be free.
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
                f"waiting: {who} seems to have been killed, and its lock will end soon"
            )

    def hold(self, host: Host, session: Session) -> None:
        """Make sure before a command that this run has the lock on ``host``;
        ``LockLost`` if another one has it."""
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
        """The error that ends this run, because ``owner`` has taken the lock on
        ``host``."""
        self._lost = LockLost(
            f"stopped: {owner.text} has taken the lock on {host.name}, with"
            " --break-lock or while this run was cut off",
            hint=(
                "to see what that run did: `inv status`; then run the same command"
                " again"
            ),
        )
        return self._lost

    def release(self, outcome: str = "") -> None:
        """Release the lock everywhere; the hosts note in their journals ``outcome`` the run
        ended."""
        locks = list(self._locks.values())
        self._locks = {}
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
        if self._break_lock and not self.taken:
            mode = "break"
        lock = HostLock(host, session, self.owner, mode)
        answer = lock.answer(
            self._response_timeout + HEARTBEAT_TIMEOUT * is_reacquiring
        )
        if answer == ["busy"]:
            self._report(
                f"waiting: a command of an earlier run is still running on {host.name}"
            )
            answer = lock.answer(PREVIOUS_COMMAND_TIMEOUT + self._response_timeout)
        match answer:
            case ["taken"]:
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
            case _:
                lock.end("")
                raise HostError(
                    lock.error or "the host does not say whether it is locked",
                    host=host.name,
                )

    def _handle_held(self, host: Host, held: HeldLock, *, is_reacquiring: bool) -> None:
        """Raise the error for a host that has said ``held``. There is none if this run
        itself has it, through another address of the same machine."""
        is_ours = held.owner.run == self.owner.run
        if is_reacquiring and held.confirmed and not is_ours:
            raise self.lost(host, held.owner)
        if is_reacquiring:  # it may be free when the host is asked once more
            who = "an older connection of this" if is_ours else "another"
            message = f"{who} run has the lock and does not release it"
            raise HostError(message, host=host.name)
        if is_ours:
            # check-lock.sh looks at the machine's lock before each command all the same
            self._same_machine.add(host.key)
        elif self.taken:
            raise refusal({host.name: held}, self._command)
        else:
            raise LockHeldByOther(held)


class HostLock:
    """Starts the process on a host, and sends it signs of life from a thread."""

    def __init__(
        self, host: Host, session: Session, owner: LockOwner, mode: str
    ) -> None:
        """``mode`` is an argument of lock.sh: first, again or break."""
        self.host = host.name
        self._session = session
        self._input: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._responses: queue.SimpleQueue[list[str]] = queue.SimpleQueue()
        # when the signs of life without an answer were sent
        self._sent: deque[float] = deque()
        # when the last sign of life was sent that the host has answered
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
        """The fields of the next line from the host; none if the process has ended, or
        says nothing for ``seconds``."""
        with contextlib.suppress(queue.Empty):
            return self._responses.get(timeout=seconds)
        return []

    def confirm(self) -> None:
        """This run has the lock on enough hosts, and keeps it: tell the host so with
        each sign of life from now on."""
        self._input.put(CONFIRMED)

    def is_held(self) -> bool:
        """Whether the host still holds the lock.

        Asks the host if it has not answered for a while.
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
        """Release the lock; the host notes ``outcome`` the run ended."""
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
                host_scripts.LOCK.text, args, self._stdin(owner), MAX_RUN_SECONDS, relay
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
        default_heartbeat = (
            TRYING  # until the other hosts have answered, which may take longer
        )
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
            if fields[0] in ("held", "lost"):
                self._input.put(b"")  # the process has ended: end its input as well
        elif self._sent:  # an empty line answers a sign of life
            with self._changed:
                self._last_heartbeat = self._sent.popleft()
                self._changed.notify_all()

    def _read_stderr(self, chunk: bytes) -> None:
        self._stderr = (self._stderr + chunk)[-400:]
