"""Find the config.yaml that a task should use."""

import os
import re
from contextlib import suppress
from pathlib import Path

from etcdops import file_encoding, paths, program_name
from etcdops.tolerated import report_tolerated


def config_path(explicit: str | None, *, creates_config: bool = False) -> Path:
    """Return the path of config.yaml, using the first of these that applies.

    1. ``explicit``, the value of ``-f``.
    2. The ETCDOPS_CONFIG environment variable.
    3. The current directory, if the task ``creates_config``.
    4. The directory of the wrapper script that started the program.
    5. The current directory or its nearest parent that has a config.yaml.
    6. The default project directory, ``paths.PROJECT``.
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
    with suppress(OSError):  # the current directory may have been deleted
        for directory in (Path.cwd(), *Path.cwd().parents):
            path = directory / "config.yaml"
            if os.path.lexists(path) and _may_be_cluster_config(path):
                return path
    return None


def _may_be_cluster_config(path: Path) -> bool:
    """Return whether ``path`` may be our config.yaml rather than another program's.

    An incomplete, invalid or unreadable file counts as ours. Skipping it could make the
    task act on the cluster of a different directory, or on a clone's sample cluster.
    """
    try:
        text = file_encoding.decode(path.read_bytes())
    except OSError:
        return True
    if re.search(r"""\b(cluster|members)["']?\s*:""", text):
        return True
    # These imports are slow, and rarely needed here.
    from etcdops.config.load import ConfigError, parse_values
    from etcdops.config.settings import Config

    try:
        keys = [*parse_values(text, path)]
    except ConfigError as error:
        report_tolerated(error)
        keys = re.findall(r"(?m)^[\s-]*(\w+)\s*:", text)
        return not keys or not Config.model_fields.keys().isdisjoint(keys)
    # Other programs also have sections such as `auth`, but mostly different ones.
    return 2 * len(Config.model_fields.keys() & keys) >= len(keys)
