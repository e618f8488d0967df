"""Support for ``--without``, which skips hosts that are temporarily unavailable.

An excluded host remains a member, so it still counts toward the cluster size that
determines the quorum. A later ``deploy`` brings it up to date.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from etcdops.errors import Refused, Unreachable
from etcdops.formats.etcd.quorum_and_leader import can_stop_one, quorum
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.run import Run


def require_others(
    run: Run, answers: HostResults[Any], *, restarts: bool = False
) -> None:
    """Raise ``HostsFailed`` if any host that is not excluded has failed.

    If hosts are unreachable, the hint explains whether the task can continue without
    them. It also states that no host was changed, so call this before the first change.
    Pass ``restarts`` if the task restarts every member.
    """
    unreachable = [
        name for name, error in answers.errors.items() if isinstance(error, Unreachable)
    ]
    if len(unreachable) < len(answers.errors) or not answers:
        answers.raise_errors()
    voters = len(run.config.names)
    names = ",".join([*run.excluded, *unreachable])
    hint = f"to leave it out until it is back: `{run.command} --without={names}`"
    if run.without is None:
        hint = (
            "this needs all hosts: bring it back, or, if it is lost for good:"
            f" `inv replace-member {names}`"
        )
    elif restarts and not can_stop_one(voters, len(answers)):
        hint = (
            f"{quorum(voters)} of {voters} members must always run, so none can be"
            " restarted until it is back"
        )
    elif len(answers) < quorum(voters):
        hint = "too few hosts answer to go on without them"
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
            f"a new cluster needs all of its hosts, also {excluded_names}",
            hint=f"take {excluded_names} out of {run.path.name}, and use add-member later",
            kind="all-hosts-needed",
        )
    running = sum(fact.view.has_quorum for fact in facts.values())
    if restart and not can_stop_one(voters, running):
        raise Refused(
            f"{', '.join(restart)} must be restarted, but without {excluded_names} only"
            f" {running} of {voters} members run, and {quorum(voters)} must always run",
            hint=f"bring {excluded_names} back, then the same command without --without",
            kind="would-lose-quorum",
        )


def report_excluded(run: Run) -> None:
    """Remind the operator to deploy to the excluded hosts later."""
    if run.excluded:
        run.ui.line(
            f"left out: {', '.join(run.excluded)}; when it is back: `inv deploy`"
        )
