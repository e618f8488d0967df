"""Work on a cluster while hosts of it are away, such as one that is being repaired.

``--without`` names them. They stay members, so they count for the quorum, and get their
part from a deploy when they are back.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from etcdops.errors import Refused, Unreachable
from etcdops.formats.etcd.quorum_and_leader import may_stop_one, quorum
from etcdops.host_results import Answers
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.run import Run


def require_others(run: Run, answers: Answers[Any], *, restarts: bool = False) -> None:
    """``HostsFailed`` if a host did not answer, with what is possible without it.

    Call this before the first change. ``restarts``: the task restarts every member.
    """
    away = [
        name for name, error in answers.errors.items() if isinstance(error, Unreachable)
    ]
    if len(away) < len(answers.errors) or not answers:
        answers.raise_errors()
    voters = len(run.config.names)
    names = ",".join([*run.left_out, *away])
    way = f"to leave it out until it is back: `{run.command} --without={names}`"
    if run.without is None:
        way = (
            "this needs all hosts: bring it back, or, if it is lost for good:"
            f" `inv replace-member {names}`"
        )
    elif restarts and not may_stop_one(voters, len(answers)):
        way = (
            f"{quorum(voters)} of {voters} members must always run, so none can be"
            " restarted until it is back"
        )
    elif len(answers) < quorum(voters):
        way = "too few hosts answer to go on without them"
    answers.raise_errors(
        f"no host was changed; {way}; if its address is wrong, correct {run.path}"
    )


def refuse_if_unsafe(run: Run, facts: Facts, restart: Collection[str]) -> None:
    """``Refused`` if a run ``--without`` some hosts would begin a cluster, or stop it
    by a ``restart``."""
    if not run.left_out:
        return
    away = ", ".join(run.left_out)
    voters = len(run.config.names)
    if not any(fact.has_data for fact in facts.values()):
        raise Refused(
            f"a new cluster needs all of its hosts, also {away}",
            hint=f"take {away} out of {run.path.name}, and use add-member later",
            kind="all-hosts-needed",
        )
    running = sum(fact.view.has_quorum for fact in facts.values())
    if restart and not may_stop_one(voters, running):
        raise Refused(
            f"{', '.join(restart)} must be restarted, but without {away} only"
            f" {running} of {voters} members run, and {quorum(voters)} must always run",
            hint=f"bring {away} back, then the same command without --without",
            kind="would-lose-quorum",
        )


def remind(run: Run) -> None:
    """Say at the end what is left to do."""
    if run.left_out:
        run.ui.line(
            f"left out: {', '.join(run.left_out)}; when it is back: `inv deploy`"
        )
