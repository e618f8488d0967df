"""Choose the store that config.yaml describes, and open it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from etcdops.config.settings import BackupSection, Config, SshSection
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store


def open_store(config: Config) -> closing[Store]:
    return closing(create_store(config))


def create_store(config: Config) -> Store:
    return store_from_sections(config.backup, config.ssh, config.resolve)


def store_from_sections(
    backup: BackupSection, ssh: SshSection, resolve: Callable[[str], Path]
) -> Store:
    """The store that config.yaml describes.

    It connects, and creates its folder, only when that is needed.
    """
    store: Store
    if backup.s3:
        store = S3Store(backup.s3)
    elif backup.sftp:
        store = SftpStore(backup.sftp, ssh, resolve)
    else:
        store = LocalStore(resolve(backup.dir))
    return CompressedStore(store, backup, resolve)
