"""Copy scheduled backups from the hosts into the store."""

from collections.abc import Iterable
from pathlib import Path

from etcdops.errors import HostsFailed, OpsError, Unhealthy, raise_local_error
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.repository.last_seen import LastBackup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import send_records
from etcdops.recovery.snapshots import backups_on_hosts, witness
from etcdops.recovery.snapshots.read_trust import read_trust
from etcdops.recovery.store import workspace
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def collect(run: Run, wanted: Iterable[tuple[str, Manifest]]) -> None:
    """Fetch, verify and store each of the ``wanted`` (host name, manifest) pairs.

    A damaged or missing backup does not stop the others; all such failures are raised
    at the end as ``HostsFailed``, and a disputed backup as ``Unhealthy``. A local
    error, such as a full disk on the control machine, is raised immediately.
    """
    failed: list[OpsError] = []
    disputes: list[Unhealthy] = []
    collected: set[str] = set()
    repository = Repository(run)
    with run.ui.transfer("store") as progress:
        repository.refuse_other_store()
        for name, manifest in wanted:
            if manifest.name in collected:  # the hosts share their backup directory
                continue
            with workspace.workspace_for(run.config) as work:
                try:
                    path, _ = backups_on_hosts.copy(run, name, manifest, work)
                except HostsFailed as error:
                    raise_local_error(error.reasons)
                    failed += error.reasons
                    continue
                if dispute := _dispute(run, manifest, path):
                    disputes.append(dispute)
                added = {
                    "disputed": bool(dispute),
                    "entry": last_entry_in(path),  # a host cannot determine this
                    "retention": RetentionSettings.of(run.config),
                    "trust": read_trust(run, [name]),
                }
                manifest = manifest.model_copy(update=added)
                stored = repository.add(path, manifest, progress)
                collected.add(manifest.name)
                last = LastBackup.read(run.config)
                if not last or last.manifest.taken < stored.taken:
                    repository.remember_backup(stored)
                run.ui.line(f"{stored.name}, from {name}")
        send_records(repository)
    if failed:
        raise HostsFailed([*failed, *disputes])
    if disputes:
        raise disputes[0]


def _dispute(run: Run, manifest: Manifest, path: Path) -> Unhealthy | None:
    """Return an error if the other members have different data than the backup.

    The hosts' timers hash no member, so nothing has checked its values yet.
    """
    views = query_members(run, queries="health status")
    if not witness.candidates(views, manifest):
        return None
    by_member = witness.query(run, views, manifest, path)
    comparable = compare_data.without_incomparable_hashes(views, by_member)
    result = compare_data.compare(comparable, manifest.revision)
    if manifest.member not in result.bad:
        return None
    return Unhealthy(
        f"{manifest.name} is stored as disputed: {result.reason}",
        hint=compare_data.DIFFERS_HINT,
    )
