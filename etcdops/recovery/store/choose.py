"""Choose the store that config.yaml describes, and open it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from etcdops.config.settings import Config
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.folder import FolderStore
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store


@contextmanager
def open_store(config: Config) -> Iterator[Store]:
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
        store = FolderStore(config.resolve(backup.dir))
    store = CompressedStore(store, backup, config.resolve)
    try:
        yield store
    finally:
        store.close()
