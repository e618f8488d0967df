"""Whether the keys of age on this machine fit each other, and the stored backups."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from etcdops.config.settings import Config
from etcdops.errors import Reason
from etcdops.recovery.store import legacy_manifests
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.recovery.store.store import Store

WRONG_RECIPIENTS_MESSAGE = (
    "the newest backup is not encrypted for backup.age.recipients"
)


@dataclass(frozen=True)
class KeyCheck:
    """``undecryptable_backups``: the names of the backups that backup.age.identity cannot
    read. A machine without a secret key knows none."""

    recipients: tuple[str, ...] = ()
    mismatch: Reason | None = None  # why the identity can read no new backup
    undecryptable_backups: Collection[str] = ()

    def is_outdated(self, backup: Manifest) -> bool:
        """Whether it is known not to be encrypted for the present recipients."""
        is_same = backup.encrypted and backup.recipients in ((), self.recipients)
        return bool(self.recipients) and not is_same


def check_age_keys(
    config: Config, store: Store, backups: Sequence[Manifest]
) -> KeyCheck:
    keys = AgeKeys(config.backup.age, config.resolve)
    encrypted = [
        backup
        for backup in sorted(backups, key=by_age)
        if keys.identity_public_keys
        and backup.encrypted
        and backup.cluster == config.cluster.name
    ]
    with_recipients = [backup for backup in encrypted if backup.recipients]
    undecryptable = [
        backup
        for backup in with_recipients
        if keys.identity_public_keys.isdisjoint(backup.recipients)
    ]
    without_recipients = [backup for backup in encrypted if not backup.recipients]
    undecryptable += legacy_manifests.undecryptable_backups(
        store, keys, without_recipients
    )
    return KeyCheck(
        keys.public_keys, keys.mismatch(), {backup.name for backup in undecryptable}
    )
