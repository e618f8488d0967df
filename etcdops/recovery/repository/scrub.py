"""Scrub the store: read its files to find damage before a restore needs them.

The results are saved on this machine, in a ``ScrubRecord``.

They only reduce what ``status`` reports as restorable, and a restore never trusts them.
If they were kept in the store, one machine with the wrong key could make all others
skip intact files.
"""

import hashlib
from collections import deque
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta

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
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.archive.bundles import read_ahead, read_archive_file
from etcdops.recovery.store.archive.file_names import STOP, ArchiveFile
from etcdops.recovery.store.archive.wal_archive import ArchiveReader, archive_files
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import AccessDenied, verified_chunks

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
    _save(repository, intact, damaged, last.digests)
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
    repository: Repository, files: Sequence[StoredFile], catalog: Catalog | None = None
) -> dict[str, str]:
    """Verify ``files``, record the results, and describe each damaged file by name.

    ``catalog`` identifies the segments that predate a change of the age key.
    """
    run = repository.run
    store = repository.store
    key_since = current_key_since(catalog) if catalog else {}
    # Files in cold storage cannot be read; ``Repository.damage`` reports them.
    files = [file for file in files if _path_of(file) not in store.archived]
    archive = _ArchiveCheck(repository, files, key_since)
    intact = {}
    damaged = {}
    key_error = ""
    denied = []
    for file in files:
        try:
            if isinstance(file, Manifest):
                chunks = verified_chunks(store.read(file.file), file, lambda *_: None)
                deque(chunks, maxlen=0)
            else:
                archive.check(file)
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
    if failed := [file for file in archive.files if file.name in damaged]:
        # Another run may have bundled or pruned them since the listing.
        for file in {*failed} - {*archive_files(store)}:
            del damaged[file.name]
    last = repository.scrub_record
    _save(
        repository,
        {
            name: time
            for name, time in (last.whole | intact).items()
            if name not in damaged
        },
        {
            name: reason
            for name, reason in (last.damaged | damaged).items()
            if name not in intact
        },
        archive.digests,
    )
    if denied:
        raise denied[0]
    return damaged


class _ArchiveCheck:
    """A verifier for archive files, which decrypts only new or changed ones.

    Decrypting the hundreds of segments in a bundle costs far more than hashing it.
    """

    def __init__(
        self,
        repository: Repository,
        files: Sequence[StoredFile],
        key_since: Mapping[str, float],
    ) -> None:
        self.files = [file for file in files if isinstance(file, ArchiveFile)]
        self.digests = dict(repository.scrub_record.digests)
        config = self._config = repository.run.config
        self._store = repository.store
        self._key_since = key_since
        self._source = read_ahead(repository.store, self.files)
        self._keys = sorted(
            AgeKeys(config.backup.age, config.resolve).identity_public_keys
        )

    def check(self, file: ArchiveFile) -> None:
        """Raise ``OpsError`` if ``file`` is damaged or cannot be decrypted."""
        content = read_archive_file(self._source, file)
        key_since = self._key_since.get(file.cluster_id, -1)
        # An unchanged file becomes unreadable if its key is removed from the identity.
        digest = hashlib.sha256(f"{self._keys} {key_since}\n".encode() + content)
        if self.digests.get(file.name) != digest.hexdigest():
            reader = ArchiveReader(self._config, self._store, [file], set())
            reader.check(file, content, key_since)
            self.digests[file.name] = digest.hexdigest()


def _path_of(file: StoredFile) -> str:
    return file.file if isinstance(file, Manifest) else file.path


def _save(
    repository: Repository,
    intact: dict[str, datetime],
    damaged: dict[str, str],
    digests: Mapping[str, str],
) -> None:
    ScrubRecord(
        store=repository.store.where,
        whole=intact,
        damaged=damaged,
        digests={name: digests[name] for name in intact if name in digests},
    ).try_write(repository.run.config)
