"""Access a cluster's store, its catalog, and this machine's records of it.

Store failures are handled here. A store that cannot be listed appears empty unless the
task calls ``require_store``, so that a restore can still use its other sources. The
store is listed on first use, and again only after a write.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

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
from etcdops.recovery.store.factory import store_of
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.run import Run

RESCUE_DIR = ".etcdops/rescues"  # for rescues that could not be stored


class Repository:
    """A cluster's store, with a cached listing.

    The store is listed on first use, and again after each write or ``forget_listing``.

    Pass ``is_optional`` if the task can get its data elsewhere. A store that cannot be
    listed then causes only a warning, and is treated as empty and unwritable.

    Attributes:
        id_: The cluster ID, or '' if unknown.
        takes_over: A restore may supersede a cluster that still writes to the store.
        failure: The error that prevented listing an optional store, if any.
    """

    is_own = True  # False for the store of a different cluster

    def __init__(
        self,
        run: Run,
        id_: str = "",
        store: Store | None = None,
        *,
        is_optional: bool = False,
        takes_over: bool = False,
    ) -> None:
        self.run = run
        self.id_ = id_
        self.takes_over = takes_over
        self._store = store
        self._is_optional = is_optional
        self.forget_listing()

    @property
    def store(self) -> Store:
        """The store, opened lazily because that is slow and may need extra packages."""
        # Return a placeholder. The listing is empty, so no file is read from it.
        if self.failure and not self._store:
            return self._rescue_store
        self._store = self._store or store_of(self.run)
        return self._store

    @property
    def _rescue_store(self) -> Store:
        return LocalStore(self.run.config.resolve(RESCUE_DIR))

    def forget_listing(self) -> None:
        self.failure: OpsError | None = None
        self._manifests: list[Manifest] | None = None
        self._listing: Listing | None = None
        self._catalogs: dict[Hashable, Catalog] = {}

    @contextmanager
    def writing(self) -> Iterator[Store]:
        """Yield the store for writing, and discard the cached listing afterward."""
        if not self.is_own:
            raise OpsError(
                f"cannot write to {self.store.where}: it is another cluster's store"
            )
        if self.failure:
            raise self.failure
        try:
            yield self.store
        finally:
            self.forget_listing()

    # The contents of the store

    def manifests(self) -> list[Manifest]:
        """Return the backups of all clusters in the store, newest first.

        This is faster than ``listing``, and works even if the rest of the store cannot
        be listed.
        """
        self._try_read(self._read_manifests)
        return self._manifests or []

    def listing(self) -> Listing:
        is_new = self._listing is None
        listing = self._try_read(self._read_listing)
        if not listing:
            return Listing(self.store.where, missing_backup_reason=str(self.failure))
        if is_new and self._is_optional:
            if denial := listing.denial:
                self._continue_without("part of the store", str(denial), denial.hint)
            elif reason := listing.missing_backup_reason:
                self._continue_without("the store's missing files", reason, MOUNT_HINT)
        return listing

    def require_store(self) -> None:
        """Raise an error if the store cannot be listed, even if it is optional."""
        if self.failure:
            raise self.failure
        self._read_listing()

    @property
    def no_access(self) -> OpsError | None:
        """The access error, if any, that may hide intact backups from the listing."""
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

    def _try_read[T](self, read: Callable[[], T]) -> T | None:
        if self.failure:  # do not retry: each attempt can take a minute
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
        """Warn that ``what`` is unavailable, and show how to check it for later writes.

        The suggested command names the timeline, because after a restore a plain
        ``latest`` refers to the restored cluster.
        """
        command = "`inv snapshot.list`"
        if self.id_:
            command = f"`inv restore {flags_of(Latest(self.id_))} --dry-run`"
        self.run.warn_and_continue(
            f"continuing without {what}, which may contain later writes: {reason};"
            f" once that is fixed, check for later writes: {command}",
            Reason(f"the store cannot be used ({reason})", hint),
        )

    def catalog(self, *ids: str) -> Catalog:
        """Return the catalog of the store, without any data from the hosts.

        ``ids`` are additional timelines that are known to belong to this cluster.
        """
        config = self.run.config
        own = frozenset(filter(None, [self.id_, *ids]))
        unsent = UnsentRecords.of(config)
        if (own, unsent) not in self._catalogs:
            listing = self.listing().with_records(unsent)
            catalog = catalog_of(listing, config, self.run.now(), own)
            self._catalogs[own, unsent] = catalog
        return self._catalogs[own, unsent]

    # This machine's records of the store

    def health(self, running: Mapping[str, str] = {}) -> StoreHealth:
        """Assess the store, given the timeline of each member that responded."""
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
        """Return the files known to be damaged or unreadable on this machine."""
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
        """Raise ``Refused`` if this machine's last backup is missing from the store.

        The store's disk may not be mounted, in which case a backup would recreate the
        directory on the underlying file system.
        """
        if reason := self.listing().missing_backup_reason:
            message = f"no backup was made: {reason}"
            raise Refused(message, hint=MOUNT_HINT, kind="other-store")

    def add(self, snapshot: Path, manifest: Manifest, progress: Progress) -> Manifest:
        self.run.sync.require_recipients()
        with self.writing() as store:
            return store.add(snapshot, manifest, progress)

    def add_rescue(
        self, snapshot: Path, manifest: Manifest, *, is_required: bool = False
    ) -> Manifest:
        """Store a rescue: a snapshot of data that is about to be replaced.

        Retention never deletes a rescue. If it cannot be stored, keep it on this
        machine instead. If that fails too, raise ``OpsError`` only if it
        ``is_required``: the hosts still have the data, as a restore only sets it aside.
        """
        ui = self.run.ui
        rescue = manifest.model_copy(update={"purpose": "rescue"})
        try:
            # The disk may be unmounted, and mounting it would hide the new file.
            if reason := self.listing().missing_backup_reason:
                raise OpsError(reason)
            with ui.transfer("store") as progress:
                rescue = self.add(snapshot, rescue, progress)
        except OpsError as error:
            return self._keep_rescue_locally(snapshot, rescue, error, is_required)
        ui.line(f"{rescue.file} in {self.store.where}")
        return rescue

    def local_rescues(self) -> dict[str, Manifest]:
        """Return the rescues that are kept on this machine, by path."""
        directory = self._rescue_store
        return {
            f"{directory.where}/{backup.file}": backup
            for backup in directory.manifests()
            if backup.purpose == "rescue"
        }

    def _keep_rescue_locally(
        self, snapshot: Path, rescue: Manifest, reason: OpsError, is_required: bool
    ) -> Manifest:
        run = self.run
        directory = run.config.resolve(RESCUE_DIR)
        warning = f"could not add {rescue.name} to the store: {reason}"
        try:
            rescue = add_locally(run, directory, snapshot, rescue)
        except OpsError as error:
            warning += f"; could not save it on this machine either: {error}"
            if is_required:
                raise OpsError(warning) from None
            run.warn_and_continue(
                warning,
                Reason(
                    f"{rescue.name} was not saved, so that data is only on the hosts",
                    "`inv snapshot.list --set-aside`",
                ),
            )
            return rescue
        path = directory / rescue.file
        run.warn_and_continue(
            f"{warning}; it is kept in {directory}",
            Reason(
                f"{path} contains the previous data, and exists only on this machine",
                f"move it and {rescue.document} to the store, or delete both",
            ),
        )
        return rescue

    def remember_backup(self, backup: Manifest) -> None:
        record = LastBackup(store=self.store.where, manifest=backup)
        record.try_write(self.run.config)

    def remember_window(self, catalog: Catalog) -> None:
        """Record the recovery window, unless that would hide a loss of files."""
        if not self._shortfall(catalog):
            window = KnownWindow(store=self.store.where, spans=stored_window(catalog))
            self._within_retention(window).try_write(self.run.config)

    def forget_expired_window(self) -> None:
        """Trim the recorded window to ``backup.continuous.keep``.

        Call this before deleting old files. Otherwise, raising ``keep`` later would
        make them look lost.
        """
        self._promised_window().try_write(self.run.config)

    def forget_window(self) -> None:
        KnownWindow(store=self.store.where).try_write(self.run.config)

    def _shortfall(self, catalog: Catalog) -> Reason | None:
        """Return a warning if files that this machine saw in the store are missing."""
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
