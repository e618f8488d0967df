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

OTHER_RECIPIENTS = "the newest backup is not encrypted for backup.age.recipients"


@dataclass(frozen=True)
class KeyFit:
    """``for_other_keys``: the names of the backups that backup.age.identity cannot
    read. A machine without a secret key knows none."""

    recipients: tuple[str, ...] = ()
    misfit: Reason | None = None  # why the identity can read no new backup
    for_other_keys: Collection[str] = ()

    def is_outdated(self, backup: Manifest) -> bool:
        """Whether it is known not to be encrypted for the present recipients."""
        is_same = backup.encrypted and backup.recipients in ((), self.recipients)
        return bool(self.recipients) and not is_same


def fit_keys(config: Config, store: Store, backups: Sequence[Manifest]) -> KeyFit:
    keys = AgeKeys(config.backup.age, config.resolve)
    encrypted = [
        backup
        for backup in sorted(backups, key=by_age)
        if keys.own_keys and backup.encrypted and backup.cluster == config.cluster.name
    ]
    noted = [backup for backup in encrypted if backup.recipients]
    others = [one for one in noted if keys.own_keys.isdisjoint(one.recipients)]
    unnoted = [backup for backup in encrypted if not backup.recipients]
    others += legacy_manifests.for_other_keys(store, keys, unnoted)
    return KeyFit(keys.public_keys, keys.misfit(), {backup.name for backup in others})
