"""Fake fleets for testing code that sends requests to etcd through a host."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from etcdops.errors import OpsError
from etcdops.host_results import HostResults
from etcdops.remote import ssh
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from tests.support.builders.cluster_state import NAMES, config

Answer = CommandResult | OpsError


class FakeFleet(ssh.Fleet):
    """A fleet that passes ``host(name)`` to the work function instead of connecting."""

    def __init__(
        self, host: Callable[[str], Any] = lambda name: SimpleNamespace(name=name)
    ) -> None:
        self.host = host

    def __getitem__(self, name: str) -> Any:
        return self.host(name)

    def try_all(
        self,
        work: Callable[..., Any],
        names: Sequence[str] | None = None,
        *_: Any,
        **__: Any,
    ) -> Any:
        return HostResults(
            {
                name: self._result(work, name)
                for name in (NAMES if names is None else names)
            }
        )

    def _result(self, work: Callable[..., Any], name: str) -> Any:
        try:
            return work(self.host(name))
        except OpsError as error:
            return error

    def give_up_on_dead_hosts(self) -> None:
        pass

    def close(self) -> None:
        pass


class PresetFleet(FakeFleet):
    """A fleet that returns preset results and errors without calling the work."""

    def __init__(self, results: Mapping[str, Any]) -> None:
        self.results = results

    def try_all(
        self,
        work: Callable[..., Any],
        names: Sequence[str] | None = None,
        *_: Any,
        **__: Any,
    ) -> Any:
        return HostResults(
            {
                name: self.results[name]
                for name in (self.results if names is None else names)
            }
        )


class EtcdctlFleet(FakeFleet):
    """A fleet on which etcdctl returns ``answer``.

    If ``away`` is given, every host fails with that error instead.
    """

    def __init__(self, answer: Answer, away: OpsError | None = None) -> None:
        self._answer, self._away = answer, away

    def __getitem__(self, name: str) -> Any:
        return SimpleNamespace(is_connected=False)

    def try_all(
        self,
        work: Callable[..., Any],
        names: Sequence[str] | None = None,
        *_: Any,
        stop_when: Any = None,
    ) -> Any:
        answer = self._away or (
            CommandResult(0, "", "", 0.0) if stop_when else self._answer
        )
        return HostResults(dict.fromkeys(NAMES if names is None else names, answer))


def run_of(fleet: EtcdctlFleet) -> Run:
    run = Run(Path("config.yaml"))
    run.config = config()
    run._fleet = fleet  # type: ignore[assignment]
    return run


def ended(stderr: str, code: int = 1) -> CommandResult:
    return CommandResult(code, "", stderr, 0.0)
