"""Whether the keys of age on this machine fit each other, and the stored backups."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial

from etcdops.config.settings import Config
from etcdops.errors import HostError, OpsError, Reason
from etcdops.recovery.store.age_keys import AgeKeys, OtherKey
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
    others += _try_headers(
        store, keys, [one for one in encrypted if not one.recipients]
    )
    return KeyFit(keys.public_keys, keys.misfit(), {backup.name for backup in others})


def _try_headers(
    store: Store, keys: AgeKeys, oldest_first: list[Manifest]
) -> list[Manifest]:
    """Those for other keys among backups of earlier releases, which noted no
    recipients. Keys change seldom, so it tries both ends, and searches in between."""
    if not oldest_first:
        return []
    fits = partial(_may_fit, store, keys)
    oldest_fits = fits(oldest_first[0])
    if oldest_fits == fits(oldest_first[-1]):
        return [] if oldest_fits else oldest_first
    others_first = oldest_first[::-1] if oldest_fits else oldest_first
    return others_first[: bisect_left(others_first, True, key=fits)]


def _may_fit(store: Store, keys: AgeKeys, backup: Manifest) -> bool:
    try:
        keys.decrypt(backup.file, next(store.read(backup.file), b""))
    except HostError:
        raise
    except OpsError as error:  # also because that is only the beginning of the file
        return not isinstance(error, OtherKey)
    return True
