"""Infer what the manifests written by older etcdops releases do not record."""

from bisect import bisect_left
from functools import partial

from etcdops.errors import HostError, OpsError
from etcdops.recovery.store.age_keys import AgeKeys, NoMatchingKey
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store


def undecryptable_backups(
    store: Store, keys: AgeKeys, oldest_first: list[Manifest]
) -> list[Manifest]:
    """Return the backups that ``keys`` cannot decrypt, by trying to decrypt some.

    This is for manifests that do not list their recipients. Keys rarely change, so
    assume at most one change: test the oldest and the newest backup, and bisect if the
    results differ.
    """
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
    """Return False only if none of ``keys`` matches the backup's age header.

    Other errors are expected, because only the first chunk of the file is read.
    """
    try:
        keys.decrypt(backup.file, next(store.read(backup.file), b""))
    except HostError:
        raise
    except OpsError as error:
        return not isinstance(error, NoMatchingKey)
    return True
