"""Rules for backups of older versions of etcdops, whose manifests say less."""

from __future__ import annotations

from bisect import bisect_left
from functools import partial

from etcdops.errors import HostError, OpsError
from etcdops.recovery.store.age_keys import AgeKeys, OtherKey
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store


def was_made_by_host(backup: Manifest) -> bool:
    """Before manifests said ``scheduled``, these had neither digits nor a hash."""
    return not backup.digits and backup.hash is None


def for_other_keys(
    store: Store, keys: AgeKeys, oldest_first: list[Manifest]
) -> list[Manifest]:
    """Those that ``keys`` cannot read, among backups that note no recipients. Keys
    change seldom, so it tries both ends, and searches in between."""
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
