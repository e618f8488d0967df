"""How the start of the recovery window is printed."""

from datetime import UTC, datetime

import pytest

from etcdops.recovery.plan.recovery_window import describe_earliest_time
from etcdops.remote.runs.time_args import parse_time


@pytest.mark.parametrize(("microsecond", "second"), [(0, 7), (1, 8)])
def test_earliest_time_is_never_rounded_down(microsecond, second):
    start = datetime(2026, 12, 20, 14, 31, 7, microsecond, UTC)
    text = describe_earliest_time(start).removeprefix("restore --at goes back to ")
    expected = start.replace(second=second, microsecond=0)
    assert parse_time(text, start, "--at") == expected
