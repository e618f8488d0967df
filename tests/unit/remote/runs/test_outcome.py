"""What each way of ending a task means for the project directory sync."""

import pytest

from etcdops.errors import NeedsAttention, OpsError, Refused, UsageError
from etcdops.remote.runs.interrupts import Interrupted
from etcdops.remote.runs.outcome import Outcome
from tests.support.builders.runs import build_run

REFUSED = Refused("no", kind="summary")


@pytest.mark.parametrize(
    ("error", "events", "true_fields"),
    [
        (None, "", "has_succeeded is_in_effect"),
        (NeedsAttention("look"), "touch rollback", "has_acted is_in_effect"),
        (OpsError("failed"), "touch", "has_acted is_in_effect"),
        (OpsError("failed"), "touch rollback", "has_acted"),
        (REFUSED, "touch", "is_canceled"),
        (REFUSED, "touch restart", "is_canceled has_acted is_in_effect"),
        (UsageError("typo"), "", "is_canceled is_in_effect"),
        (Interrupted(), "touch", "is_canceled has_acted is_in_effect"),
        (KeyboardInterrupt(), "touch", "is_canceled has_acted"),
    ],
)
def test_outcome_follows_from_the_error_and_the_progress(
    error, events, true_fields
) -> None:
    run = build_run(restarted={"etcd01"} if "restart" in events else set())
    run.interrupts.has_touched_hosts = "touch" in events
    run.interrupts.has_rolled_back = "rollback" in events
    run.sync.written.add("members")
    run.sync.applied.add("cluster")
    flags = dict.fromkeys(true_fields.split(), True)
    expected = Outcome(**flags, written={"members"}, applied={"cluster"})
    assert Outcome.of(run, error) == expected
