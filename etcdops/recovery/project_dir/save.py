"""Add a record to the store when the project directory or the hosts have changed."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from etcdops import paths
from etcdops.config.settings import BackupSection, Config
from etcdops.config.types import LOCAL_ADDRESSES
from etcdops.errors import OpsError
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import Origin, store_settings
from etcdops.recovery.project_dir.history import NO_PKI_METADATA, History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import ProjectRecord, digest_of, digests
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.read_trust import read_trust
from etcdops.recovery.store.address import init_command, store_address
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.manifest import FILE_NAME
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.run import Run

TIMERS = {
    "snapshot.schedule": paths.BACKUP_TIMER,
    "export-metrics": paths.METRICS_TIMER,
}
PRINT_EXISTING_PATHS = 'for path; do [ ! -e "$path" ] || echo "$path"; done'
# A new record is needed only if one of these fields changes.
SIGNIFICANT_FIELDS = {"facts", "timers", "trust"}


def has_backup(config: Config, store: Store) -> bool:
    """Return whether the store has a backup of this cluster.

    If it has none, it may be an empty mount point, where no record should be written.
    """
    names = filter(None, map(FILE_NAME.fullmatch, store.files()))
    return any(name["cluster"] == config.cluster.name for name in names)


def observe_hosts(run: Run, config: Config) -> dict[str, Any]:
    """Return the record fields that describe the hosts, using those that respond."""
    locked = run.operation.lock.hosts if run.operation else run.names
    names = [name for name in run.names if name in locked and name in config.names]
    observed: dict[str, Any] = {}
    if trust := read_trust(run, names):
        observed["trust"] = trust
    if config.backup.include_folder:
        markers = (paths.IDENTITY, paths.ADOPTED)
        results = run.fleet.try_all(
            lambda host: (
                host.run(PRINT_EXISTING_PATHS, *markers, *TIMERS.values()).stdout
            ),
            names,
        )
        existing = "".join(results.values()).split()
        if any(path in existing for path in markers):  # destroy removes the markers
            observed["timers"] = tuple(
                task for task in TIMERS if TIMERS[task] in existing
            )
    return observed


def save(
    repository: Repository,
    comparison: StoreComparison,
    observed: Mapping[str, Any],
    *,
    with_copy: bool,
    replaces_cas: bool = False,
) -> None:
    """Add a record if there is anything new to store.

    Args:
        observed: The result of ``observe_hosts``.
        with_copy: Store the directory's files as well as its PKI metadata.
        replaces_cas: The hosts have just received this directory's CAs, so treat them
            as current even if the store has different ones.
    """
    directory = comparison.directory
    config = directory.config
    known = comparison.stored_facts
    if replaces_cas and directory.facts.is_missing_cas_of(known):
        known = NO_PKI_METADATA
    previous = _successor(comparison)
    record = previous.model_copy(update=observed)
    revoked = record.trust.revoked if "trust" in observed and record.trust else ()
    facts = directory.facts.merged_with(known).merged_with(PkiMetadata(revoked=revoked))
    record = record.model_copy(update={"facts": facts})
    with_copy &= directory.is_included and not directory.facts.is_missing_cas_of(known)
    is_turned_off = _has_turned_copies_off(comparison)
    ends_copies = is_turned_off and not comparison.have_copies_ended
    if is_turned_off and directory.origin.number <= comparison.history.number:
        # Advance the origin past our own ``ends_copies`` record. Otherwise that record
        # would block this directory from enabling backup.include_folder again.
        number = record.number + 1 if ends_copies else record.number
        directory.origin.model_copy(update={"number": number}).write(directory.pki)
    has_changed = record.model_dump(include=SIGNIFICANT_FIELDS) != previous.model_dump(
        include=SIGNIFICANT_FIELDS
    )
    if not (with_copy or ends_copies or has_changed):
        return

    catalog = repository.catalog()
    _require_stored_hosts(config, catalog)
    fields: dict[str, Any] = {"ends_copies": ends_copies}
    if "trust" in observed:
        backups = (
            backup for backup in catalog.own_backups if backup.purpose == "backup"
        )
        fields["trust_after"] = next((backup.name for backup in backups), "")
    if with_copy:
        fields["digest"] = digest_of(directory.files)
        fields["encrypted"] = records.encrypt(directory.files, directory.keys)
    record = record.model_copy(update=fields)
    path = records.add_record(repository.store, record, directory.keys)
    if with_copy:
        record_origin(comparison, path, record.number)
        _announce_move(repository.run, comparison, path)
        _warn_about_race(repository, comparison, path)


def record_store_settings(comparison: StoreComparison) -> None:
    """Add the store settings to an origin written by 0.2.0.

    They are needed to detect a later move of the store.
    """
    directory = comparison.directory
    origin = directory.origin
    if origin.store is None and comparison.history.find(origin.path):
        update = {"store": store_settings(directory.config)}
        with suppress(OpsError, OSError):  # the directory may be read-only
            origin.model_copy(update=update).write(directory.pki)


def record_origin(comparison: StoreComparison, path: str, number: int) -> None:
    """Record that the directory matches the copy at ``path``."""
    directory = comparison.directory
    Origin(
        path=path,
        number=number,
        files=digests(directory.files),
        store=store_settings(directory.config),
    ).write(directory.pki)


def _successor(comparison: StoreComparison) -> ProjectRecord:
    """Return the next record as it would be if nothing had changed."""
    directory = comparison.directory
    newest = comparison.history.newest
    return ProjectRecord(
        cluster=directory.config.cluster.name,
        number=max(comparison.history.number, directory.origin.number) + 1,
        facts=comparison.stored_facts,
        parent=_parent(comparison),
        recipients=directory.keys.public_keys,
        timers=newest.timers if newest else None,
        trust=newest.trust if newest else None,
        trust_after=newest.trust_after if newest else "",
    )


def _parent(comparison: StoreComparison) -> str:
    """Return the path of the newest copy that the operator has not rejected."""
    if comparison.newer_copy:
        return comparison.newer_copy.path
    newest = comparison.copy.path if comparison.copy else ""
    return comparison.directory.origin.path or newest


def _has_turned_copies_off(comparison: StoreComparison) -> bool:
    directory = comparison.directory
    copy = comparison.copy
    if directory.config.backup.include_folder:
        return False
    return bool(copy and copy.path == directory.origin.path and copy.record.recipients)


def _require_stored_hosts(config: Config, catalog: Catalog) -> None:
    """Raise ``OpsError`` if the store's cluster shares no host with ``config``.

    This keeps the directory of a rehearsal from replacing the real cluster's copy.
    """
    chosen = catalog.history.chosen
    addresses = {address for id_ in chosen for address in catalog.addresses_of(id_)}
    addresses -= {*LOCAL_ADDRESSES}  # an adopted single member may have such a peer URL
    if addresses and addresses.isdisjoint(config.peer_hosts):
        raise OpsError(
            f"the store's cluster {config.cluster.name} is at"
            f" {', '.join(sorted(addresses))}, and a directory with different hosts is"
            " accepted only after a restore to those hosts or a backup from them"
        )


def _warn_about_race(
    repository: Repository, comparison: StoreComparison, path: str
) -> None:
    """Warn if a conflicting copy was stored since the comparison.

    This can happen because not every run holds the cluster lock. Of two concurrent
    writers, at least the later one sees the other's copy.
    """
    directory = comparison.directory
    for copy in History.read(directory, repository.store).copies:
        is_rival = copy.record.parent != path and not comparison.history.find(copy.path)
        if is_rival and copy.record.digest != digest_of(directory.files):
            repository.run.ui.warn(
                f"another directory stored {copy.path} at the same time, so the store's"
                " newest copy is missing the changes of one of them; in both"
                f" directories: `inv {init_command(directory.config)}`"
            )


def _announce_move(run: Run, comparison: StoreComparison, path: str) -> None:
    """If the store has moved, leave a notice in the old one for other directories."""
    directory = comparison.directory
    config = directory.config
    origin = directory.origin
    if origin.store in (None, store_settings(config)):
        return
    location = dict(BackupSection.model_validate(origin.store))
    backup = config.backup.model_copy(
        update={key: location[key] for key in ("dir", "s3", "sftp")}
    )
    old_config = config.model_copy(update={"backup": backup})
    try:
        with open_store(old_config) as store:
            old = StoreComparison.read(old_config, store)
            # A different mount point or login may lead to the same store.
            if old.history.find(origin.path) and not old.history.find(path):
                moved = {"moved_to": store_address(config)}
                notice = _successor(old).model_copy(update=moved)
                records.add_record(store, notice, directory.keys)
    except OpsError as error:
        run.ui.warn(
            f"could not leave a notice in the previous store: {error}; if the store has"
            f" moved, run in all other directories: `inv {init_command(config)}`"
        )
