"""Install conda-forge packages: `python -m dev.conda_forge DIR NAME==VERSION`.

This runs as a separate process because rattler's threads never exit, and they would
keep the test process from switching namespaces.
"""

import asyncio
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import rattler


async def install(directory: Path, packages: Sequence[str]) -> None:
    """Install the packages into ``directory``, which appears only when complete."""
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
            # Some programs have their installation path built in.
            alternative_target_prefix=directory.absolute(),
        )
        new.rename(directory)


if __name__ == "__main__":
    asyncio.run(install(Path(sys.argv[1]), sys.argv[2:]))
