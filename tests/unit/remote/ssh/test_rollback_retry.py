"""A dropped connection fails an ordinary command, but not a rollback."""

from unittest.mock import Mock

import pytest

from etcdops.errors import ConnectionLost
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.restore.swap_data import roll_back_data
from tests.support.builders.cluster_state import config
from tests.support.fakes.hosts import FakeHosts, FakeLink


def test_only_a_rollback_is_retried(
    fake_hosts: FakeHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    responses = [ConnectionLost("lost"), CommandResult(0, "", "", 0.0)] * 2
    monkeypatch.setattr(FakeLink, "execute", Mock(side_effect=responses))
    run = fake_hosts.run(config(members=("etcd01",)))
    with run.interrupts.rolling_back("the old data was being put back"):
        assert roll_back_data(run, "1").errors == {}
    with pytest.raises(ConnectionLost):
        run.fleet["etcd01"].run("true")
