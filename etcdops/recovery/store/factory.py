"""Create the store that config.yaml describes: a directory, SFTP or S3."""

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
    """Return the store that the ``backup`` section describes.

    The store connects, and creates its directory, only when first needed. ``resolve``
    makes a path from config.yaml absolute.
    """
    store: Store
    if backup.s3:
        store = S3Store(backup.s3)
    elif backup.sftp:
        store = SftpStore(backup.sftp, ssh, resolve)
    else:
        store = LocalStore(resolve(backup.dir))
    return CompressedStore(store, backup, resolve)
