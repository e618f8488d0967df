"""The steps of the guide on real hosts, run by the unmodified Invoke in the clone."""

import re
from functools import partial
from itertools import pairwise

from tests.support.cluster import kept
from tests.support.cluster.members import is_whole, listed
from tests.support.guide_table import links, table_rows
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.standard_invoke import invoke

SET_UP = "gen-ca gen-server-cert install distribute configure start health"


def assert_ran_the_scripts_in_the_readme(tasks, *runs):
    """Compare the README's table with the scripts that --echo has printed."""
    echoed = set(re.findall(r"[\w-]+", "".join(run.stderr for run in runs)))
    for _, names, code, _ in table_rows():
        if any(f"`{task}`" in names for task in tasks.split()):
            scripts = {name[:-3] for name, _ in links(code) if name.endswith(".sh")}
            assert scripts <= echoed, names


def test_every_step_of_the_guide_works(ready_made: Project, hosts: Hosts) -> None:
    inv = partial(invoke, env=ready_made.environment)
    set_up(inv, ready_made)
    back_up_and_restore(inv, ready_made)
    change_members(inv, ready_made, hosts)


def set_up(inv, project):
    steps = {name: inv("--echo", name).ok() for name in SET_UP.split()}
    assert_ran_the_scripts_in_the_readme(SET_UP, *steps.values())
    for name, following in pairwise(steps):
        assert steps[name].stderr.endswith(f"next: inv {following}\n")
    assert "in /etc/etcd/ssl: ca.pem, " in steps["distribute"].stderr
    assert re.search(r"in /etc/etcd: .*etcd\.conf", steps["configure"].stderr)
    checks = inv("verify").ok().stdout  # the testinfra checks
    assert " passed" in checks and "skipped" not in checks
    assert project.inv("deploy", "--dry-run", "--json").ok().json()["plan"] == []


def back_up_and_restore(inv, project):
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
        assert kept.keys(project, name) == {"/school/class/name": "helios"}
    assert_ran_the_scripts_in_the_readme("backup restore", backup, restore)


def change_members(inv, project, hosts):
    members = inv("members", "--json").ok().json()
    assert sorted(member["name"] for member in members) == list(NAMES)

    for name in ("etcd02", "etcd03"):  # one may already be the leader
        inv("move-leader", name).ok()
        status = kept.status(project, name)
        assert status["leader"] == status["header"]["member_id"]

    address = project.config["members"][-1]["address"]
    inv("remove-member", "etcd03", "--yes").ok()
    assert listed(project, "etcd01") == {"etcd01", "etcd02"}
    inv("add-member", "etcd03", f"--address={address}").ok()
    is_whole(project, hosts, *NAMES)
    inv("status").ok()
