"""What an operator copies from a narrow terminal works."""

from __future__ import annotations

import shlex

import pytest

from tests.hosts import Hosts, Project
from tests.terminal import visible_lines

WIDTH = 60


def shown(cluster: Project, *words: str) -> list[str]:
    cluster.env = {"COLUMNS": str(WIDTH), "TERM": "xterm"}
    try:
        lines = visible_lines(cluster.terminal(*words, answers={}).stdout)
    finally:
        cluster.env = {}
    assert [line for line in lines if len(line) > WIDTH and " " in line] == []
    return lines


@pytest.mark.slow
def test_a_name_and_a_command_can_be_copied(cluster: Project, hosts: Hosts) -> None:
    cluster.inv("backup").ok()
    words = " ".join(shown(cluster, "snapshot.list")).split()
    name = next(word for word in words if word.startswith("test-"))
    cluster.inv("snapshot.verify", name).ok()

    hosts.sh("etcd03", "systemctl stop etcd")
    lines = shown(cluster, "status")
    assert next(line for line in lines if line.startswith(" etcd0")).startswith(
        " etcd03"
    )
    command = next(line for line in lines if line.endswith("inv start"))
    cluster.inv(*shlex.split(command)[1:]).ok()
    cluster.inv("health").ok()
