"""Copies backups that the members made by themselves from their hosts into the
store."""

from __future__ import annotations

from collections.abc import Iterable

from etcdops.errors import HostsFailed, OpsError, raise_local_error
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.repository.last_seen import (
    LastBackup,
)
from etcdops.recovery.repository.repository import open_repository
from etcdops.recovery.repository.timeline_switch import send_records
from etcdops.recovery.snapshots import backups_on_hosts
from etcdops.recovery.snapshots.read_trust import read_trust
from etcdops.recovery.store import workspace
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.remote.runs.run import Run


def collect(run: Run, wanted: Iterable[tuple[str, Manifest]]) -> None:
    """Copy these backups, each from the host that has it, verify them, and store them.

    One that is damaged or gone does not stop the others. ``HostsFailed`` names each of
    these at the end. A full disk of the control machine does.
    """
    failed: list[OpsError] = []
    with open_repository(run) as repository, run.ui.transfer("store") as progress:
        repository.refuse_other_store()
        for name, manifest in wanted:
            with workspace.workspace_for(run.config) as work:
                try:
                    path, _ = backups_on_hosts.copy(run, name, manifest, work)
                except HostsFailed as error:
                    raise_local_error(error.reasons)
                    failed += error.reasons
                    continue
                added = {
                    "entry": last_entry_in(path),  # which a host cannot read
                    "retention": RetentionSettings.of(run.config),
                    "trust": read_trust(run, [name]),
                }
                manifest = manifest.model_copy(update=added)
                stored = repository.add(path, manifest, progress)
                last = LastBackup.read(run.config)
                if not last or last.manifest.taken < stored.taken:
                    repository.remember_backup(stored)
                run.ui.line(f"{stored.name}, from {name}")
        send_records(repository)
    if failed:
        raise HostsFailed(failed)
