"""Binaries from conda-forge, kept in the lab's cache."""

import subprocess
import sys
from pathlib import Path

from etcdops.paths import ROOT
from etcdops.tasks.lab.cache import CACHE
from tests.support.hosts import mirrors


def conda_programs(name: str, *packages: str) -> Path:
    """Install ``packages`` unless they are cached, and return their bin directory.

    ``name`` is the cache key, so it must change with the versions.
    """
    directory = CACHE / name
    install = [sys.executable, "-m", "dev.conda_forge", str(directory), *packages]
    with mirrors():
        if not directory.exists():
            subprocess.run(install, cwd=ROOT, check=True, timeout=600)
    return directory / "bin"
