"""Recognize a host that differs from its desired state only because etcdops is newer.

Such a host is healthy and matches config.yaml, so it needs no warning and no restart.
"""

from __future__ import annotations

from collections.abc import Sequence

from etcdops import paths
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.resources import Change, DaemonReload, File
from etcdops.remote.hosts.unit_file import unit_lines

NEW_UNIT_LINE = ("Service", "ExecStartPost", paths.DELETE_PREVIOUS_SETTINGS)
UPDATED_FILES = (paths.UNIT, paths.TIMES, paths.BACKUP)


def explains(changes: Sequence[Change], facts: HostFacts) -> bool:
    """Return whether ``changes`` only update an earlier release's unit and scripts.

    The unit must be among them, because a script also changes with config.yaml.
    """
    differing_lines = set()
    for change in changes:
        match change.resource:
            case File(path, bytes(content), mode, owner) if path in UPDATED_FILES:
                old = facts.paths.get(path)
                if not (old and old.is_ours and (old.mode, old.owner) == (mode, owner)):
                    return False
                if path == paths.UNIT:
                    new_lines = {*unit_lines(content.decode())}
                    differing_lines = new_lines ^ {*unit_lines(facts.unit_text)}
            case DaemonReload() if not facts.unit.needs_reload:
                pass
            case _:
                return False
    return differing_lines == {NEW_UNIT_LINE}
