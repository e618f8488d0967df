"""Who has the lock of a cluster, as lock.sh reports it, and the messages about
that."""

from __future__ import annotations

import getpass
import os
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta

from etcdops.errors import Locked, OpsError, Reason, join_reasons
from etcdops.output import format_duration

# seconds of silence from which on a refusal says how long the other run was silent
SILENCE_REPORT_THRESHOLD = 10.0
UNKNOWN = "?"  # the lock has just been taken, and its owner is not written yet


@dataclass(frozen=True)
class LockOwner:
    """A run: its id, who started it, its process, its task."""

    run: str
    who: str = UNKNOWN
    pid: int = 0
    task: str = UNKNOWN

    @property
    def text(self) -> str:
        """For messages, and for a host's journal."""
        return f"{self.task} by {self.who} ({self.run})"

    @property
    def line(self) -> str:
        """The fields that lock.sh stores, and reports to others; it gets the
        run's id separately."""
        # an older release has something in the second field
        fields = (self.who, UNKNOWN, str(self.pid), self.task, self.text)
        return "\t".join(map(_printable, fields))

    @classmethod
    def for_current_process(cls, run: str, task: str) -> LockOwner:
        user = os.environ.get("SUDO_USER") or getpass.getuser()
        return cls(run, f"{user}@{socket.gethostname()}", os.getpid(), task)

    @classmethod
    def parse(cls, run: str, fields: list[str]) -> LockOwner:
        if len(fields) < 4 or not fields[2].isdecimal():
            return cls(run)
        who, _, pid, task = fields[:4]
        return cls(run, who, int(pid), task)


@dataclass(frozen=True)
class HeldLock:
    """Another run has the lock on a host: for ``age`` seconds, and last heard from
    ``silence`` seconds ago.

    ``confirmed``: it has the lock on enough hosts and keeps it; otherwise it is still
    trying.
    """

    owner: LockOwner
    confirmed: bool
    age: float
    silence: float

    @classmethod
    def parse(cls, fields: list[str]) -> HeldLock:
        """Read the fields of a line of lock.sh that begins with ``held``."""
        _, run, confirmed, age, silence, *rest = fields
        return cls(
            LockOwner.parse(run, rest), confirmed == "yes", float(age), float(silence)
        )


def _printable(field: str) -> str:
    """A tab would end the field, and a name in Latin-1 cannot be sent."""
    return "".join(character if character.isprintable() else "?" for character in field)


def refusal(held: Mapping[str, HeldLock], command: str) -> Locked:
    """The error for a run that comes second; ``held``: what each host said."""
    known = [other for other in held.values() if other.owner.who != UNKNOWN]
    if not known:
        return Locked(
            f"another run is about to change this cluster ({', '.join(held)})",
            hint="run the same command again",
            kind="locked",
        )
    winner = max(known, key=lambda other: other.confirmed)
    owner = winner.owner
    silence_note = ""
    if winner.silence > SILENCE_REPORT_THRESHOLD:
        silence = format_duration(timedelta(seconds=winner.silence))
        silence_note = f", last sign of life {silence} ago"
    age = format_duration(timedelta(seconds=winner.age))
    hosts = [name for name, other in held.items() if other.owner.run == owner.run]
    names = ", ".join(sorted(hosts))
    takeover = f"`{command} --break-lock`" if command else "add --break-lock"
    return Locked(
        f"another run has locked {names}: {owner.task} by {owner.who} (process"
        f" {owner.pid}), for {age}{silence_note}",
        hint=f"wait until it ends; if it hangs: {takeover}",
        kind="locked",
    )


def minority_warning(names: Sequence[str], failed: Mapping[str, OpsError]) -> str:
    """A warning if this run has the lock on no more than half of the hosts: another run
    may have the others.

    ``failed``: why the lock could not be taken, for each host without it. '' if that is
    every host, because the run then ends with these errors anyway.
    """
    held = len(names) - len(failed)
    if not 0 < held <= len(names) // 2:
        return ""
    reasons = join_reasons(
        Reason(error.message, host=name) for name, error in failed.items()
    )
    return (
        f"the lock could be taken on {held} of {len(names)} hosts only ({reasons}): make"
        " sure that nobody else changes this cluster"
    )
