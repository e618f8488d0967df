"""Choose the store that config.yaml describes, and open it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from etcdops.backup.stores.compressed import CompressedStore
from etcdops.backup.stores.folder import FolderStore
from etcdops.backup.stores.s3 import S3Store
from etcdops.backup.stores.sftp import SftpStore
from etcdops.backup.stores.store import Store
from etcdops.config.settings import Config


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
