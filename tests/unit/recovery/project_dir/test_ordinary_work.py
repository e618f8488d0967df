"""Harmless workflows succeed without a terminal, and reach the other directories.

Those that need etcd are in tests/lab/across_tasks/test_ordinary_work.py.
"""

import shutil
from collections.abc import Callable
from functools import partial

import pytest

from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.update import RECIPIENTS
from tests.support.fakes.control_machines import Machines, change, commit, git

LEVEL = "cluster.settings.log-level"
LAST = "backup.keep.last"


def edit(machines: Machines, key: str = LEVEL, values=("debug", None)) -> None:
    """Deploy each value by hand, while the archiver runs."""
    for value in values:
        machines.set("first", key, value)
        assert not machines.sync("first", Sync.REPORTS_STALE).sync.stale
        edited = machines.run("first").config
        assert machines.deploy("first").config == edited


def undo_with_config(machines: Machines) -> None:
    for value in ("debug", None):
        machines.configure("first", LEVEL, value)
        machines.deploy("first")


def undo_a_colleagues_change(machines: Machines) -> None:
    machines.configure("second", LEVEL, "debug")
    machines.deploy("first")
    edit(machines, values=[None])


def undo_an_uncommitted_edit(machines: Machines) -> None:
    commit(machines.root / "first")
    edit(machines, values=["debug"])
    git(machines.root / "first", "commit", "-q", "--allow-empty", "-m", "unrelated")
    edit(machines, values=[None])


def render_a_template(machines: Machines) -> None:
    for _ in range(2):
        machines.write("first/config.yaml", machines.text)
        machines.deploy("first")
        change(machines, "first", "backup.schedule.keep", 14)


def remove_a_colleague(machines: Machines) -> None:
    own = machines.run("first").config.backup.age.recipients
    edit(machines, RECIPIENTS, [[*own, machines.new_key()], own])


def undo_during_an_outage(machines: Machines) -> None:
    with machines.store_down():
        edit(machines)
        remove_a_colleague(machines)


def add_a_host_again(machines: Machines) -> None:
    two = [{"name": f"etcd0{n}", "address": f"192.0.2.{n}"} for n in (1, 2)]
    edit(machines, "members", [two, two[:1], two])


def move_the_directory(machines: Machines) -> None:
    (machines.root / "first").rename(machines.root / "moved")
    machines.configure("moved", LEVEL, "debug")
    (machines.root / "moved").rename(machines.root / "first")
    edit(machines, values=[None])


def replace_the_laptop(machines: Machines) -> None:
    edit(machines, values=["debug"])
    shutil.rmtree(machines.root / "first")
    machines.fetch("first")
    edit(machines, values=[None])


def restore_the_directory(machines: Machines) -> None:
    edit(machines, values=["debug"])
    shutil.rmtree(machines.root / "first")
    machines.copy("first", of="second")
    assert machines.deploy("first").config.cluster.settings == {"log-level": "debug"}


def revert_in_a_pipeline(machines: Machines) -> None:
    for number, value in enumerate((None, "debug", None)):
        machines.set("first", LEVEL, value)
        commit(machines.root / "first")
        git(machines.root, "clone", "-q", "first", f"job-{number}")
        machines.fetch(f"job-{number}", yes=True)
        deployed = machines.deploy(f"job-{number}").config
        assert deployed.cluster.settings.get("log-level") == value


WORKFLOWS: dict[str, Callable[[Machines], None]] = {
    "undo an edit": edit,
    "switch back and forth": partial(edit, key=LAST, values=(3, 4, 3, None)),
    "previous release": partial(
        edit, key="cluster.version", values=("3.6.17", "3.6.16")
    ),
    "undo with config": undo_with_config,
    "undo a colleague's change": undo_a_colleagues_change,
    "undo an uncommitted edit": undo_an_uncommitted_edit,
    "undo during an outage": undo_during_an_outage,
    "template": render_a_template,
    "remove a colleague": remove_a_colleague,
    "add a host again": add_a_host_again,
    "moved directory": move_the_directory,
    "lost laptop": replace_the_laptop,
    "restored directory": restore_the_directory,
    "pipeline": revert_in_a_pipeline,
}


@pytest.mark.parametrize("name", WORKFLOWS)
def test_workflow_succeeds_and_is_shared(machines: Machines, name: str) -> None:
    WORKFLOWS[name](machines)
    ours = machines.sync("first").config
    assert machines.stored("first").warning is None
    theirs = machines.deploy("second").config
    assert (theirs.cluster, theirs.members) == (ours.cluster, ours.members)
    assert theirs.backup.keep == ours.backup.keep
    assert theirs.backup.schedule == ours.backup.schedule
    assert theirs.backup.age.recipients == ours.backup.age.recipients
