"""Which hosts a fleet still retries after it has given up on the dead ones."""

from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, Unreachable
from etcdops.remote.ssh import Fleet, host
from tests.support.builders.cluster_state import config

DEAD = Unreachable("no response")
LOST = Mock(is_alive=False)  # a connection that works at first


@pytest.mark.parametrize(
    ("gives_up", "results", "attempts"),
    [
        (True, [DEAD] * 3, 1),
        (False, [DEAD] * 3, 3),
        (True, [HostError("sshd is busy")] * 3, 3),
        (True, [LOST, DEAD, DEAD], 3),
    ],
)
def test_only_a_host_that_never_responded_is_given_up(
    monkeypatch: pytest.MonkeyPatch, gives_up: bool, results: list, attempts: int
) -> None:
    connect = Mock(side_effect=results)
    monkeypatch.setattr(Fleet, "connect", connect)
    monkeypatch.setattr(HostError, "retry_after", 0)
    monkeypatch.setattr(host, "become_root", lambda link, *_: Mock(link=link))
    fleet = Fleet(config().members, config().ssh, Path, ask=None)
    for _ in results:
        with suppress(HostError):
            fleet["etcd01"].open()
        if gives_up:
            fleet.give_up_on_dead_hosts()
    assert connect.call_count == attempts
