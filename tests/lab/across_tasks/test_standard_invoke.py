"""Tasks beyond the guide's steps, run on real hosts by the unmodified Invoke."""

import re
from functools import partial

import pytest

from tests.support.hosts import NAMES, Hosts, Project
from tests.support.standard_invoke import documented_tasks_file, invoke


@pytest.mark.slow
def test_dry_flag_rolling_tasks_and_custom_task_work(
    ready_made: Project, hosts: Hosts
) -> None:
    inv = partial(invoke, env=ready_made.environment)
    before = hosts.listing(), ready_made.files()
    assert inv("--dry", "deploy").ok().lines
    assert (hosts.listing(), ready_made.files()) == before

    for name in ("deploy", "distribute", "start"):  # no step of the guide remains
        assert "next:" not in inv(name).ok().stderr
    for task in ("defrag --force", "rotate-certs --yes"):
        headings = inv(*task.split()).ok().stderr
        assert re.findall(r"==> \((\d) of 3\) ", headings) == ["1", "2", "3"]

    example = documented_tasks_file("Add your own task")
    (ready_made.directory / "tasks.py").write_text(example)
    usage = inv("disk-usage", cwd=ready_made.directory).ok()
    assert re.findall(r"(?m)^(\w+) \d+%$", usage.stdout) == list(NAMES)
