"""Resolve a snapshot argument to a local file or a backup in the store or on a host."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import create_private, file_errors
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd_files.file_damage import report_damage_as
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.host_results import HostResults
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots import backups_on_hosts
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import (
    find_manifest,
    is_directory_error,
    is_encrypted,
    read_file,
)
from etcdops.recovery.snapshots.snapshot_ref import Backup, LocalFile
from etcdops.recovery.store.age_keys import AgeKeys, decryption_error, load_pyrage
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.local import LocalStore, pin_in_workspace
from etcdops.recovery.store.manifest import FILE_NAME, Manifest, backup_name
from etcdops.recovery.store.store import Store
from etcdops.recovery.store.workspace import workspace_with_fallback
from etcdops.remote.runs.run import Run


@dataclass
class Backups:
    """The backups in the store and on the hosts.

    Attributes:
        work: A private directory for the snapshots that the run uses.
        trusts_wal: A replay continues even if a witness contradicts it.
        live_snapshots: The snapshots that this run took of running clusters, by cluster
            ID. They are reused, because each one copies the entire database.
    """

    repository: Repository
    work: Path
    trusts_wal: bool = False
    live_snapshots: dict[str, Snapshot] = field(default_factory=dict)

    @property
    def run(self) -> Run:
        return self.repository.run

    @property
    def store(self) -> Store:
        return self.repository.store

    @cached_property
    def on_hosts(self) -> HostResults[list[Manifest]]:
        """The scheduled backups on each host."""
        return backups_on_hosts.manifests_by_host(self.run)

    @cached_property
    def on_available_hosts(self) -> HostResults[list[Manifest]]:
        """Like ``on_hosts``, for a task that must also work without the hosts."""
        run = self.run.best_effort()
        try:
            if run is self.run:
                return self.on_hosts
            return backups_on_hosts.manifests_by_host(run)
        except OpsError as error:
            if run.operation:  # failing to take the lock must end the task
                raise
            return HostResults(dict.fromkeys(run.names, error))

    @property
    def everywhere(self) -> list[Manifest]:
        """All backups, both in the store and on the hosts."""
        return [*self.repository.manifests(), *chain(*self.on_hosts.values())]

    def find(self, stored: LocalFile | Backup) -> Snapshot:
        """Fetch a snapshot if necessary, and verify it."""
        self.run.ui.step(f"Verify {stored.word}")
        match stored:
            case LocalFile():
                return self._from_file(stored)
            case Backup(name):
                return self._by_name(name)

    def identify(self, snapshot: Snapshot) -> Snapshot:
        """Give a file the manifest of this cluster's backup with the same SHA-256.

        A file from `backup FILE` has no manifest of its own.
        """
        if not snapshot.manifest:
            for manifest in self.repository.catalog().own_backups:
                if manifest.sha256 == snapshot.info.sha256:
                    return replace(snapshot, manifest=manifest)
        return snapshot

    def _by_name(self, name: str) -> Snapshot:
        for manifest in self.repository.manifests():
            if name in (manifest.name, manifest.file):
                return self._from_store(self.store, manifest)
        self.store.raise_if_skipped(backup_name(name))
        backup = name.removesuffix(".db")
        is_backup = FILE_NAME.fullmatch(f"{backup}.json")
        if is_backup and (on_host := self._from_host(backup)):
            return on_host
        if local_files.is_dir(Path(name)):
            raise is_directory_error(name, Path(name))
        self.repository.require_store()
        if is_backup:
            self.on_hosts.raise_errors(
                f"{backup} is not in {self.store.where}, but may be on a host that did"
                " not respond; `inv snapshot.list`"
            )
        raise UsageError(
            f"{name} is neither a local file nor a backup in {self.store.where}",
            hint="`inv snapshot.list`",
        )

    def _from_host(self, name: str) -> Snapshot | None:
        """Fetch the scheduled backup called ``name``, if any host has it."""
        for host, manifests in self.on_hosts.items():
            for manifest in manifests:
                if manifest.name == name:
                    path, info = backups_on_hosts.copy(
                        self.run, host, manifest, self.work
                    )
                    return Snapshot(name, path, info, manifest)
        return None

    def _from_file(self, file: LocalFile) -> Snapshot:
        if not is_encrypted(file):
            return self._pin(read_file(self.run.ui, file, self.work))
        manifest = find_manifest(self.run.ui, file.path)
        if manifest and manifest.encrypted:
            (self.work / manifest.file).symlink_to(file.path.absolute())
            config = self.run.config
            store = CompressedStore(
                LocalStore(self.work), config.backup, config.resolve
            )
            return self._from_store(store, manifest)
        # A file from `backup FILE` has no manifest.
        plain = replace(file, path=self._decrypt(file))
        with report_damage_as(file.path, plain.path):
            snapshot = read_file(self.run.ui, plain, self.work)
        return replace(snapshot, name=file.path.name)

    def _decrypt(self, file: LocalFile) -> Path:
        config = self.run.config
        identities = AgeKeys(config.backup.age, config.resolve).identities(file.word)
        pyrage = load_pyrage()
        target = self.work / "decrypted.db"
        with file_errors(target):
            create_private(target).close()
        try:
            pyrage.decrypt_file(str(file.path), str(target), identities)
        except (pyrage.DecryptError, OSError) as error:  # OSError: damaged bytes
            raise decryption_error(file.word, error) from None
        return target

    def _from_store(self, store: Store, manifest: Manifest) -> Snapshot:
        backup = self.run.config.backup
        path = self.run.config.resolve(backup.dir) / manifest.file
        is_plain = not (manifest.compressed or manifest.encrypted)
        if backup.s3 or backup.sftp or not is_plain or not os.access(path, os.R_OK):
            path = self.work / f"{manifest.name}.db"
            if not local_files.exists(path):  # a run may need the same backup twice
                with self.run.ui.transfer("fetch") as progress:
                    store.fetch(manifest, path, progress)
        info = verify_snapshot(path)
        manifest.check_file(info, path)
        return self._pin(Snapshot(manifest.name, path, info, manifest))

    def _pin(self, snapshot: Snapshot) -> Snapshot:
        config = self.run.config
        path = pin_in_workspace(
            snapshot.path.absolute(), config.resolve(config.backup.dir), self.work
        )
        return replace(snapshot, path=path)


@contextmanager
def open_backups(
    run: Run, id_: str = "", *, trusts_wal: bool = False, takes_over: bool = False
) -> Iterator[Backups]:
    """Open the backups in the configured store and on the hosts.

    An unavailable store is only a warning. A task that depends on the store must call
    ``Repository.require_store``.
    """
    repository = Repository(run, id_, is_optional=True, takes_over=takes_over)
    with workspace_with_fallback(run.config) as work:
        yield Backups(repository, work, trusts_wal)
