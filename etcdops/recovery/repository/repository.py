"""The store of a cluster, its catalog, and what this machine has seen in it."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

from etcdops.errors import Reason, Refused
from etcdops.output import Progress
from etcdops.recovery.plan.catalog import Catalog, Listing, catalog_of
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.recovery_window import stored_window
from etcdops.recovery.repository.listing import UnsentRecords, read_listing
from etcdops.recovery.repository.seen_here import (
    MOUNT_IT,
    KnownWindow,
    LastBackup,
    Scrubbed,
)
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.repository.unreadable_files import for_other_keys, in_cold_storage
from etcdops.recovery.store.choose import store_of
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.archiver_record import LastTry
from etcdops.remote.runs.run import Run


class Repository:
    """It lists the store when that is first needed, and again only after it has been
    written to. ``id_`` is the id of this cluster, if known."""

    def __init__(self, run: Run, id_: str = "", store: Store | None = None) -> None:
        self.run = run
        self.id_ = id_
        self._store = store
        self.forget_listing()

    @property
    def store(self) -> Store:
        """It is opened late, because that takes time, and needs optional packages."""
        self._store = self._store or store_of(self.run.config)
        return self._store

    def close(self) -> None:
        if self._store:
            self._store.close()

    def forget_listing(self) -> None:
        self._manifests: list[Manifest] | None = None
        self._listing: Listing | None = None
        self._catalogs: dict[Hashable, Catalog] = {}

    @contextmanager
    def writing(self) -> Iterator[Store]:
        """Every change of the store goes through here."""
        try:
            yield self.store
        finally:
            self.forget_listing()

    # What the store has

    def manifests(self) -> list[Manifest]:
        """The backups of any cluster, the newest first. This is quicker than the whole
        ``listing``."""
        if self._manifests is None:
            self._manifests = self.store.manifests()
        return self._manifests

    def listing(self) -> Listing:
        if self._listing is None:
            self._listing = read_listing(self.run.config, self.store, self.manifests())
        return self._listing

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
            LastTry.read(self.run.config),
        )

    def damage(self, catalog: Catalog) -> Damage:
        """The files that this machine is known not to be able to read."""
        whole = for_other_keys(catalog) | in_cold_storage(catalog)
        return Damage(self.scrubbed.damaged_in(catalog) | whole)

    @property
    def scrubbed(self) -> Scrubbed:
        where = self.store.where
        return Scrubbed.of(self.run.config, where) or Scrubbed(store=where)

    @property
    def last_backup(self) -> LastBackup | None:
        return LastBackup.of(self.run.config, self.store.where)

    def refuse_other_store(self) -> None:
        """``Refused`` if the last backup is gone: a folder on a disk that is not
        mounted would be made anew on the disk below it."""
        if why := self.listing().why_gone:
            message = f"no backup was made: {why}"
            raise Refused(message, hint=MOUNT_IT, kind="other-store")

    def add(self, snapshot: Path, manifest: Manifest, progress: Progress) -> Manifest:
        with self.writing() as store:
            return store.add(snapshot, manifest, progress)

    def remember_backup(self, backup: Manifest) -> None:
        record = LastBackup(store=self.store.where, manifest=backup)
        record.try_to_write(self.run.config)

    def remember_window(self, catalog: Catalog) -> None:
        """Unless the store falls short: that must not be forgotten."""
        if not self._shortfall(catalog):
            window = KnownWindow(store=self.store.where, spans=stored_window(catalog))
            self._within_keep(window).try_to_write(self.run.config)

    def forget_expired_window(self) -> None:
        """Call it before old files are deleted: ``keep`` may be raised afterwards."""
        self._promised_window().try_to_write(self.run.config)

    def forget_window(self) -> None:
        KnownWindow(store=self.store.where).try_to_write(self.run.config)

    def _shortfall(self, catalog: Catalog) -> Reason | None:
        if catalog.listing.why_gone:
            return Reason(catalog.listing.why_gone, MOUNT_IT)
        return self._promised_window().shortfall(catalog)

    def _promised_window(self) -> KnownWindow:
        where = self.store.where
        known = KnownWindow.of(self.run.config, where) or KnownWindow(store=where)
        return self._within_keep(known)

    def _within_keep(self, window: KnownWindow) -> KnownWindow:
        return window.within_keep(self.run.config, self.run.now())


def open_repository(run: Run, id_: str = "") -> closing[Repository]:
    return closing(Repository(run, id_))
