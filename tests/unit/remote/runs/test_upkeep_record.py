"""Tests that advice from the last upkeep is repeated until it has been followed."""

from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import pytest

from etcdops.errors import OpsError, Reason
from etcdops.output.markup import plain
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord

CONFIG = """
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 192.0.2.11}]
"""


def test_advice_is_cleared_only_when_the_advised_task_succeeds(tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(CONFIG)
    now = datetime.now(UTC)
    # Version 0.2.0 did not mark commands.
    failed = {"log": "lost writes; inv restore latest", "backup": "inv restore-undo"}
    failed["drill"] = "etcd01 holds other data; `inv check-data`"
    failed["space"] = "not healthy; for the repair steps: `inv status`"
    UpkeepRecord(began=now, ended=now, exit_code=5, failed=failed).write(
        Run(path).config
    )

    def left_after(task: str, *, fails: bool = False) -> list[str]:
        run = Run(path)
        config = run.config
        with suppress(OpsError), run.locked_operation(task):
            if fails:
                raise OpsError("no")
        last = UpkeepRecord.read(config)
        assert last
        return [*last.failed]

    assert left_after("compact") == [*failed]
    del failed["space"]
    assert left_after("deploy") == [*failed]
    assert left_after("restore", fails=True) == [*failed]
    assert left_after("restore") == ["backup"]


@pytest.mark.parametrize("tick", ["`", ""], ids=["marked", "written by 0.2.0"])
def test_failed_job_is_reported_once(tick: str) -> None:
    now = datetime.now(UTC)
    left = f"error: it is full; {tick}inv space{tick}; then {tick}inv upkeep{tick}"
    last = UpkeepRecord(began=now, ended=now, exit_code=5, failed={"backup": left})
    (reason,) = last.reasons(now)
    assert plain(reason.text) == (
        "the upkeep job backup needs attention: it is full; inv space; then inv upkeep"
    )
    assert not list(last.reasons(now, [Reason("it is full; `inv space`")]))


@pytest.mark.parametrize(
    "text", ["./inv -f a b.yaml snapshot.prune.", "`etcdops snapshot.prune --yes`"]
)
def test_advice_in_an_older_record_is_found_in_its_text(text: str) -> None:
    now = datetime.now(UTC)
    last = UpkeepRecord(began=now, ended=now, exit_code=5, failed={"prune": text})
    assert last.without_advice(["snapshot"]).failed
    assert not last.without_advice(["snapshot.prune"]).failed
