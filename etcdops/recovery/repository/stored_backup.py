"""Resolve an argument to one backup in the store, without fetching it."""

from etcdops.errors import UsageError
from etcdops.recovery.plan import planner
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.manifest import Manifest, backup_name


def name_of_backup(repository: Repository, word: str) -> str:
    """Return the backup name for a name, the name of one of its files, or `latest`."""
    if word != Latest.word:
        return backup_name(word)
    catalog = repository.catalog()
    return planner.latest_backup(catalog, planner.chosen_timeline(catalog)).name


def stored_backup(repository: Repository, name: str) -> Manifest:
    """Return the complete backup called ``name``, or raise ``OpsError``."""
    store = repository.store
    for backup in repository.manifests():
        if backup.name == name:
            return backup
    store.raise_if_skipped(name)
    raise UsageError(
        f"'{name}' is not a backup in {store.where}", hint="`inv snapshot.list`"
    )
