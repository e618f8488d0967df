"""Rules for backups of older versions of etcdops, whose manifests say less."""

from __future__ import annotations

from bisect import bisect_left
from functools import partial

from etcdops.errors import HostError, OpsError
from etcdops.recovery.store.age_keys import AgeKeys, NoMatchingKey
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store


def is_scheduled_backup(backup: Manifest) -> bool:
    """Before manifests said ``scheduled``, these had neither digits nor a hash."""
    return not backup.digits and backup.hash is None


def undecryptable_backups(
    store: Store, keys: AgeKeys, oldest_first: list[Manifest]
) -> list[Manifest]:
    """Those that ``keys`` cannot read, among backups that note no recipients. Keys
    change seldom, so it tries both ends, and searches in between."""
    if not oldest_first:
        return []
    may_decrypt = partial(_may_decrypt, store, keys)
    may_decrypt_oldest = may_decrypt(oldest_first[0])
    if may_decrypt_oldest == may_decrypt(oldest_first[-1]):
        return [] if may_decrypt_oldest else oldest_first
    undecryptable_first = oldest_first[::-1] if may_decrypt_oldest else oldest_first
    return undecryptable_first[
        : bisect_left(undecryptable_first, True, key=may_decrypt)
    ]


def _may_decrypt(store: Store, keys: AgeKeys, backup: Manifest) -> bool:
    try:
        keys.decrypt(backup.file, next(store.read(backup.file), b""))
    except HostError:
        raise
    except OpsError as error:  # also because that is only the beginning of the file
        return not isinstance(error, NoMatchingKey)
    return True
