"""Expected errors, each with a one-line message, a hint and an exit code.

The user sees these without a traceback. Any other exception is a bug in etcdops.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field


class OpsError(Exception):
    """The base class of all expected errors.

    Attributes:
        message: What failed and why.
        hint: What to do next.
        host: The name of the member where the error occurred, or ''.
        reasons: The errors that this one summarizes, such as one per host.
        details: The findings behind this error, which are printed one per line.
            ``message`` ends with them, for callers that quote it.
        headline: The message without the ``details``. It may be empty.
        procedures: Numbered steps to print after the error, by heading.
    """

    exit_code = 1
    label = "error"  # printed at the start of each line
    may_quote_secrets = False  # if so, --echo shows only the type of a tolerated error

    def __init__(
        self,
        message: str = "",
        *,
        hint: str = "",
        host: str = "",
        reasons: Sequence[OpsError] = (),
        details: Iterable[Reason] = (),
    ) -> None:
        super().__init__(message)
        self.headline = message
        self.details = tuple(details)
        self.message = ": ".join(filter(None, [message, join_reasons(self.details)]))
        self.procedures: Mapping[str, Sequence[str]] = {}
        self.hint = hint
        self.host = host
        self.reasons = tuple(reasons)

    def __str__(self) -> str:
        return f"{self.host}: {self.message}" if self.host else self.message

    @property
    def failures(self) -> tuple[OpsError, ...]:
        """The underlying ``reasons``, or this error alone if there are none."""
        return self.reasons or (self,)

    @property
    def summary(self) -> str:
        """All ``failures`` on one line."""
        return "; ".join(map(str, self.failures))


@dataclass(frozen=True)
class Reason:
    """A problem that is reported rather than raised, with a hint for fixing it.

    Attributes:
        host: The member, or '' if the problem concerns the whole cluster.
        kind: An identifier, such as "disk-full", by which status recognizes a problem
            that its repair plan covers, whatever the wording. It is not displayed.
    """

    message: str
    hint: str = ""
    host: str = ""
    kind: str = field(default="", compare=False, kw_only=True)

    @property
    def text(self) -> str:
        """The message and the hint, without the host."""
        return f"{self.message}; {self.hint}" if self.hint else self.message

    def __str__(self) -> str:
        return f"{self.host}: {self.text}" if self.host else self.text


def reason_lines(reasons: Iterable[Reason | OpsError]) -> list[str]:
    """Return the lines to print for ``reasons``, with each message and hint once.

    A message is prefixed with the hosts that share it. Messages that share a hint are
    listed together, and the hint follows the last of them.
    """
    # Messages without a hint keep their order.
    groups: dict[tuple[str, str], dict[str, list[str]]] = {}
    for reason in reasons:
        key = reason.hint, "" if reason.hint else reason.message
        hosts = groups.setdefault(key, {})
        hosts.setdefault(reason.message, []).append(reason.host)
    lines = []
    for (hint, _), hosts in groups.items():
        # After another message, one without a host would seem to be about that host.
        ordered = sorted(hosts.items(), key=lambda item: any(item[1]))
        *others, last = [
            str(Reason(message, host=", ".join(filter(None, dict.fromkeys(names)))))
            for message, names in ordered
        ]
        lines += [*others, Reason(last, hint).text]
    return lines


def join_reasons(reasons: Iterable[Reason]) -> str:
    """Join ``reasons`` into a single line."""
    return "; ".join(reason_lines(reasons))


class UsageError(OpsError):
    """An error in the command line or in config.yaml. Nothing was changed."""

    exit_code = 2


class DamagedData(OpsError):
    """A snapshot or database that is readable but has corrupt content."""

    HINT = "use a different backup: `inv snapshot.list`"


class DiskFull(OpsError):
    """A write that failed for lack of disk space on the control machine."""


class Refused(OpsError):
    """A refusal to continue because that would be unsafe. Nothing was changed.

    Attributes:
        kind: A stable identifier for the problem, such as "port-taken", that survives
            rewording of the message. It goes into the run record and is not displayed.
            A refusal that only summarizes its ``reasons`` has the kind "summary".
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
        details: Iterable[Reason] = (),
    ) -> None:
        super().__init__(
            message, hint=hint, host=host, reasons=reasons, details=details
        )
        self.kind = kind


