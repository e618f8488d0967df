"""Finds the snapshot that a command names: a file, or a backup in the store or on a
host."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain
from pathlib import Path

from etcdops.answers import Answers
from etcdops.atomic_file import read_chunks
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd_files.verify import AGE, verify_snapshot
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots import backups_on_hosts
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.stored import Backup, LocalFile
from etcdops.recovery.store import unpack
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.folder import FolderStore, keep
from etcdops.recovery.store.manifest import (
    FILE_NAME,
    Manifest,
    NoManifest,
    manifest_path,
)
from etcdops.recovery.store.store import Store
from etcdops.recovery.store.workspace import roomiest_workspace
from etcdops.remote.runs.run import Run


@dataclass
class Backups:
    """The backups in the store and on the hosts. ``work`` is a private folder for the
    snapshots that a run uses.

    ``of_running``: by its id, the snapshot that this run took of a running cluster.
    It serves again, because a new one means to copy the whole database.
    """

    repository: Repository
    work: Path
    of_running: dict[str, Snapshot] = field(default_factory=dict)

    @property
    def run(self) -> Run:
        return self.repository.run

    @property
    def store(self) -> Store:
        return self.repository.store

    @cached_property
    def on_hosts(self) -> Answers[list[Manifest]]:
        """The backups that the members have made by themselves, by host."""
        return backups_on_hosts.manifests_by_host(self.run)

    @property
    def everywhere(self) -> list[Manifest]:
        """Those in the store and those on the hosts."""
        return [*self.repository.manifests(), *chain(*self.on_hosts.values())]

    def find(self, stored: LocalFile | Backup) -> Snapshot:
        """Fetch a snapshot if necessary, and verify it."""
        self.run.ui.step(f"Verify {stored.word}")
        match stored:
            case LocalFile():
                return self._from_file(_existing(stored), stored.raw)
            case Backup(name):
                return self._by_name(name)

    def _by_name(self, name: str) -> Snapshot:
        for manifest in self.repository.manifests():
            if name in (manifest.name, manifest.file):
                return self._from_store(self.store, manifest)
        for document, denial in self.store.denied.items():
            if name.startswith(document.removesuffix(".json")):
                raise denial
        for what in self.store.damaged:
            if name in what:
                raise OpsError(f"{self.store.where}: {what}", hint="inv snapshot.list")
        backup = name.removesuffix(".db")
        is_backup = FILE_NAME.fullmatch(f"{backup}.json")
        if is_backup and (on_host := self._from_host(backup)):
            return on_host
        if Path(name).is_dir():
            raise folder_error(name, Path(name))
        self.repository.require_store()
        if is_backup:
            self.on_hosts.raise_errors(
                f"{backup} is not in {self.store.where}, and may be on a host that does"
                " not answer; inv snapshot.list"
            )
        raise UsageError(
            f"there is no file {name} here and no such backup in {self.store.where}",
            hint="inv snapshot.list",
        )

    def _from_host(self, name: str) -> Snapshot | None:
        """The scheduled backup of this name, if the host of a member has it."""
        for host, manifests in self.on_hosts.items():
            for manifest in manifests:
                if manifest.name == name:
                    path, info = backups_on_hosts.copy(
                        self.run, host, manifest, self.work
                    )
                    return Snapshot(name, path, info, manifest)
        return None

    def _from_file(self, path: Path, raw: bool) -> Snapshot:
        if unpack.is_compressed(path):
            return self._from_compressed(path, raw)
        manifest = self._manifest_beside(path)
        # The manifest may say "encrypted" of a file that somebody has decrypted by hand
        is_age = next(read_chunks(path), b"").startswith(AGE)
        if manifest and manifest.encrypted and is_age:
            (self.work / manifest.file).symlink_to(path)
            config = self.run.config
            store = CompressedStore(
                FolderStore(self.work), config.backup, config.resolve
            )
            return self._from_store(store, manifest)
        return self._verified(path.name, path, manifest, raw)

    def _from_compressed(self, packed: Path, raw: bool) -> Snapshot:
        path = self.work / "unpacked.db"
        unpack.unpack(packed, path)
        manifest = self._manifest_beside(packed.with_suffix(""))  # of NAME.db.gz
        try:
            return self._verified(packed.name, path, manifest, raw)
        except OpsError as error:  # the user knows only the compressed file
            error.message = error.message.replace(str(path), str(packed))
            raise

    def _manifest_beside(self, path: Path) -> Manifest | None:
        """The manifest of the file ``path``, if there is one.

        Other tools write JSON beside a snapshot, too, such as `etcdutl snapshot status
        -w json`. Only under a name that etcdops gives to backups, such a file must be a
        manifest.
        """
        document = manifest_path(path)
        if document == path or not document.is_file():
            return None
        try:
            return Manifest.read(document)
        except NoManifest as error:
            if FILE_NAME.fullmatch(document.name):
                raise
            self.run.ui.warn(f"{error.message}; ignored")
            return None

    def _from_store(self, store: Store, manifest: Manifest) -> Snapshot:
        backup = self.run.config.backup
        path = self.run.config.resolve(backup.dir) / manifest.file
        is_plain = not (manifest.compressed or manifest.encrypted)
        if backup.s3 or backup.sftp or not is_plain or not os.access(path, os.R_OK):
            path = self.work / f"{manifest.name}.db"
            if not path.exists():  # a run may need the same backup twice
                with self.run.ui.transfer("fetch") as progress:
                    store.fetch(manifest, path, progress)
        return self._verified(manifest.name, path, manifest)

    def _verified(
        self, name: str, path: Path, manifest: Manifest | None, raw: bool = False
    ) -> Snapshot:
        info = verify_snapshot(path, raw=raw)
        if manifest:
            manifest.check_file(info, path)
        config = self.run.config
        path = keep(path, config.resolve(config.backup.dir), self.work)
        return Snapshot(name, path, info, manifest)


def _existing(file: LocalFile) -> Path:
    """The absolute path of a file; an error if it is missing, or a folder."""
    if not file.path.exists():
        raise OpsError(
            f"{file.word}: No such file or directory",
            hint=(
                "inv snapshot.list shows the backups; inv restore-keys PREFIX brings"
                " back deleted keys"
            ),
        )
    if file.path.is_dir():
        raise folder_error(file.word, file.path)
    return file.path.absolute()


def folder_error(word: str, folder: Path) -> UsageError:
    """The error for a folder in the place of a file. It names a snapshot in there."""
    snapshots = [
        path
        for path in folder.glob("[!.]*")
        if path.is_file() and os.access(path, os.R_OK)
        if path.name.endswith((".db.age", ".db.gz.age")) or unpack.may_be_snapshot(path)
    ]
    # OpenShift writes static_kuberesources_TIME.tar.gz beside snapshot_TIME.db
    plain = [path for path in snapshots if not unpack.is_compressed(path)]
    example = f", such as {max(plain or snapshots)}" if snapshots else ""
    return UsageError(f"{word} is a folder", hint=f"name the file in it{example}")


@contextmanager
def open_backups(run: Run, id_: str = "") -> Iterator[Backups]:
    """The backups in the store that config.yaml describes. A task whose source is the
    store says so by ``Repository.require_store``."""
    with (
        closing(Repository(run, id_, is_optional=True)) as repository,
        roomiest_workspace(run.config) as work,
    ):
        yield Backups(repository, work)
