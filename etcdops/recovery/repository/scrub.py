"""Scrub the store: read its files to find damage before a restore needs them.

The results are saved on this machine, in a ``ScrubRecord``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from datetime import timedelta

from etcdops.config.settings import Config
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.output import MIB, count
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Coverage, Damage
from etcdops.recovery.plan.planner import plan_or_none
from etcdops.recovery.repository.last_seen import (
    ScrubRecord,
)
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.unreadable_files import (
    current_key_since,
)
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.archive.file_names import STOP, ArchiveFile
from etcdops.recovery.store.archive.wal_archive import ArchiveReader, archive_files
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import AccessDenied, Store, verified_chunks

StoredFile = Manifest | ArchiveFile
RECHECK_BUDGET = 256 * MIB  # bytes of already verified files to reread per scrub
LARGE_FILE_RECHECK_INTERVAL = timedelta(days=7)


def scrub(repository: Repository) -> None:
    """Verify the files that a restore depends on.

    Always read files that are new or were damaged. Then reread others, least recently
    verified first, until ``RECHECK_BUDGET`` is used up. An overdue file may exceed it.
    """
    run = repository.run
    catalog = repository.catalog()
    repository.remember_window(catalog)
    stored = catalog.own_files
    last = repository.scrub_record
    intact = {name: time for name, time in last.whole.items() if name in stored}
    damaged = last.damaged_in(catalog)
    ScrubRecord(store=last.store, whole=intact, damaged=damaged).try_write(run.config)
    seen: set[str] = set()
    budget = RECHECK_BUDGET
    read = 0
    # If a backup is damaged, a restore would use a different one, which the next
    # iteration reads.
    while (
        names := {*_needed_files(catalog, repository.damage(catalog)), *damaged} - seen
    ):
        seen |= names
        files = [stored[name] for name in sorted(names - intact.keys())]
        for name in sorted(names & intact.keys(), key=intact.__getitem__):
            # A backup that exceeds the remaining budget is expensive to read, so it is
            # rechecked less often.
            is_overdue = (
                budget > 0 and run.now() - intact[name] > LARGE_FILE_RECHECK_INTERVAL
            )
            if stored[name].size <= budget or is_overdue:
                files.append(stored[name])
                budget -= stored[name].size
        check_files(repository, files, catalog)
        read += len(files)
    run.ui.line(f"read {count(read, 'file')} from the store")


def _needed_files(catalog: Catalog, damage: Damage) -> set[str]:
    """Return the names of the files that the recovery window and `latest` depend on."""
    latest = plan_or_none(catalog, Latest(), damage)
    files: list[StoredFile] = [latest.base] if latest and latest.base else []
    for timeline in catalog.followed:
        files += [file for file in timeline.archive if file.kind != STOP]
        for wal in Coverage(timeline, damage).ranges:
            files += wal.bases[:1]
    return {file.name for file in files}


def check_files(
    repository: Repository, files: Iterable[StoredFile], catalog: Catalog | None = None
) -> dict[str, str]:
    """Verify ``files``, record the results, and describe each damaged file by name.

    ``catalog`` identifies the segments that predate a change of the age key.
    """
    run = repository.run
    store = repository.store
    key_since = current_key_since(catalog) if catalog else {}
    intact = {}
    damaged = {}
    key_error = ""
    denied = []
    for file in files:
        if (file.file if isinstance(file, Manifest) else file.path) in store.archived:
            continue  # in cold storage, which ``Repository.damage`` reports
        try:
            _verify_file(run.config, store, file, key_since.get(file.cluster_id, -1))
        except HostError:
            raise  # a server failure does not mean that the file is damaged
        except AccessDenied as error:
            denied.append(error)
        except UsageError as error:
            key_error = error.message
        except OpsError as error:
            damaged[file.name] = error.message
        else:
            intact[file.name] = run.now()
    if key_error:
        run.ui.warn(f"encrypted segments cannot be checked here: {key_error}")
    last = repository.scrub_record
    ScrubRecord(
        store=store.where,
        whole={
            name: time
            for name, time in (last.whole | intact).items()
            if name not in damaged
        },
        damaged={
            name: reason
            for name, reason in (last.damaged | damaged).items()
            if name not in intact
        },
    ).try_write(run.config)
    if denied:
        raise denied[0]
    return damaged


def _verify_file(
    config: Config, store: Store, file: StoredFile, key_since: float
) -> None:
    if isinstance(file, Manifest):
        deque(verified_chunks(store.read(file.file), file, lambda *_: None), maxlen=0)
        return
    try:
        ArchiveReader(config, store, [file], set()).check(file, key_since)
    except OpsError:
        if file in archive_files(store):  # otherwise it was just moved into a bundle
            raise
