"""Helpers for tests that replace the steps of a task with fakes."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import NAMES, member, view


def given_run(run: Run, fake: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap ``fake`` in a function whose additional first argument must be ``run``."""

    def call(first: Run, *arguments: Any, **options: Any) -> Any:
        assert first is run
        return fake(*arguments, **options)

    return call


def two_members(make: Callable[[str], HostFacts]) -> HostResults[HostFacts]:
    """Return the facts of a healthy cluster of etcd01 and etcd02."""
    members = tuple(map(member, NAMES[:2]))
    return HostResults(
        {
            name: replace(make(name), view=view(name, members=members))
            for name in NAMES[:2]
        }
    )
