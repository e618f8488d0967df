"""Warn about etcd's v2 API, whose keys are stored separately and not in snapshots."""

from collections.abc import Mapping

from etcdops.errors import Reason
from etcdops.formats.etcd.flags import FlagValue, is_true

MOVE_CLIENTS_HINT = (
    "first move the v2 clients to v3 (Patroni: the etcd3 section), then delete the"
    " v2 keys, users and roles: docs/upgrade.md#remove-v2-keys-before-upgrading-to-36"
)


def v2_backup_warning(settings: Mapping[str, FlagValue]) -> Reason | None:
    """Return a warning if clients can write v2 keys, which backups do not include."""
    # With experimental-enable-v2v3, etcd stores v2 keys in the v3 keyspace.
    if not is_true(settings.get("enable-v2", "")) or settings.get(
        "experimental-enable-v2v3"
    ):
        return None
    return Reason(
        "backups do not include keys of the v2 API (enable-v2), so a restore or"
        " recovery loses them",
        "move its clients to v3 (Patroni: the etcd3 section); once all have moved:"
        " `inv config cluster.settings.enable-v2 false`",
    )
