"""Check that this machine's age keys match each other and the stored backups."""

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
    """The result of checking the age keys.

    Attributes:
        recipients: The public keys for which new backups are encrypted.
        mismatch: A warning if backup.age.identity could not decrypt new backups.
        undecryptable_backups: The names of the backups that backup.age.identity cannot
            decrypt. Empty on a machine without a secret key.
    """

    recipients: tuple[str, ...] = ()
    mismatch: Reason | None = None
    undecryptable_backups: Collection[str] = ()

    def is_outdated(self, backup: Manifest) -> bool:
        """Return whether a backup is known not to be encrypted for ``recipients``."""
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
