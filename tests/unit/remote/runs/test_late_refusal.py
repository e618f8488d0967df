"""A refusal may claim that nothing was changed only until a member has restarted."""

from pathlib import Path

import pytest

from etcdops.errors import OpsError, Refused, refusal_kinds
from etcdops.output.text import error_lines
from etcdops.remote.cluster import health_gate, rolling_restart
from etcdops.remote.hosts import preflight
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import config
from tests.support.fakes.fleet import PresetFleet


@pytest.mark.parametrize(
    ("restarts", "code", "summary"),
    [
        (False, 3, "refused: nothing was changed"),
        (True, 1, "error: the run stopped after it had restarted etcd01"),
    ],
)
@pytest.mark.usefixtures("no_dependents")
def test_refusal_after_a_restart_is_an_error(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    restarts: bool,
    code: int,
    summary: str,
) -> None:
    monkeypatch.setattr(health_gate, "wait_healthy", lambda run, **_: None)
    run = Run(tmp_path / "config.yaml")
    run.config = config()
    derived = run.with_config(run.config)
    derived._fleet = PresetFleet({"etcd01": True})
    with pytest.raises(OpsError) as caught, run.locked_operation("upgrade"):
        if restarts:
            rolling_restart.restart_and_wait(derived, "etcd01")
        preflight.refuse([Refused("it has v2 keys", kind="v2-data")])
    assert caught.value.exit_code == code
    assert error_lines(caught.value)[-1] == summary
    assert refusal_kinds(caught.value) == {"v2-data": []}
