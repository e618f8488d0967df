"""Open the store that config.yaml describes: a directory, SFTP or S3."""

import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import closing
from pathlib import Path
from typing import cast

from etcdops.config.settings import BackupSection, Config, SshSection
from etcdops.errors import OpsError
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.run import Run


def store_of(run: Run, config: Config | None = None) -> Store:
    """Return the store of ``config``, by default the run's own.

    All users in a run share one connection and one cache, which the run closes. Only
    one thread may use them at a time.
    """
    config = config or run.config
    backup = config.backup
    location = repr((backup.s3, backup.sftp, config.resolve(backup.dir), config.ssh))
    if location not in run.stores:
        run.stores[location] = _backend(backup, config.ssh, config.resolve)
    return CompressedStore(cast("Store", run.stores[location]), backup, config.resolve)


def wait_for_store[T](run: Run, work: Future[T], max_silence: float) -> T:
    """Return the result of background ``work`` on the run's store.

    The work may take any amount of time, but raise ``OpsError`` once the store has not
    responded for ``max_silence`` seconds.
    """
    started = time.monotonic()
    while not work.done():
        last = max(
            [started, *(store.activity.last for store in [*run.stores.values()])]
        )
        remaining = last + max_silence - time.monotonic()
        if remaining <= 0:
            run.close_stores()  # the abandoned thread may still use the connection
            raise OpsError(
                f"no response within {max_silence:.0f} s", hint="`inv snapshot.list`"
            )
        wait([work], remaining)
    return work.result()


def open_store(config: Config) -> closing[Store]:
    """Open a store on a connection of its own, independently of any run."""
    return closing(store_from_sections(config.backup, config.ssh, config.resolve))


def store_from_sections(
    backup: BackupSection, ssh: SshSection, resolve: Callable[[str], Path]
) -> Store:
    """Return the store that the ``backup`` section describes.

    The store connects, and creates its directory, only when first needed. ``resolve``
    makes a path from config.yaml absolute.
    """
    return CompressedStore(_backend(backup, ssh, resolve), backup, resolve)


def _backend(
    backup: BackupSection, ssh: SshSection, resolve: Callable[[str], Path]
) -> Store:
    if backup.s3:
        return S3Store(backup.s3)
    if backup.sftp:
        return SftpStore(backup.sftp, ssh, resolve)
    return LocalStore(resolve(backup.dir))
