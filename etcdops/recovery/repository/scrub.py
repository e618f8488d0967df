"""Reads stored files to find damage before a restore needs them, and remembers the
result on this machine."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import ClassVar

from etcdops.config.settings import Config
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.output import MIB, count
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Coverage, Damage
from etcdops.recovery.plan.planner import plan_or_none
from etcdops.recovery.repository.known_window import remember_window
from etcdops.recovery.repository.unreadable_files import (
    for_other_keys,
    in_cold_storage,
    present_key_since,
)
from etcdops.recovery.snapshots.stored import Latest
from etcdops.recovery.store.archive.file_names import STOP, ArchiveFile
from etcdops.recovery.store.archive.wal_archive import ArchiveReader, archive_files
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store, checked
from etcdops.remote.runs.local_record import LocalRecord
from etcdops.remote.runs.run import Run

File = Manifest | ArchiveFile
READ_AGAIN = 256 * MIB  # bytes that one scrub reads of files that were whole before
LARGE_AGAIN = timedelta(days=7)


class Scrubbed(LocalRecord):
    """By the name of each backup and segment in ``store``: when it was last found
    whole, or how it is damaged."""

    kind: ClassVar = "scrub"
    store: str
    whole: dict[str, datetime] = {}
    damaged: dict[str, str] = {}

    @classmethod
    def of(cls, config: Config, where: str) -> Scrubbed:
        last = cls.read(config)
        return last if last and last.store == where else cls(store=where)

    def save(self, config: Config) -> None:
        with suppress(OpsError):  # not everybody may write beside config.yaml
            self.write(config)


def known_damage(config: Config, catalog: Catalog) -> Damage:
    """The files of the store that this machine is known not to be able to read."""
    whole = for_other_keys(catalog) | in_cold_storage(catalog)
    return Damage(_found_damaged(config, catalog) | whole)


def _found_damaged(config: Config, catalog: Catalog) -> dict[str, str]:
    """What this machine has found of the files that the store still has."""
    damaged = Scrubbed.of(config, catalog.listing.where).damaged
    files = _own_files(catalog) if damaged else {}
    return {name: why for name, why in damaged.items() if name in files}


def scrub(run: Run, store: Store, catalog: Catalog) -> None:
    """Read all segments that are new or were damaged, and the backups under them. Then
    read some of the others again, beginning with those that have waited longest."""
    config = run.config
    remember_window(config, catalog, run.now())
    present = _own_files(catalog)
    last = Scrubbed.of(config, store.where)
    whole = {name: time for name, time in last.whole.items() if name in present}
    damaged = _found_damaged(config, catalog)
    Scrubbed(store=store.where, whole=whole, damaged=damaged).save(config)
    seen: set[str] = set()
    budget = READ_AGAIN
    read = 0
    # Another backup takes the place of a damaged one, and is read in the next turn.
    while names := {*_needed(catalog, known_damage(config, catalog)), *damaged} - seen:
        seen |= names
        files = [present[name] for name in sorted(names - whole.keys())]
        for name in sorted(names & whole.keys(), key=whole.__getitem__):
            # A large backup costs time and traffic, so it waits for longer.
            is_overdue = budget > 0 and run.now() - whole[name] > LARGE_AGAIN
            if present[name].size <= budget or is_overdue:
                files.append(present[name])
                budget -= present[name].size
        check_files(run, store, files, catalog)
        read += len(files)
    run.ui.line(f"{count(read, 'file')} of the store read")


def _own_files(catalog: Catalog) -> dict[str, File]:
    files: list[File] = [*catalog.own_backups]
    for timeline in catalog.timelines.values():
        files += timeline.archive
    return {file.name: file for file in files}


def _needed(catalog: Catalog, damage: Damage) -> set[str]:
    """The names of the files on which the recovery window and `latest` rest."""
    latest = plan_or_none(catalog, Latest(), damage)
    files: list[File] = [latest.base] if latest and latest.base else []
    for timeline in catalog.followed:
        files += [file for file in timeline.archive if file.kind != STOP]
        for wal in Coverage(timeline, damage).ranges:
            files += wal.bases[:1]
    return {file.name for file in files}


def check_files(
    run: Run, store: Store, files: Iterable[File], catalog: Catalog | None = None
) -> dict[str, str]:
    """Read these files. Returns how each damaged one is damaged, by its name.

    The ``catalog`` tells which segments are from before a change of the key.
    """
    key_since = present_key_since(catalog) if catalog else {}
    whole = {}
    damaged = {}
    no_key = ""
    for file in files:
        if (file.file if isinstance(file, Manifest) else file.path) in store.archived:
            continue  # it is not damaged, and ``known_damage`` names it
        try:
            _read(run.config, store, file, key_since.get(file.cluster_id, -1))
        except HostError:
            raise  # the server failed, which says nothing about the file
        except UsageError as error:
            no_key = error.message
        except OpsError as error:
            damaged[file.name] = error.message
        else:
            whole[file.name] = run.now()
    if no_key:
        run.ui.warn(f"encrypted segments cannot be checked here: {no_key}")
    last = Scrubbed.of(run.config, store.where)
    Scrubbed(
        store=store.where,
        whole={n: time for n, time in (last.whole | whole).items() if n not in damaged},
        damaged={
            n: why for n, why in (last.damaged | damaged).items() if n not in whole
        },
    ).save(run.config)
    return damaged


def _read(config: Config, store: Store, file: File, key_since: float) -> None:
    if isinstance(file, Manifest):
        deque(checked(store.read(file.file), file, lambda *_: None), maxlen=0)
        return
    try:
        ArchiveReader(config, store, [file], set()).check(file, key_since)
    except OpsError:
        if file in archive_files(store):  # else it has gone into a bundle meanwhile
            raise
