"""Which hosts get a new record of the directory's version."""

from types import SimpleNamespace

import pytest

from etcdops.recovery.project_dir import received
from etcdops.recovery.project_dir.versions import EntryChange
from tests.support.builders.runs import build_run

VERSION = {"members": frozenset({EntryChange(1, "a")})}
TEXT = received.RECORD.dump_json(VERSION).decode()


@pytest.mark.parametrize(
    ("before", "version", "actions"),
    [
        ("", VERSION, ["write"]),
        (TEXT, {}, ["remove"]),
        (TEXT, VERSION, []),
        ("", {}, []),
    ],
)
def test_record_costs_at_most_one_round_trip(before, version, actions) -> None:
    round_trips = []

    def run_script(script: str, action: str, stdin: bytes) -> SimpleNamespace:
        assert script == received.WRITE
        round_trips[-1] = action
        return SimpleNamespace(stdout="done")

    def try_all(work) -> SimpleNamespace:
        round_trips.append("idle")
        work(SimpleNamespace(key="etcd02", run=run_script))
        return SimpleNamespace(errors={})

    run = build_run(
        fleet=SimpleNamespace(try_all=try_all),
        operation=SimpleNamespace(lock=SimpleNamespace(received={"etcd02": before})),
    )
    for _ in range(2):
        received.record(run, version)
    assert round_trips == actions
