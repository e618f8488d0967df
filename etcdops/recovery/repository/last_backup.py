"""The last backup that this machine has stored, in a file beside config.yaml.

A store cannot say what it has lost. If the disk of ``backup.dir`` is not mounted, there
is an empty folder in its place, and the next backup would go to the disk below.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, ClassVar

from etcdops.config.settings import Config
from etcdops.errors import OpsError, Refused
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.local_record import LocalRecord

if TYPE_CHECKING:
    from etcdops.recovery.store.store import Store

WAY = (
    "mount its disk; or, if the backups were moved or deleted on purpose: inv backup"
    " --new-store"
)


class LastBackup(LocalRecord):
    """``store`` is where the backup is, in the words of ``Store.where``."""

    kind: ClassVar = "backup"
    store: str
    manifest: Manifest


def why_gone(config: Config, where: str, files: Iterable[str]) -> str:
    """Why the store ``where`` seems to be another one than before, or ''.

    ``files`` are the names of its files. A newer backup shows that somebody else uses
    the store as well, and may have deleted the last one of this machine.
    """
    last = LastBackup.read(config)
    if not last or last.store != where:
        return ""
    taken = last.manifest.taken
    cluster = re.escape(last.manifest.cluster)
    for file in files:
        name = re.fullmatch(
            rf"{cluster}-(\d{{8}}T\d{{6}})Z-r\d+(-\d{{4}})?\.json", file
        )
        if name and name[1] >= f"{taken:%Y%m%dT%H%M%S}":
            return ""
    return (
        f"the last backup, of {taken.astimezone():%Y-%m-%d %H:%M}, is no longer in"
        f" {where}"
    )


def refuse_other_store(config: Config, store: Store) -> None:
    """``Refused`` if the last backup is gone: a folder on a disk that is not mounted
    would be made anew on the disk below it."""
    if why := why_gone(config, store.where, store.files()):
        raise Refused(f"no backup was made: {why}", hint=WAY, kind="other-store")


def remember(config: Config, store: Store, manifest: Manifest) -> None:
    """Note that this backup is in the store now."""
    # who may not write beside config.yaml can make backups nevertheless
    with suppress(OpsError):
        LastBackup(store=store.where, manifest=manifest).write(config)
