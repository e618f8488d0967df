"""snapshot.list: shows the backups in the store."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime

from etcdops.backup.latest import describe_age
from etcdops.backup.log.file_names import StoredFile
from etcdops.backup.log.reach import Reach
from etcdops.backup.log.stored_log import log_files
from etcdops.backup.manifest import Manifest
from etcdops.backup.missing_writes import known_loss
from etcdops.backup.of_this_cluster import has_our_address, own_backups
from etcdops.backup.schedule_status import SCHEDULE
from etcdops.backup.stores.choose import open_store
from etcdops.cluster.ask_members import ask_members
from etcdops.errors import OpsError
from etcdops.etcd.quorum_and_leader import cluster_id_of
from etcdops.output import format_duration, format_size
from etcdops.past.histories import describe_begin, how_far_back
from etcdops.past.member_logs import LOGS
from etcdops.runs.run import Run


def list_(run: Run) -> None:
    """Show every backup in the store, newest first, and warn of damaged ones."""
    now = datetime.now(UTC)
    with open_store(run.config) as store:
        manifests = store.manifests()
        log = log_files(run.config, store)
    for what in store.damaged:
        run.ui.warn(what)
    own = own_backups(run, manifests, rescues=True)
    own_names = {backup.name for backup in own}
    reach = Reach.of(log, own, now)
    backups = [
        {
            **manifest.fields(),
            "age_s": int((now - manifest.taken).total_seconds()),
            "own": manifest.name in own_names,
        }
        for manifest in manifests
    ]
    if not run.json:  # before the hosts are asked, which may be down
        _show(run, store.where, manifests, own_names, now)
        if run.config.backup.continuous:
            run.ui.result(str(reach))
    back_to = _back_to(run, manifests, log)
    document = {
        "store": store.where,
        "backups": backups,
        "damaged": store.damaged,
        "back_to": back_to and back_to.isoformat(),
        "stored_log": reach.document,
    }

    def show_begin() -> None:
        if back_to or not reach.document:
            run.ui.line(describe_begin(back_to))

    run.emit(document, show_begin)


def _back_to(
    run: Run, manifests: Sequence[Manifest], log: Sequence[StoredFile]
) -> datetime | None:
    """How far back a restore can go; None if no host answers."""
    try:
        views = ask_members(run, queries="status", also=(SCHEDULE, LOGS))
    except OpsError:  # such as a password that is wrong: it was not needed for the list
        return None
    own = own_backups(run, manifests, cluster_id_of(views), rescues=True)
    return how_far_back(views, own, known_loss(run.config), log)


def _show(
    run: Run,
    where: str,
    manifests: Sequence[Manifest],
    own_names: Collection[str],
    now: datetime,
) -> None:
    if not manifests:
        run.ui.result(f"{where}: no backup")
        return
    columns = [
        "name",
        "age",
        "history",
        "revision",
        "keys",
        "size",
        "etcd",
        "member",
        "encrypted",
    ]
    rows = []
    for manifest in manifests:
        member = manifest.member
        is_own = manifest.name in own_names
        if manifest.cluster == run.config.cluster.name and not is_own:
            # such as that of a restore which was undone, or whose data was lost
            is_here = has_our_address(run, manifest)
            other = "with another history" if is_here else "of another cluster"
            member += f" {other}, {manifest.cluster_id}"
        age = describe_age(now - manifest.taken).removesuffix(" old")
        history = manifest.since and format_duration(manifest.taken - manifest.since)
        rows.append(
            [
                manifest.name,
                age,
                history or "",
                str(manifest.revision),
                "" if manifest.keys is None else str(manifest.keys),
                format_size(manifest.stored_size),
                manifest.etcd_version,
                member,
                "age" if manifest.encrypted else "no",
            ]
        )
    run.ui.table(columns, rows)
