"""The steps of the guide on real hosts, run by the unmodified Invoke in the clone."""

from __future__ import annotations

import re
from functools import partial
from itertools import pairwise

from tests.support.cluster import kept
from tests.support.cluster.members import is_whole, listed
from tests.support.guide_table import links, table_rows
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.standard_invoke import documented_tasks_file, invoke

SET_UP = "gen-ca gen-server-cert install distribute configure start health"


def assert_ran_the_scripts_in_the_readme(tasks, *runs):
    """Compare the README's table with the scripts that --echo has printed."""
    echoed = set(re.findall(r"[\w-]+", "".join(run.stderr for run in runs)))
    for _, names, code, _ in table_rows():
        if any(f"`{task}`" in names for task in tasks.split()):
            scripts = {name[:-3] for name, _ in links(code) if name.endswith(".sh")}
            assert scripts <= echoed, names


def test_steps_build_a_cluster_whose_members_can_change(
    ready_made: Project, hosts: Hosts
) -> None:
    inv = partial(invoke, env=ready_made.environment)
    steps = {name: inv("--echo", name).ok() for name in SET_UP.split()}
    assert_ran_the_scripts_in_the_readme(SET_UP, *steps.values())
    for name, following in pairwise(steps):
        assert steps[name].stderr.endswith(f"next: inv {following}\n")
    assert "in /etc/etcd/ssl: ca.pem, " in steps["distribute"].stderr
    assert re.search(r"in /etc/etcd: .*etcd\.conf", steps["configure"].stderr)
    for name in ("distribute", "start"):  # the cluster is now set up
        assert "next:" not in inv(name).ok().stderr
    ready_made.healthy()
    assert ready_made.inv("deploy", "--dry-run", "--json").ok().json()["plan"] == []
    members = inv("members", "--json").ok().json()
    assert sorted(member["name"] for member in members) == list(NAMES)

    for name in ("etcd02", "etcd03"):  # one may already be the leader
        inv("move-leader", name).ok()
        status = kept.status(ready_made, name)
        assert status["leader"] == status["header"]["member_id"]

    address = ready_made.config["members"][-1]["address"]
    inv("remove-member", "etcd03", "--yes").ok()
    assert listed(ready_made, "etcd01") == {"etcd01", "etcd02"}
    inv("add-member", "etcd03", f"--address={address}").ok()
    is_whole(ready_made, hosts, *NAMES)
    inv("status").ok()


def test_restore_brings_back_the_keys_of_a_backup(
    ready_made: Project, hosts: Hosts
) -> None:
    inv = partial(invoke, env=ready_made.environment)
    before = hosts.listing(), ready_made.files()
    assert inv("--dry", "deploy").ok().lines
    assert (hosts.listing(), ready_made.files()) == before

    assert "next:" not in inv("deploy").ok().stderr
    for task in ("defrag --force", "rotate-certs --yes"):
        headings = inv(*task.split()).ok().stderr
        assert re.findall(r"==> \((\d) of 3\) ", headings) == ["1", "2", "3"]
    put = inv("--echo", "put", "/school/class/name", "helios").ok()
    assert "[etcd0" in put.stderr
    assert "helios" not in put.stderr
    assert inv("get", "/school/class/name").ok().lines == ["helios"]
    backup = inv("--echo", "backup", "--json").ok()

    inv("del", "/school/class/name", "put", "/later", "lost").ok()
    assert inv("keys", "/").ok().lines == ["/later"]

    snapshot = f"--snapshot={backup.json()['name']}"
    restore = inv("--echo", "restore", snapshot, "--yes", "health").ok()
    for name in NAMES:
        assert kept.keys(ready_made, name) == {"/school/class/name": "helios"}
    assert_ran_the_scripts_in_the_readme("backup restore", backup, restore)

    example = documented_tasks_file("Add your own task")
    (ready_made.directory / "tasks.py").write_text(example)
    usage = inv("disk-usage", cwd=ready_made.directory).ok()
    assert re.findall(r"(?m)^(\w+) \d+%$", usage.stdout) == list(NAMES)
