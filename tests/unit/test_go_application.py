"""Every task that can change something runs under the Go application, or is exempt."""

from etcdops.task_spec import BUILT_IN
from tests.support.scenarios.under_go_application import EXEMPT, SCENARIOS


def changing_tasks() -> set[str]:
    """Return the tasks that are not declared read-only, or that have exceptions."""
    return {
        "lab.*" if name.startswith("lab.") else name
        for name, spec in BUILT_IN.items()
        if spec.unless or not spec.read_only
    }


def test_every_changing_task_is_included_or_exempt() -> None:
    included = {step.task for steps in SCENARIOS for step in steps}
    assert changing_tasks() - included == EXEMPT.keys(), (
        "add the task to a scenario in tests/support/scenarios/under_go_application.py,"
        " or to EXEMPT if it cannot affect a running cluster"
    )
    assert all(EXEMPT.values())
