"""Tests for detecting changes on the hosts since the operator was asked to confirm."""

from dataclasses import replace

import pytest

from etcdops.errors import HostError, OpsError, Unreachable
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts, UnitFact, changes_since
from tests.support.builders.cluster_state import (
    cut_short,
    fresh,
    member,
    serving,
    status,
    view,
)

AWAY = Unreachable("no answer within 10 s", host="etcd02")

DENIED = HostError("denied", host="etcd02")

CASES: dict[str, tuple[HostFacts | OpsError, HostFacts | OpsError, list[str]]] = {
    "nothing": (serving("etcd02"), serving("etcd02"), []),
    "it is still away": (AWAY, AWAY, []),
    "it came back": (AWAY, cut_short("etcd02"), ["etcd02 is reachable again"]),
    "it answers, and refuses the login": (AWAY, DENIED, ["etcd02: denied"]),
    "it has refused the login before": (DENIED, DENIED, []),
    "it accepts the login again": (
        DENIED,
        serving("etcd02"),
        ["etcd02 is reachable again"],
    ),
    "it went away": (serving("etcd02"), AWAY, ["etcd02: no answer within 10 s"]),
    "etcd was started": (
        cut_short("etcd02"),
        serving("etcd02"),
        ["etcd02 is now serving"],
    ),
    "its disk is there again": (
        fresh("etcd02"),
        cut_short("etcd02"),
        ["etcd02 has different data"],
    ),
    "its disk is gone": (
        cut_short("etcd02"),
        fresh("etcd02"),
        ["etcd02 has different data"],
    ),
    "another member": (
        serving("etcd02"),
        serving("etcd02", view=view("etcd02", members=(member("etcd02"),))),
        ["etcd02 has a different member list"],
    ),
    "clients have written, and another leads": (
        serving("etcd02"),
        serving(
            "etcd02",
            view=view("etcd02", status=status("etcd02", leader="etcd03", revision=99)),
        ),
        [],
    ),
    "systemd starts it again and again": (
        cut_short("etcd02"),
        replace(cut_short("etcd02"), unit=UnitFact("activating", pid=99)),
        [],
    ),
}


@pytest.mark.parametrize(("before", "now", "changes"), CASES.values(), ids=CASES)
def test_changes_since_reports_only_relevant_changes(
    before: HostFacts | OpsError, now: HostFacts | OpsError, changes: list[str]
) -> None:
    assert (
        list(
            changes_since(HostResults({"etcd02": before}), HostResults({"etcd02": now}))
        )
        == changes
    )
