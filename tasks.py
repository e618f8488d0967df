"""The tasks of a checkout: those of an operator, which etcdops/cli/tasks/ lists, and
those of a developer, in dev/."""

from __future__ import annotations

import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from invoke.collection import Collection

from etcdops.cli.tasks import ns

# Not `import dev`: another Invoke project that loads this file may have a module of
# this name.
spec = spec_from_file_location(
    "etcdops_dev", Path(__file__).with_name("dev") / "__init__.py"
)
assert spec
assert spec.loader
dev = sys.modules[spec.name] = module_from_spec(spec)
spec.loader.exec_module(dev)

ns.add_task(dev.test)
ns.add_collection(
    Collection(
        "dev",
        dev.bench,
        dev.mutants,
        dev.lock,
        dev.format_,
        dev.pictures_,
        dev.releases_,
    )
)

__all__ = ["ns"]
