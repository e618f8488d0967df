"""After each fault in the matrix, status recommends commands that are not refused."""

import re

import pytest

from tests.chaos.after_faults import STATES, AfterFault
from tests.support.cluster.advice import MOST, advice, answered
from tests.support.phrases import phrase
from tests.support.projects import NewProject


@pytest.mark.parametrize("state", STATES.values(), ids=STATES)
def test_command_recommended_by_status_is_not_refused(
    project: NewProject, state: AfterFault
) -> None:
    new = project()
    for happen in state.happen:
        happen(new)
    typed: list[str] = []
    for _ in range(MOST):
        status = new.inv("status")
        print(status.stderr)
        assert phrase("#if-a-command-does-not-help") not in status.stderr
        command = advice(status.stderr)
        line = re.sub("[0-9a-f]{12,}", "ID", " ".join(command))
        if not command or line in typed:
            break
        typed.append(line)
        done = answered(new, command)
        assert done.code not in (2, 3), (line, done)
    assert (typed, status.code) == (state.typed, state.code)
