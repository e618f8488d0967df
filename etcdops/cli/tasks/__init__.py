"""The operator's tasks: their flags, their help text and a call to the implementation.

The docstring of a task is its ``--help`` text, and the first line appears in
``--list``. Each task imports its implementation when it runs, which keeps startup fast.

``ns`` is the Invoke collection of all tasks, which other projects can import (see
docs/invoke.md).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from invoke.collection import Collection
from invoke.tasks import Task

from etcdops.cli import invoke_hooks
from etcdops.cli.tasks import (
    access,
    backup,
    certificates,
    client,
    cluster,
    config,
    health,
    keys,
    lab,
    members,
    monitoring,
    restore,
    snapshot,
    space,
    upgrade,
    upkeep,
)

# The headings and tasks that `inv --list` shows, in order.
GROUPS = {
    "Start here": "lab.demo init config check deploy adopt",
    "Deploy step by step": (
        "gen-ca gen-server-cert install distribute configure start health backup"
        " restore members remove-member add-member keys put del status move-leader"
    ),
    "Every day": (
        "status doctor logs ssh who upgrade downgrade restart reboot upkeep"
        " upkeep.schedule upkeep.unschedule history"
    ),
    "Backups": (
        "backup restore restore-keys snapshot.list snapshot.changes snapshot.schedule"
        " snapshot.unschedule snapshot.verify snapshot.prune snapshot.sizes"
    ),
    "Keys": "keys get put del watch etcdctl",
    "Members": (
        "members add-member remove-member replace-member move-member move-leader"
        " destroy"
    ),
    "Access": (
        "client.add client.list client.renew client.revoke auth-enable auth-disable"
        " enable-tls disable-tls certs rotate-certs rotate-ca trust-ca"
    ),
    "If something is wrong": (
        "start stop space compact defrag alarms check-data verify recover"
        " snapshot.rebuild restore-undo snapshot.drop"
    ),
    "For monitoring and scripts": "health monitoring export-metrics",
    "Practice hosts on this machine": (
        "lab.up lab.status lab.off lab.on lab.cut lab.heal lab.down lab.box"
    ),
}
GUIDE_STEPS = {"deploy", *GROUPS["Deploy step by step"].split()}


class UpkeepGroup(Collection):
    """The ``upkeep.*`` collection, which shares its name with the ``upkeep`` task."""

    def task_with_config(self, name: str | None) -> tuple[Any, dict[str, Any]]:
        """Resolve the name ``upkeep``, which Invoke passes to the group as ''."""
        if name:
            return super().task_with_config(name)
        return upkeep.upkeep, self.configuration()


def tasks_in(names: Mapping[str, object]) -> list[Task[Any]]:
    """Return the tasks in a module's namespace, whether defined there or imported."""
    return [value for value in names.values() if isinstance(value, Task)]


def build_collection(
    names: Mapping[str, object], *, add_guide_steps: bool = True
) -> Collection:
    """Return a collection of the built-in tasks plus any tasks in ``names``.

    Without ``add_guide_steps``, it has only the guide's steps that are in ``names``.
    """
    built_in = [task for module in MODULES for task in tasks_in(vars(module))]
    if not add_guide_steps:
        built_in = [task for task in built_in if task.name not in GUIDE_STEPS]
    collection = Collection(*built_in, upkeep.upkeep, *tasks_in(names))
    # Bypass add_collection(), which rejects a name that a task already has.
    collection.collections.update({group.name: group for group in SUBCOLLECTIONS})
    return collection


MODULES = (
    cluster,
    config,
    health,
    members,
    access,
    certificates,
    keys,
    backup,
    restore,
    space,
    monitoring,
    upgrade,
)
SUBCOLLECTIONS = (
    Collection.from_module(snapshot),
    Collection.from_module(client),
    Collection.from_module(lab),
    UpkeepGroup("upkeep", upkeep.schedule, upkeep.unschedule),
)

ns = build_collection({})
for name in ns.task_names:
    ns[name].full_name = name
invoke_hooks.install()
