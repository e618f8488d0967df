"""Add the developer tasks, which exist only in a checkout, to tasks.py."""

import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from invoke.collection import Collection

from etcdops.cli.task import DEVELOPER_PACKAGE


def add_developer_tasks(ns: Collection, checkout: Path) -> None:
    """Add ``test`` and ``dev.*`` from the dev/ directory of ``checkout``."""
    # Not `import dev`: a project that nests our tasks.py may have its own dev module.
    spec = spec_from_file_location(DEVELOPER_PACKAGE, checkout / "dev" / "__init__.py")
    assert spec
    assert spec.loader
    module = sys.modules[spec.name] = module_from_spec(spec)
    spec.loader.exec_module(module)

    group = Collection.from_module(module, name="dev")
    ns.add_task(group.tasks.pop("test"))
    ns.add_collection(group)
    for task in group.tasks.values():
        task.nest_in("dev")
