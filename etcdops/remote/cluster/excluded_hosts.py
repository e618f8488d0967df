"""Support for ``--without``, which skips hosts that are temporarily unavailable.

An excluded host remains a member, so it still counts toward the cluster size that
determines the quorum. A later ``deploy`` brings it up to date.
"""

from collections.abc import Collection
from typing import Any

from etcdops.errors import Refused, Unreachable
from etcdops.formats.etcd.quorum_and_leader import can_stop_one, quorum
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.run import Run


def require_others(
    run: Run, answers: HostResults[Any], *, restarts: bool = False
) -> None:
    """Raise ``HostsFailed`` if any host that is not excluded has failed.

    If some hosts responded and the rest are unreachable, the hint explains whether the
    task can continue without them. It also states that no host was changed, so call
    this before the first change. Pass ``restarts`` if the task restarts every member.
    """
    unreachable = [
        name for name, error in answers.errors.items() if isinstance(error, Unreachable)
    ]
    if len(unreachable) < len(answers.errors) or not answers:
        answers.raise_errors()
    voters = len(run.config.names)
    names = ",".join([*run.excluded, *unreachable])
    hint = f"to skip it until it is back: `{run.command} --without={names}`"
    if run.without is None:
        hint = f"this task needs every host; {STATUS_HINT}"
    elif restarts and not can_stop_one(voters, len(answers)):
        hint = (
            f"{quorum(voters)} of {voters} members must stay up, so none can be"
            " restarted until the host is back"
        )
    elif len(answers) < quorum(voters):
        hint = f"too few hosts responded to continue without the others; {STATUS_HINT}"
    answers.raise_errors(
        f"no host was changed; {hint}; if its address is wrong, correct {run.path}"
    )


def refuse_if_unsafe(run: Run, facts: Facts, restart: Collection[str]) -> None:
    """Raise ``Refused`` if the run cannot safely continue without the excluded hosts.

    That is the case if it would create a new cluster, or if restarting one of the
    members in ``restart`` would break the quorum.
    """
    if not run.excluded:
        return
    excluded_names = ", ".join(run.excluded)
    voters = len(run.config.names)
    if not any(fact.has_data for fact in facts.values()):
        raise Refused(
            f"a new cluster needs all of its hosts, including {excluded_names}",
            hint=(
                f"remove {excluded_names} from {run.path.name}, and use add-member"
                " later"
            ),
            kind="all-hosts-needed",
        )
    running = sum(fact.view.has_quorum for fact in facts.values())
    if restart and not can_stop_one(voters, running):
        raise Refused(
            f"{', '.join(restart)} must be restarted, but without {excluded_names}"
            f" only {running} of {voters} members are running, and {quorum(voters)}"
            " must stay up",
            hint=(
                f"bring {excluded_names} back online, then run the same command"
                " without --without"
            ),
            kind="would-lose-quorum",
        )


def report_excluded(run: Run) -> None:
    """Remind the operator to deploy to the excluded hosts later."""
    if run.excluded:
        run.ui.line(
            f"skipped: {', '.join(run.excluded)}; when it is back: `inv deploy`"
        )
