"""The steps in DESIGN.md's "The path of ..." sections are the calls in the code."""

import inspect
import re

import pytest

from etcdops.paths import ROOT
from etcdops.tasks.backup.backup import backup
from etcdops.tasks.deploy.deploy import deploy
from etcdops.tasks.restore.restore import restore


@pytest.mark.parametrize("task", [deploy, backup, restore])
def test_task_calls_the_steps_of_its_path_in_order(task) -> None:
    design = (ROOT / "DESIGN.md").read_text()
    section = design.split(f"## The path of `{task.__name__}`")[1].split("\n## ")[0]
    steps = re.findall(r"(?m)^\d+\. (\S+)", section)
    assert steps
    # A step that is planned in advance counts where it is used.
    remaining = iter(re.findall(r"\w+", inspect.getsource(task).split('"""')[2]))
    missing = [step for step in steps if step.strip("*`") not in remaining]
    assert missing == [], "name the steps in DESIGN.md after the calls, in order"
