"""The store of a cluster, its catalog, and what this machine has seen in it."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TypeVar

from etcdops.errors import OpsError, Reason, Refused
from etcdops.output import Progress
from etcdops.recovery.plan.catalog import Catalog, Listing, catalog_of
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.recovery_target import flags_of
from etcdops.recovery.plan.recovery_window import stored_window
from etcdops.recovery.repository.last_seen import (
    MOUNT_HINT,
    KnownWindow,
    LastBackup,
    ScrubRecord,
)
from etcdops.recovery.repository.listing import (
    UnsentRecords,
    read_listing,
)
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.repository.unreadable_files import (
    in_cold_storage,
    undecryptable_backups,
)
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.factory import create_store
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.run import Run

T = TypeVar("T")

RESCUE_DIR = ".etcdops/rescues"  # for backups that the store does not take


class Repository:
    """It lists the store when that is first needed, and again only after it has been
    written to. ``id_`` is the id of this cluster, if known.

    ``is_optional``: the task may get its data elsewhere. Then a store that cannot be
    listed costs a warning, and counts as an empty one that takes nothing. ``failure``
    says why.
    """

    is_own = True  # False: of another cluster, whose members are not our hosts

    def __init__(
        self,
        run: Run,
        id_: str = "",
        store: Store | None = None,
        *,
        is_optional: bool = False,
    ) -> None:
        self.run = run
        self.id_ = id_
        self._store = store
        self._is_optional = is_optional
        self.forget_listing()

    @property
    def store(self) -> Store:
        """It is opened late, because that takes time, and needs optional packages."""
        if self.failure and not self._store:  # nothing is listed, so nothing is read
            return self._rescue_store
        self._store = self._store or create_store(self.run.config)
        return self._store

    @property
    def _rescue_store(self) -> Store:
        return LocalStore(self.run.config.resolve(RESCUE_DIR))

    def close(self) -> None:
        if self._store:
            self._store.close()

    def forget_listing(self) -> None:
        self.failure: OpsError | None = None
        self._manifests: list[Manifest] | None = None
        self._listing: Listing | None = None
        self._catalogs: dict[Hashable, Catalog] = {}

    @contextmanager
    def writing(self) -> Iterator[Store]:
        """Every change of the store goes through here."""
        if not self.is_own:
            raise OpsError(f"{self.store.where} is only read: it is another cluster's")
        if self.failure:
            raise self.failure
        try:
            yield self.store
        finally:
            self.forget_listing()

    # What the store has

    def manifests(self) -> list[Manifest]:
        """The backups of any cluster, the newest first. This is quicker than the whole
        ``listing``, and also works if only the rest of that fails."""
        self._try_read(self._read_manifests)
        return self._manifests or []

    def listing(self) -> Listing:
        is_new = self._listing is None
        listing = self._try_read(self._read_listing)
        if not listing:
            return Listing(self.store.where, missing_backup_reason=str(self.failure))
        if is_new and self._is_optional:
            if denial := listing.denial:
                self._continue_without("a part of the store", str(denial), denial.hint)
            elif reason := listing.missing_backup_reason:
                self._continue_without("what the store has lost", reason, MOUNT_HINT)
        return listing

    def require_store(self) -> None:
        """For a task whose source is the store: its error, if it cannot be listed."""
        if self.failure:
            raise self.failure
        self._read_listing()

    @property
    def no_access(self) -> OpsError | None:
        """Why the listing may lack backups that are whole."""
        denial = self.listing().denial
        return self.failure or denial

    def _read_manifests(self) -> list[Manifest]:
        if self._manifests is None:
            self._manifests = self.store.manifests()
        return self._manifests

    def _read_listing(self) -> Listing:
        if self._listing is None:
            backups = self._read_manifests()
            self._listing = read_listing(self.run.config, self.store, backups)
        return self._listing

    def _try_read(self, read: Callable[[], T]) -> T | None:
        if self.failure:  # each try may take a minute
            return None
        try:
            return read()
        except OpsError as error:
            if not self._is_optional:
                raise
            self.failure = error
            self._continue_without("the store", str(error), error.hint)
            return None

    def _continue_without(self, what: str, reason: str, hint: str) -> None:
        command = (
            "`inv snapshot.list`"  # after a restore, plain `latest` means its result
        )
        if self.id_:
            command = f"`inv restore {flags_of(Latest(self.id_))} --dry-run`"
        self.run.warn_and_continue(
            f"going on without {what}, which may have later writes: {reason}; when it is"
            f" back, this shows them: {command}",
            Reason(f"the store cannot be used ({reason})", hint),
        )

    def catalog(self, *ids: str) -> Catalog:
        """That of the store alone. ``ids``: more timelines of this cluster."""
        config = self.run.config
        own = frozenset(filter(None, [self.id_, *ids]))
        unsent = UnsentRecords.of(config)
        if (own, unsent) not in self._catalogs:
            listing = self.listing().with_records(unsent)
            catalog = catalog_of(listing, config, self.run.now(), own)
            self._catalogs[own, unsent] = catalog
        return self._catalogs[own, unsent]

    # What this machine has seen in it

    def health(self, running: Mapping[str, str] = {}) -> StoreHealth:
        """``running``: the timeline of each member that has answered."""
        catalog = self.catalog(*running.values())
        return StoreHealth(
            catalog,
            self.damage(catalog),
            running,
            self.run.now(),
            self._shortfall(catalog),
            ArchiverRecord.read(self.run.config),
        )

    def damage(self, catalog: Catalog) -> Damage:
        """The files that this machine is known not to be able to read."""
        unreadable = undecryptable_backups(catalog) | in_cold_storage(catalog)
        return Damage(self.scrub_record.damaged_in(catalog) | unreadable)

    @property
    def scrub_record(self) -> ScrubRecord:
        where = self.store.where
        return ScrubRecord.of(self.run.config, where) or ScrubRecord(store=where)

    @property
    def last_backup(self) -> LastBackup | None:
        return LastBackup.of(self.run.config, self.store.where)

    def refuse_other_store(self) -> None:
        """``Refused`` if the last backup is gone: a folder on a disk that is not
        mounted would be made anew on the disk below it."""
        if reason := self.listing().missing_backup_reason:
            message = f"no backup was made: {reason}"
            raise Refused(message, hint=MOUNT_HINT, kind="other-store")

    def add(self, snapshot: Path, manifest: Manifest, progress: Progress) -> Manifest:
        self.run.sync.require_recipients()
        with self.writing() as store:
            return store.add(snapshot, manifest, progress)

    def add_rescue(self, snapshot: Path, manifest: Manifest) -> Manifest:
        """Keep a snapshot of data that is about to be replaced. It is never deleted.

        What the store does not take stays on this machine. If that fails too, the hosts
        still have the data, because a restore only sets it aside.
        """
        ui = self.run.ui
        rescue = manifest.model_copy(update={"purpose": "rescue"})
        try:
            if (
                reason := self.listing().missing_backup_reason
            ):  # a mount would hide the file
                raise OpsError(reason)
            with ui.transfer("store") as progress:
                rescue = self.add(snapshot, rescue, progress)
        except OpsError as error:
            return self._keep_rescue_locally(snapshot, rescue, error)
        ui.line(f"{rescue.file} in {self.store.where}")
        return rescue

    def local_rescues(self) -> dict[str, Manifest]:
        """The rescue backups that the store has not taken, by their paths."""
        directory = self._rescue_store
        return {
            f"{directory.where}/{backup.file}": backup
            for backup in directory.manifests()
            if backup.purpose == "rescue"
        }

    def _keep_rescue_locally(
        self, snapshot: Path, rescue: Manifest, reason: OpsError
    ) -> Manifest:
        run = self.run
        directory = run.config.resolve(RESCUE_DIR)
        warning = f"the store has not taken {rescue.name}: {reason}"
        try:
            rescue = add_locally(run, directory, snapshot, rescue)
        except OpsError as error:
            run.warn_and_continue(
                f"{warning}; nor has this machine: {error}",
                Reason(
                    f"{rescue.name} is not kept, so only the hosts have that data",
                    "`inv snapshot.list --set-aside`",
                ),
            )
            return rescue
        path = directory / rescue.file
        run.warn_and_continue(
            f"{warning}; it is kept in {directory}",
            Reason(
                f"{path} has the data from before, and is only on this machine",
                f"move it and {rescue.document} to the store, or delete both",
            ),
        )
        return rescue

    def remember_backup(self, backup: Manifest) -> None:
        record = LastBackup(store=self.store.where, manifest=backup)
        record.try_write(self.run.config)

    def remember_window(self, catalog: Catalog) -> None:
        """Unless the store falls short: that must not be forgotten."""
        if not self._shortfall(catalog):
            window = KnownWindow(store=self.store.where, spans=stored_window(catalog))
            self._within_retention(window).try_write(self.run.config)

    def forget_expired_window(self) -> None:
        """Call it before old files are deleted: ``keep`` may be raised afterwards."""
        self._promised_window().try_write(self.run.config)

    def forget_window(self) -> None:
        KnownWindow(store=self.store.where).try_write(self.run.config)

    def _shortfall(self, catalog: Catalog) -> Reason | None:
        if catalog.listing.missing_backup_reason:
            return Reason(catalog.listing.missing_backup_reason, MOUNT_HINT)
        return self._promised_window().shortfall(catalog)

    def _promised_window(self) -> KnownWindow:
        where = self.store.where
        known = KnownWindow.of(self.run.config, where) or KnownWindow(store=where)
        return self._within_retention(known)

    def _within_retention(self, window: KnownWindow) -> KnownWindow:
        return window.within_retention(self.run.config, self.run.now())


def add_locally(
    run: Run, directory: Path, snapshot: Path, manifest: Manifest
) -> Manifest:
    """Save a backup in ``directory``, compressed and encrypted as in the store."""
    config = run.config
    store = CompressedStore(LocalStore(directory), config.backup, config.resolve)
    with run.ui.transfer("store") as progress:
        return store.add(snapshot, manifest, progress)


def open_repository(run: Run, id_: str = "") -> closing[Repository]:
    return closing(Repository(run, id_))
