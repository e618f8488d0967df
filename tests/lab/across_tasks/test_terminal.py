"""Terminal output: copying from a narrow window, colors, completion and prompts."""

import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.terminal import visible_lines

WIDTH = 60


def shown(cluster: Project, *words: str) -> list[str]:
    cluster.env = {"COLUMNS": str(WIDTH), "TERM": "xterm"}
    try:
        lines = visible_lines(cluster.terminal(*words, answers={}).stdout)
    finally:
        cluster.env = {}
    long = [line for line in lines if len(line) > WIDTH and " " in line]
    assert all(line.startswith("etcdops init --from=") for line in long), long
    return lines


@pytest.mark.slow
def test_names_and_commands_can_be_copied_from_a_narrow_terminal(
    cluster: Project, hosts: Hosts
) -> None:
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
    cluster.inv(*shlex.split(command)[2:]).ok()
    cluster.inv("health").ok()


@pytest.mark.slow
def test_colors_escaping_and_completion_work_on_a_real_cluster(
    cluster: Project, tmp_path: Path
) -> None:
    for variables, has_colours in (({}, True), ({"NO_COLOR": "1"}, False)):
        cluster.env = {"TERM": "xterm", "COLUMNS": "80", **variables}
        shown = cluster.terminal("doctor", "--all", answers={}).stdout
        assert bool(re.search(r"\x1b\[[\d;]*3\dm", shown)) is has_colours
    print(*visible_lines(shown), sep="\n")
    cluster.env = {}
    assert "\x1b" not in cluster.inv("doctor").stdout

    with ThreadPoolExecutor(1) as pool:
        answers = {"/text/2": "\x03"}
        watch = pool.submit(cluster.terminal, "watch", "/text/", answers=answers)
        cluster.hosts.eventually(
            lambda: cluster.inv("put", "/text/2", "a\x1b[2Jb").ok() and watch.done()
        )
    watched = watch.result().stdout
    print(watched)
    assert "[2Jb" in watched and "\x1b[2J" not in watched

    cluster.inv("backup").ok()
    for task, offered in (("restart", "etcd02"), ("restore", "test-2")):
        assert offered in cluster.inv("--complete", "--", "inv", task, "").stdout

    new = Project(cluster.hosts, tmp_path)
    address = new.config.pop("members")[0]["address"]
    lines = [f"{name}: {new.config[name]}\n" for name in ("ssh", "release")]
    (tmp_path / "config.yaml").write_text("".join(lines))
    print(new.inv("adopt", address).ok().stdout)
    subprocess.run(["./inv", "health"], cwd=tmp_path, check=True, timeout=60)


@pytest.mark.slow
def test_space_asks_for_confirmation_while_clients_can_write(
    project: NewProject,
) -> None:
    ours = project(cluster={"settings": {"quota-backend-bytes": 10 << 20}})
    ours.inv("deploy").ok()
    for _ in range(25):
        ours.inv("put", "/large", "-", stdin=b"x" * (400 << 10)).ok()
        if phrase("nothing to do") not in ours.inv("space", "--dry-run").stdout:
            break
    declined = ours.terminal("space", answers={phrase("[yes/no]"): "no"})
    print(declined.stdout)
    assert declined.code == 3
    ours.etcdctl("etcd01", "get /large --keys-only --rev=2")
