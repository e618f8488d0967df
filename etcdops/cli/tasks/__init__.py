"""The tasks of an operator. ``GROUPS`` is their table of contents, and ``ns`` has all
that are in the modules of this package.

Each task is its flags, its help and one call. An Invoke project can add them to its
own: ``docs/install.md#init``.
"""

from __future__ import annotations

from typing import Any

from invoke.collection import Collection
from invoke.tasks import Task

from etcdops.cli.tasks import (
    access,
    backup,
    certificates,
    client,
    cluster,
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

# What `inv --list` shows, in this order.
GROUPS = {
    "Start here": "lab.demo init config check deploy adopt",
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
        "start stop space alarms check-data verify recover snapshot.rebuild"
        " restore-undo snapshot.drop"
    ),
    "For monitoring and scripts": "health monitoring export-metrics",
    "Single steps of other tasks": (
        "gen-ca gen-server-cert install distribute configure compact defrag"
    ),
    "Practice hosts on this machine": (
        "lab.up lab.status lab.off lab.on lab.cut lab.heal lab.down lab.box"
    ),
}


class Tasks(Collection):
    """A collection in which a group may have the name of a task, as in ``upkeep`` and
    ``upkeep.schedule``."""

    def task_with_config(self, name: str | None) -> tuple[str, dict[str, Any]]:
        """Invoke would look for the default task of the group."""
        if name in self.tasks:
            return self.tasks[name], self.configuration()
        return super().task_with_config(name)


MODULES = (
    cluster,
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
ns = Tasks(
    *(
        task
        for module in MODULES
        for task in vars(module).values()
        if isinstance(task, Task)
    ),
    upkeep.upkeep,
    # each of these is a collection: `inv snapshot.list`
    snapshot,
    client,
    lab,
)
# add_collection would refuse a name that a task has
ns.collections["upkeep"] = Collection("upkeep", upkeep.schedule, upkeep.unschedule)
for name in ns.task_names:
    ns[name].row = "lab.*" if name.startswith("lab.") else name
