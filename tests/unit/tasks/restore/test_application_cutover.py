"""What a restore does for applications once the data is restored."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError
from etcdops.remote.runs.run import Run
from etcdops.tasks.clients.application import Application
from etcdops.tasks.restore import application_cutover as module
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from tests.support.builders.cluster_state import config


def test_patroni_is_resumed_although_its_password_cannot_be_set(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Run(tmp_path / "config.yaml")
    run.config = config()
    handover = ApplicationCutover(
        run, Mock(), Mock(), {}, Mock(to_recreate=[]), as_it_is=False
    )
    patroni = Application(name="patroni", prefix="/service/", program="patroni")
    vars(handover).update(
        _with_newer_password=[patroni],
        _without_user=[],
        _passwords={},
        _kubernetes=None,
        postgres=[Mock()],
    )
    resume = Mock(return_value=[])
    monkeypatch.setattr(module.patroni, "resume", resume)
    monkeypatch.setattr(module.hooks, "report_recovery", lambda run, results: [])
    change = Mock(side_effect=OpsError("etcd is not responding"))
    monkeypatch.setattr(module.users_and_roles, "change", change)
    handover.finish()
    resume.assert_called_once()
    (left,) = run.left_to_do
    assert left.hint == "`inv client.renew patroni --password`"
