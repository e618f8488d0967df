"""Add a record to the store when the project directory or the hosts have changed."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from etcdops import paths
from etcdops.config.settings import BackupSection, Config
from etcdops.config.types import LOCAL_ADDRESSES
from etcdops.errors import OpsError
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import store_settings
from etcdops.recovery.project_dir.history import NO_PKI_METADATA
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import CONFIG, ProjectRecord, digest_of
from etcdops.recovery.project_dir.update import Copy, origin_fields
from etcdops.recovery.snapshots.read_trust import read_trust
from etcdops.recovery.store.address import init_command, store_address
from etcdops.recovery.store.factory import open_store, store_of
from etcdops.recovery.store.manifest import FILE_NAME
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.run import Run

if TYPE_CHECKING:
    from etcdops.recovery.plan.catalog import Catalog

TIMERS = {
    "snapshot.schedule": paths.BACKUP_TIMER,
    "export-metrics": paths.METRICS_TIMER,
}
PRINT_EXISTING_PATHS = 'for path; do [ ! -e "$path" ] || echo "$path"; done'


class OtherHosts(OpsError):
    """The store's cluster runs on entirely different hosts."""


def has_backup(config: Config, store: Store) -> bool:
    """Return whether the store has a backup of this cluster.

    If it has none, it may be an empty mount point, where no record should be written.
    """
    names = filter(None, map(FILE_NAME.fullmatch, store.files()))
    return any(name["cluster"] == config.cluster.name for name in names)


def observe_hosts(run: Run, config: Config) -> dict[str, Any]:
    """Return the record fields that describe the hosts, using those that respond."""
    locked = run.operation.lock.hosts if run.operation else run.names
    if not locked:
        return {}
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
    run: Run,
    comparison: StoreComparison,
    observed: Mapping[str, Any],
    copy: Copy | None,
    *,
    replaces_cas: bool = False,
) -> str:
    """Add a record if there is anything new to store; return its path if it is a copy.

    Args:
        observed: The result of ``observe_hosts``.
        copy: The files to store as well as the directory's PKI metadata.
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
    if directory.facts.is_missing_cas_of(known):
        copy = None
    if record == previous and not copy:
        return ""

    from etcdops.recovery.repository.repository import Repository  # slow to import

    catalog = Repository(run).catalog()
    _require_stored_hosts(config, catalog)
    fields: dict[str, Any] = {}
    if "trust" in observed:
        backups = (
            backup for backup in catalog.own_backups if backup.purpose == "backup"
        )
        fields["trust_after"] = next((backup.name for backup in backups), "")
    if copy:
        fields["digest"] = digest_of(copy.files)
        fields["encrypted"] = records.encrypt(copy.files, directory.keys)
        fields["version"] = copy.version
        fields["owner"] = copy.owner
        fields["commits"] = comparison.update.commits
        fields["ends_copies"] = not directory.is_included
    record = record.model_copy(update=fields)
    stored = records.add_record(store_of(run), record, directory.keys)
    if not copy:
        return ""
    update = comparison.update
    if not update.changed and not update.merge.conflicts:
        files = {**copy.files, CONFIG: directory.files[CONFIG]}
        update.write_origin(update.own_version, **origin_fields(stored, files, config))
    _announce_move(run, comparison, stored.path)
    return stored.path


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


def _require_stored_hosts(config: Config, catalog: Catalog) -> None:
    """Raise ``OtherHosts`` if the store's cluster shares no host with ``config``.

    This keeps the directory of a rehearsal from replacing the real cluster's copy.
    """
    chosen = catalog.history.chosen
    addresses = {address for id_ in chosen for address in catalog.addresses_of(id_)}
    addresses -= {*LOCAL_ADDRESSES}  # an adopted single member may have such a peer URL
    if addresses and addresses.isdisjoint(config.peer_hosts):
        raise OtherHosts(
            f"the store's cluster {config.cluster.name} is at"
            f" {', '.join(sorted(addresses))}, and a directory with different hosts is"
            " accepted only after a restore to those hosts, or a backup and a deploy"
            " on them"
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
