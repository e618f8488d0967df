"""The errors that are expected. Each has a message of one line, an exit code, and a
hint what to do next.

The user sees them without a traceback. Any other exception is a bug in etcdops.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass


class OpsError(Exception):
    """Something failed.

    ``hint`` says what to do next, ``host`` is the name of the member where it happened.
    ``reasons`` has the errors that this one sums up, such as one of each host.
    """

    exit_code = 1
    label = "error"  # the word before its lines

    def __init__(
        self,
        message: str,
        *,
        hint: str = "",
        host: str = "",
        reasons: Sequence[OpsError] = (),
    ) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.host = host
        self.reasons = tuple(reasons)

    def __str__(self) -> str:
        return f"{self.host}: {self.message}" if self.host else self.message

    @property
    def failures(self) -> tuple[OpsError, ...]:
        """Its ``reasons``, or itself if it has none."""
        return self.reasons or (self,)

    @property
    def summary(self) -> str:
        """All ``failures`` in one line."""
        return "; ".join(map(str, self.failures))


@dataclass(frozen=True)
class Reason:
    """What is wrong, the command that helps, and the host where it is so.

    ``host`` is '' if the whole cluster is concerned.
    """

    message: str
    hint: str = ""
    host: str = ""

    @property
    def text(self) -> str:
        """It without the host."""
        return f"{self.message}; {self.hint}" if self.hint else self.message

    def __str__(self) -> str:
        return f"{self.host}: {self.text}" if self.host else self.text


def reason_lines(reasons: Iterable[Reason | OpsError]) -> list[str]:
    """A line for each different reason: "etcd01, etcd02: no answer"."""
    hosts: dict[str, list[str]] = {}
    for reason in reasons:
        text = Reason(reason.message, reason.hint).text
        hosts.setdefault(text, []).append(reason.host)
    lines = []
    for text, names in hosts.items():
        where = ", ".join(filter(None, names))
        lines.append(f"{where}: {text}" if where else text)
    return lines


def join_reasons(reasons: Iterable[Reason]) -> str:
    """All ``reasons`` in one line."""
    return "; ".join(reason_lines(reasons))


class UsageError(OpsError):
    """The command line or config.yaml is wrong. Nothing was changed."""

    exit_code = 2


class DamagedData(OpsError):
    """A snapshot or a database could be read, but its content is damaged."""

    HINT = "use another backup: `inv snapshot.list`"


class DiskFull(OpsError):
    """A disk of the control machine has no room for a file."""


class Refused(OpsError):
    """It would be unsafe to go on. Nothing was changed.

    ``kind`` names what is wrong, such as "port-taken", and stays the same when the
    message is reworded. It is written to the record of the run, and not shown. A
    refusal that only sums up its ``reasons`` has the kind "summary".
    """

    exit_code = 3
    label = "refused"

    def __init__(
        self,
        message: str,
        *,
        kind: str,
        hint: str = "",
        host: str = "",
        reasons: Sequence[OpsError] = (),
    ) -> None:
        super().__init__(message, hint=hint, host=host, reasons=reasons)
        self.kind = kind


class WrongRuntime(Refused):
    """The task does not work with what runs this etcd, such as kubeadm."""


class Locked(Refused):
    """Another run has the lock of the cluster."""


class HostError(OpsError):
    """One host could not be reached, or a command on it failed."""

    exit_code = 4
    # seconds for which a host is not tried again if a connection has failed like this
    retry_after = 1.0


class Unreachable(HostError):
    """A host does not answer: it is off, has no network, or config.yaml has the wrong
    address."""


class NoForwarding(HostError):
    HINT = "set AllowTcpForwarding local in its sshd_config"


class CommandTimeout(HostError):
    """The login has worked, but a command has not ended in time."""


class ConnectionLost(HostError):
    """The connection broke while a command ran.

    Only the host knows whether the command finished.
    """


class LockLost(OpsError):
    """Another run has taken the lock of the cluster, so what this run knows may be out
    of date on every host."""

    exit_code = 4


class HostsFailed(OpsError):
    """Some hosts failed.

    ``reasons`` has one entry for each, in the order of config.yaml.
    """

    exit_code = 4

    def __init__(self, errors: Sequence[OpsError], *, hint: str = "") -> None:
        hosts = "1 host" if len(errors) == 1 else f"{len(errors)} hosts"
        super().__init__(f"{hosts} failed", hint=hint, reasons=errors)


def exit_code(error: BaseException | None) -> int:
    """The exit code of a run that ``error`` has ended; 0 without one."""
    if error is None:
        return 0
    if isinstance(error, KeyboardInterrupt):
        return 130
    return getattr(error, "exit_code", 1)


def refusal_kinds(error: OpsError) -> dict[str, list[str]]:
    """The kind of each refusal in ``error``, with the hosts that it names:
    ``{"port-taken": ["etcd02"], "bad-release": []}``."""
    kinds: dict[str, list[str]] = {}
    for refusal in _refusals(error):
        hosts = kinds.setdefault(refusal.kind, [])
        if refusal.host and refusal.host not in hosts:
            hosts.append(refusal.host)
    return kinds


def _refusals(error: OpsError) -> Iterator[Refused]:
    for reason in error.reasons:
        yield from _refusals(reason)
    if isinstance(error, Refused) and not error.reasons:
        yield error


def cause(error: OpsError) -> OpsError:
    """The error of the first host if ``error`` is that hosts failed, else ``error``
    itself."""
    return error.reasons[0] if isinstance(error, HostsFailed) else error


def raise_local_error(errors: Iterable[OpsError]) -> None:
    """Raise the first error that the control machine has caused, such as a full disk
    here: no host is to blame for it."""
    for error in errors:
        if not isinstance(error, HostError):
            error.host = ""
            raise error


def extend_error(error: OpsError, suffix: str, *, hint: str) -> OpsError:
    """``cause`` with ``suffix`` behind its message, and another hint.

    The exit code stays that of ``error``.
    """
    failed = cause(error)
    combined = OpsError(f"{failed.message}; {suffix}", host=failed.host, hint=hint)
    combined.exit_code = error.exit_code
    return combined


class Unhealthy(OpsError):
    """The command is done, but the cluster is not healthy."""

    exit_code = 5


class NeedsAttention(Unhealthy):
    """The command is done, and has found only warnings."""

    label = "warning"
