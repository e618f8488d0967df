"""etcd's old API v2, whose keys are in a store of their own, which no snapshot has."""

from __future__ import annotations

from collections.abc import Mapping

from etcdops.errors import Reason
from etcdops.formats.etcd.flags import FlagValue, is_true


def v2_backup_warning(settings: Mapping[str, FlagValue]) -> Reason | None:
    """What to tell the operator if clients can write such keys."""
    # with experimental-enable-v2v3, etcd keeps them among the other keys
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
