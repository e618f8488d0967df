"""The last backup that this machine has stored, in a file beside config.yaml.

A store cannot say what it has lost. If the disk of ``backup.dir`` is not mounted, there
is an empty folder in its place, and the next backup would go to the disk below.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, ClassVar

from etcdops.backup.manifest import Manifest
from etcdops.config.settings import Config
from etcdops.errors import OpsError, Refused
from etcdops.runs.local_record import LocalRecord

if TYPE_CHECKING:
    from etcdops.backup.stores.store import Store

WAY = (
    "mount its disk; or, if the backups were moved or deleted on purpose: inv backup"
    " --new-store"
)


class LastBackup(LocalRecord):
    """``store`` is where the backup is, in the words of ``Store.where``."""

    kind: ClassVar = "backup"
    store: str
    manifest: Manifest

    def why_gone(self, where: str, files: Iterable[str]) -> str:
        """Why the store ``where`` seems to be another one than before, or ''.

        ``files`` are the names of its files. A newer backup shows that somebody else
        uses the store as well, and may have deleted this one.
        """
        if self.store != where or any(map(self._is_as_new, files)):
            return ""
        return (
            f"the last backup, of {self.manifest.taken.astimezone():%Y-%m-%d %H:%M}, is"
            f" no longer in {where}"
        )

    def _is_as_new(self, file: str) -> bool:
        """Whether ``file`` is of this backup, or of a newer one of the same cluster."""
        name = re.escape(self.manifest.cluster)
        backup = re.fullmatch(rf"{name}-(\d{{8}}T\d{{6}})Z-r\d+(-\d{{4}})?\.json", file)
        return (
            backup is not None and backup[1] >= f"{self.manifest.taken:%Y%m%dT%H%M%S}"
        )


def why_gone(config: Config, where: str, files: Iterable[str]) -> str:
    """As ``LastBackup.why_gone``, for the one of this folder."""
    last = LastBackup.read(config)
    return last.why_gone(where, files) if last else ""


def refuse_other_store(config: Config, store: Store) -> None:
    """``Refused`` if the last backup is gone: a folder on a disk that is not mounted
    would be made anew on the disk below it."""
    if why := why_gone(config, store.where, store.files()):
        raise Refused(f"no backup was made: {why}", hint=WAY)


def remember(config: Config, store: Store, manifest: Manifest) -> None:
    """Note that this backup is in the store now."""
    # who may not write beside config.yaml can make backups nevertheless
    with suppress(OpsError):
        LastBackup(store=store.where, manifest=manifest).write(config)
