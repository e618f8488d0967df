"""A change as a list of steps. A dry run prints them, and a run carries out the same
ones, so the two cannot differ."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass

from etcdops.remote.runs.client_impact import Effect
from etcdops.remote.runs.run import Run


@dataclass(frozen=True)
class Step:
    """``lines``: what it changes, each with the host, as in "etcd03  systemctl stop
    etcd"; none if it only looks or waits.

    ``do``: makes these changes, and shows its progress.
    """

    lines: Sequence[str]
    do: Callable[[], object]

    @classmethod
    def on(cls, hosts: Iterable[str], change: str, do: Callable[[], object]) -> Step:
        """The same ``change`` on each of the ``hosts``; "here" is the control machine.

        Without a host, the step does nothing.
        """
        lines = [f"{host}  {change}" for host in hosts]
        return cls(lines, do if lines else lambda: None)


def plan_lines(steps: Iterable[Step]) -> list[str]:
    return [line for step in steps for line in step.lines]


def host_lines(changes: Mapping[str, Iterable[object]]) -> list[str]:
    """The changes of each host as lines of a step."""
    return [
        f"{host}  {change}"
        for host, host_changes in changes.items()
        for change in host_changes
    ]


def run_steps(steps: Iterable[Step]) -> None:
    for step in steps:
        step.do()


def within(context: AbstractContextManager[object], steps: Sequence[Step]) -> Step:
    """``steps`` as one step that does them in the block ``with context``."""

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
    """Print the steps in a dry run; otherwise record them, ``ask`` the operator, and do
    them in order.

    Returns how many seconds they took, None in a dry run.

    ``effects``: what they do to clients; it has no default, so that no plan can forget
    it. ``document``: what a dry run with
    --json prints beside the plan.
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
