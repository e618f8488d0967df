"""Which config.yaml a task works with."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from etcdops import file_encoding, paths, program_name


def config_path(explicit: str | None, *, creates_config: bool = False) -> Path:
    """The configuration file: the one ``explicit`` with -f, else ETCDOPS_CONFIG, else the
    config.yaml beside the ./inv of a cluster's folder, else that of the current folder
    or the nearest above it, else that of the checkout.

    A task that ``creates_config`` writes a new one into the current folder.
    """
    if explicit is not None:
        return Path(explicit).absolute()
    if explicit := os.environ.get("ETCDOPS_CONFIG"):
        return Path(explicit).absolute()
    if creates_config:
        return Path.cwd() / "config.yaml"
    if script := program_name.WRAPPER_SCRIPT:
        return Path(script).parent.resolve() / "config.yaml"
    return _nearest_config() or paths.PROJECT / "config.yaml"


def _nearest_config() -> Path | None:
    with suppress(OSError):  # the current folder may have been deleted
        for directory in (Path.cwd(), *Path.cwd().parents):
            path = directory / "config.yaml"
            if os.path.lexists(path) and _may_be_cluster_config(path):
                return path
    return None


def _may_be_cluster_config(path: Path) -> bool:
    """Whether a config.yaml may be about a cluster: other programs have a file of this
    name, too.

    One with mistakes counts, and so does one that cannot be read. Otherwise the task
    would work on the cluster of another folder.
    """
    try:
        text = file_encoding.decode(path.read_bytes())
    except OSError:
        return True
    return re.search(r"""\b(cluster|members)["']?\s*:""", text) is not None