class WrongRuntime(Refused):
    """A refusal because the task does not support the runtime, such as kubeadm."""


class OtherCluster(Refused):
    """A refusal because a host's identity names a different cluster."""

    HINT = "correct the members' addresses or cluster.name in config.yaml"

    def __init__(self, cluster: str, host: str) -> None:
        super().__init__(
            f"is a member of another cluster, {cluster}",
            kind="other-cluster",
            hint=f"{self.HINT}; see docs/commands.md#the-cluster-check",
            host=host,
        )


class Locked(Refused):
    """A refusal because another run holds the cluster lock."""


class HostError(OpsError):
    """A failure to reach one host or to run a command on it."""

    exit_code = 4
    # Seconds to wait before reconnecting after a connection fails with this error.
    retry_after = 1.0


class Unreachable(HostError):
    """A host that does not respond.

    It may be powered off or disconnected, or config.yaml may have the wrong address.
    """


class LoginFailed(HostError):
    """A failure to log in to a host that responds, or to become root there.

    It reveals nothing about the state of the host's member.
    """


class NoForwarding(HostError):
    HINT = "set AllowTcpForwarding local in its sshd_config, and reload sshd"


class CommandTimeout(HostError):
    """A command that did not finish in time, although the login succeeded."""


class ConnectionLost(HostError):
    """A connection that dropped while a command was running.

    The command may or may not have finished on the host.
    """


class LockLost(OpsError):
    """The loss of the cluster lock to another run.

    Everything that this run knows about the hosts may be stale.
    """

    exit_code = 4


class HostsFailed(OpsError):
    """A failure on one or more hosts.

    ``reasons`` has one error per failed host, in config.yaml order.
    """

    exit_code = 4

    def __init__(self, errors: Sequence[OpsError], *, hint: str = "") -> None:
        hosts = "1 host" if len(errors) == 1 else f"{len(errors)} hosts"
        super().__init__(f"{hosts} failed", hint=hint, reasons=errors)


def exit_code(error: BaseException | None) -> int:
    """Return the exit code of a run that ended with ``error``, or 0 for None."""
    if error is None:
        return 0
    if isinstance(error, KeyboardInterrupt):
        return 130
    return getattr(error, "exit_code", 1)


def refusal_kinds(error: OpsError) -> dict[str, list[str]]:
    """Map each refusal kind in ``error`` to the hosts that it applies to.

    For example: ``{"port-taken": ["etcd02"], "bad-release": []}``.
    """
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
    """Return the first host's error for ``HostsFailed``, and otherwise ``error``."""
    return error.reasons[0] if isinstance(error, HostsFailed) else error


def raise_local_error(errors: Iterable[OpsError]) -> None:
    """Raise the first error that is not a ``HostError``, if there is one.

    Such an error, like a full local disk, originates on the control machine, so its
    ``host`` is cleared.
    """
    for error in errors:
        if not isinstance(error, HostError):
            error.host = ""
            raise error


def extend_error(error: OpsError, suffix: str, *, hint: str) -> OpsError:
    """Return a new error that appends the clause ``suffix`` to ``cause(error)``.

    The new error has the given ``hint`` and keeps the exit code of ``error``.
    """
    failed = cause(error)
    combined = OpsError(f"{failed.message}; {suffix}", host=failed.host, hint=hint)
    combined.exit_code = error.exit_code
    return combined


class Unhealthy(OpsError):
    """An unhealthy cluster, found by a task or left behind after it ran."""

    exit_code = 5


class NeedsAttention(Unhealthy):
    """A result with only warnings, from a task that otherwise completed."""

    label = "warning"
