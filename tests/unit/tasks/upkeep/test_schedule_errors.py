"""What upkeep.schedule reports when its test run fails."""

from __future__ import annotations

import pytest

from etcdops.tasks.upkeep import schedule


@pytest.mark.parametrize(
    ("error", "effect"),
    [
        ("notify.url: the variable PING has no value", "cannot notify you"),
        ("etcd01: sudo needs a password; allow it without one", "will fail"),
    ],
)
def test_failed_test_run_names_its_effect(error: str, effect: str) -> None:
    stderr = f"==> Look at etcd01\nerror: {error}; ./inv help docs/upkeep.md\n"
    message = schedule._explain_failed_test(stderr)
    assert message == f"the timer is installed, but its runs {effect}: {error}"
