"""Take a cluster's first scheduled backup without waiting for the timer.

A member's WAL can only be replayed on top of a backup, so point-in-time recovery is not
possible until the first one exists.
"""

from etcdops.errors import OpsError
from etcdops.formats.etcd.quorum_and_leader import cluster_id_of
from etcdops.recovery.snapshots.backups_on_hosts import manifests_by_host
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.backup_units import backup_timeout
from etcdops.remote.hosts.facts import Facts, views_of
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step

# Run the backup service to completion, and print the reason if it fails.
START = r"""
started=$(date +%s.%N)
systemctl start etcdops-backup.service 2>/dev/null && exit
timeout 5 journalctl --sync # on a busy host the journal is written late
journalctl --unit=etcdops-backup.service --output=cat --since="@$started" |
    sed -n 's/^backup failed: //p' | tail -n 1 | grep . ||
    echo "the service failed ($(systemctl show --value -p Result etcdops-backup))"
"""
CHANGE = (
    "systemctl start etcdops-backup  (the first backup, if it is this member's turn)"
)


def first_backup(run: Run, facts: Facts) -> Step:
    """Return the step that takes the first backup.

    The step is empty if there is no quorum, or if a host already has a backup with the
    current cluster ID.
    """
    serving = {name: view for name, view in views_of(facts).items() if view.has_quorum}
    id_ = cluster_id_of(serving)
    if not id_:
        run.ui.warn(
            "there is no quorum, so the first backup cannot be taken now; `inv status`"
        )
    names = list(serving) if id_ and not _backup_on_hosts(run, id_) else []
    return Step.on(names, CHANGE, lambda: _take_first_backup(run, names, id_))


def _take_first_backup(run: Run, names: list[str], id_: str) -> None:
    run.ui.step("Take the first backup")
    timeout = backup_timeout(run.config) + run.timeout
    failures = run.fleet.all(
        lambda host: host.run(START, timeout=timeout).stdout, names
    )
    backup = _backup_on_hosts(run, id_)
    if not backup:
        reasons = [
            f"{name}: {reason.strip()}" for name, reason in failures.items() if reason
        ]
        reason = "; ".join(reasons) or "no member took it"
        raise OpsError(
            f"backups are scheduled, but the first one failed: {reason}",
            hint=(
                "check the log on that host: `journalctl -u etcdops-backup`; then"
                " `inv snapshot.schedule`"
            ),
        )
    run.ui.line(f"{backup.name} is on {backup.member}")


def _backup_on_hosts(run: Run, id_: str) -> Manifest | None:
    for backups in manifests_by_host(run).values():
        for backup in backups:
            if backup.cluster_id == id_:
                return backup
    return None
