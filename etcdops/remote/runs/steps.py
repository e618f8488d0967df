"""Express a change as a list of steps.

A dry run prints the same steps that a real run executes. A task whose steps depend on
an earlier change, such as stopping a member to read its data, can only outline them.
"""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from etcdops.remote.hosts.resources import Change
from etcdops.remote.runs.client_impact import Effect
from etcdops.remote.runs.run import Run


@dataclass(frozen=True)
class Step:
    """One step of a plan.

    Attributes:
        lines: The changes, each prefixed with its host, such as "etcd03  systemctl stop
            etcd". Empty if the step only inspects or waits.
        do: Makes the changes and reports progress.
        changes: The changes behind ``lines`` by host, if --diff should show them.
    """

    lines: Sequence[str]
    do: Callable[[], object]
    changes: Mapping[str, Sequence[Change]] = field(default_factory=dict)

    @classmethod
    def on(cls, hosts: Iterable[str], change: str, do: Callable[[], object]) -> Step:
        """Return a step that makes the same ``change`` on each of the ``hosts``.

        The host "here" is the control machine. With no hosts, the step does nothing.
        """
        lines = [f"{host}  {change}" for host in hosts]
        return cls(lines, do if lines else lambda: None)


def plan_lines(steps: Iterable[Step]) -> list[str]:
    return [line for step in steps for line in step.lines]


def host_lines(changes: Mapping[str, Iterable[object]]) -> list[str]:
    """Format each host's changes as lines for a ``Step``."""
    return [
        f"{host}  {change}"
        for host, host_changes in changes.items()
        for change in host_changes
    ]


def run_steps(steps: Iterable[Step]) -> None:
    for step in steps:
        step.do()


def within(context: AbstractContextManager[object], steps: Sequence[Step]) -> Step:
    """Combine ``steps`` into a single step that runs them inside ``context``."""

    def do() -> None:
        with context:
            run_steps(steps)

    return Step(plan_lines(steps), do)


def execute_plan(
    run: Run,
    steps: Sequence[Step],
    ask: Callable[[], object] = lambda: None,
    *,
    effects: Sequence[Effect],
    document: Mapping[str, object] = {},
) -> float | None:
    """Record and execute the steps, or only print them in a dry run.

    Return the seconds that the steps took, or None in a dry run.

    Args:
        ask: Asks the operator for confirmation before the first step.
        effects: The plan's impact on clients. It is required so that no plan can forget
            to declare it.
        document: Additional fields for the output of a dry run with ``--json``.
    """
    lines = plan_lines(steps)
    if lines and effects:
        run.announce(*effects)
    run.record_plan(lines, document)
    if run.dry_run:
        return None
    ask()
    started_at = time.monotonic()
    run_steps(steps)
    return time.monotonic() - started_at
