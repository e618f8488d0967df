"""Installs packages of conda-forge: `python -m dev.conda_forge FOLDER NAME==VERSION`.

It is a program of its own because rattler's threads never end, and the tests move their
process between namespaces.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import rattler


async def install(directory: Path, packages: Sequence[str]) -> None:
    """``directory`` appears when all is in it."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=directory.parent) as work:
        cache = Path(work, "cache")
        new = Path(work, "new")
        records = await rattler.solve(
            ["conda-forge"],
            packages,
            gateway=rattler.Gateway(cache_dir=cache),
            virtual_packages=rattler.VirtualPackage.detect(),
        )
        await rattler.install(
            records,
            new,
            cache_dir=cache,
            show_progress=False,
            # some programs have their folder written into them
            alternative_target_prefix=directory.absolute(),
        )
        new.rename(directory)


if __name__ == "__main__":
    asyncio.run(install(Path(sys.argv[1]), sys.argv[2:]))
