"""Warn about etcd's v2 API, whose keys are stored separately and not in snapshots."""

from __future__ import annotations

from collections.abc import Mapping

from etcdops.errors import Reason
from etcdops.formats.etcd.flags import FlagValue, is_true


def v2_backup_warning(settings: Mapping[str, FlagValue]) -> Reason | None:
    """Return a warning if clients can write v2 keys, which backups do not include."""
    # With experimental-enable-v2v3, etcd stores v2 keys in the v3 keyspace.
    if not is_true(settings.get("enable-v2", "")) or settings.get(
        "experimental-enable-v2v3"
    ):
        return None
    return Reason(
        "keys of the old API v2 (enable-v2) are in no backup, and a restore or a"
        " recovery drops them",
        "move its clients to v3 (Patroni: the section etcd3); once there is none:"
        " `inv config cluster.settings.enable-v2 false`",
    )
