"""Choose the store that config.yaml describes, and open it."""

from __future__ import annotations

from contextlib import closing

from etcdops.config.settings import Config
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store


def open_store(config: Config) -> closing[Store]:
    return closing(create_store(config))


def create_store(config: Config) -> Store:
    """The store that config.yaml describes.

    It connects, and creates its folder, only when that is needed.
    """
    backup = config.backup
    store: Store
    if backup.s3:
        store = S3Store(backup.s3)
    elif backup.sftp:
        store = SftpStore(backup.sftp, config.ssh, config.resolve)
    else:
        store = LocalStore(config.resolve(backup.dir))
    return CompressedStore(store, backup, config.resolve)
