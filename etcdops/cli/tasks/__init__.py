"""The operator's tasks: their flags, their help text and a call to the implementation.

The docstring of a task is its ``--help`` text, and the first line appears in
``--list``. Each task imports its implementation when it runs, which keeps startup fast.

``ns`` is the Invoke collection of all tasks, which other projects can import (see
docs/invoke.md).
"""

from collections.abc import Mapping
from typing import Any

from invoke.collection import Collection
from invoke.tasks import Task

from etcdops.cli import invoke_hooks
from etcdops.cli.task import OpsTask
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
from etcdops.task_spec import BUILT_IN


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
    built_in = [task for task in TASKS if task.name == task.spec.name]
    if not add_guide_steps:
        built_in = [task for task in built_in if not task.spec.guide_step]
    collection = Collection(*built_in, *tasks_in(names))
    # Bypass add_collection(), which rejects a name that a task already has.
    collection.collections.update({group.name: group for group in SUBCOLLECTIONS})
    return collection


# Within each group, --list shows the tasks in the order of these modules.
MODULES = (
    lab,
    config,
    client,
    access,
    certificates,
    health,
    cluster,
    backup,
    restore,
    snapshot,
    keys,
    members,
    space,
    monitoring,
    upgrade,
    upkeep,
)
TASKS = [
    value
    for module in MODULES
    for value in vars(module).values()
    if isinstance(value, OpsTask)
]
SUBCOLLECTIONS = (
    Collection.from_module(snapshot),
    Collection.from_module(client),
    Collection.from_module(lab),
    UpkeepGroup("upkeep", upkeep.schedule, upkeep.unschedule),
)

for subcollection in SUBCOLLECTIONS:
    for task in subcollection.tasks.values():
        task.nest_in(str(subcollection.name))
BUILT_IN.update({task.spec.name: task.spec for task in TASKS})
ns = build_collection({})
invoke_hooks.install()
