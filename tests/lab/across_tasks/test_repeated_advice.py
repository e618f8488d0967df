"""When all hosts fail alike, a terminal shows each command once, at the end."""

import re

import pytest

from tests.support.hosts import Hosts, Project
from tests.support.projects import NewProject
from tests.support.terminal import visible_lines

SCREEN_LINES = 24
COMMAND = re.compile(r" +(?:\d\. )?\S*\binv (?!help )(.+)")


def shown(project: Project, task: str, code: int) -> list[str]:
    done = project.terminal(task, answers={})
    lines = "\n".join(visible_lines(done.stdout)).strip().splitlines()
    print(*lines, sep="\n")
    assert done.code == code
    return lines


def commands(lines: list[str]) -> list[str]:
    return [match[1] for line in lines if (match := COMMAND.fullmatch(line))]


@pytest.mark.slow
def test_advice_for_all_hosts_is_printed_once_and_last(
    project: NewProject, hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours = project()
    ours.env = {"COLUMNS": "80", "TERM": "xterm"}
    monkeypatch.chdir(ours.directory)

    lines = shown(ours, "start", 3)
    assert len(lines) == 5
    assert lines[0].endswith("cluster test")
    assert commands(lines) == ["deploy"]

    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    hosts.each("systemctl stop etcd")
    for task in ("health", "status"):
        lines = shown(ours, task, 5)
        assert commands(lines) == commands(lines[-1:]) == ["start"]

    lines = shown(ours, "doctor", 5)
    advised = commands(lines)
    assert len(advised) == len(set(advised))
    assert advised[-1] == "start"
    assert len(lines) <= SCREEN_LINES
