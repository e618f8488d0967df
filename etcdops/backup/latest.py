"""Finds the latest backup of this cluster.

A clock may have been wrong, here or where a backup was made. A laptop that wakes up may
be hours behind. Then the backups of others seem to come from the future, and its own
look old. Revisions do not depend on clocks: they only rise while a cluster keeps its
id. So both have to agree on which backup is the latest.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from operator import attrgetter

from etcdops.backup import last_backup
from etcdops.backup.manifest import Manifest
from etcdops.backup.of_this_cluster import (
    UNKNOWN,
    backups_of_others,
    describe_other,
    has_our_address,
    member_addresses,
    of_our_name,
    own_backups,
)
from etcdops.backup.stores.store import Store
from etcdops.errors import OpsError, Refused
from etcdops.output import format_duration
from etcdops.runs.run import Run

# a tolerated difference between the clocks of two machines
CLOCK_SKEW = timedelta(minutes=5)


def latest_backup(
    run: Run, store: Store, manifests: Sequence[Manifest], id_: str
) -> Manifest:
    """The newest backup of this cluster. ``id_`` is its id, if known."""
    files = [backup.document for backup in manifests]
    if why := last_backup.why_gone(run.config, store.where, files):
        raise OpsError(
            why,
            hint=(
                "mount its disk; or name the backup that you want instead of latest:"
                " inv snapshot.list"
            ),
        )
    own = own_backups(run, manifests, id_)
    others = backups_of_others(run, manifests, own)
    name = run.config.cluster.name
    if not own and others:
        raise OpsError(
            f"{store.where}: has backups of several clusters called '{name}',"
            f" {UNKNOWN}",
            hint="name the backup that you want: inv snapshot.list",
        )
    clusters = sorted({backup.cluster for backup in manifests} - {name})
    if not own and clusters:
        raise OpsError(
            f"{store.where}: has no backup of '{name}', only of {', '.join(clusters)}",
            hint=(
                "if one of these is this cluster, write its name as cluster.name into"
                f" {run.config.path.name}; {newer_on_hosts(run)}"
            ),
        )
    if not own:
        raise OpsError(
            f"{store.where}: has no backup of '{name}'",
            hint=f"inv backup makes one; {newer_on_hosts(run)}",
        )
    now = run.now()
    perhaps_own = [other for other in others if has_our_address(run, other)]
    newest = choose_latest(own, perhaps_own, now, id_)
    for backup in own[: own.index(newest) + 1]:
        if is_ahead(backup, now):
            what = (
                "check that"
                if backup is newest
                else "ignored, because its revision is not the highest"
            )
            run.ui.warn(
                f"{backup.name} is {describe_age(now - backup.taken)} of this machine's"
                f" clock; {what}"
            )
    if others and others[0].taken > newest.taken:
        run.ui.warn(
            f"{others[0].name} is newer, but {describe_other(others[0])}; ignored"
        )
    return newest


def warn_of_doubts(
    run: Run, manifests: Sequence[Manifest], latest: Manifest, id_: str
) -> None:
    """Warn if the ``latest`` backup may not be the newest, or may be another
    cluster's."""
    age = run.now() - latest.taken
    if age > run.config.backup.schedule.every:
        run.ui.warn(f"{latest.name} is {describe_age(age)}; {newer_on_hosts(run)}")
    rescues = [
        rescue
        for rescue in of_our_name(run, manifests, rescues=True)
        if rescue.purpose == "rescue"
        and rescue.taken >= latest.taken
        and rescue.revision > latest.revision
        and member_addresses(rescue) & member_addresses(latest)
    ]
    if rescues:
        run.ui.warn(
            f"{rescues[0].name} has later writes than {latest.name}: it is the data"
            " from before a restore or a recover; if you need them, name it instead of"
            " latest"
        )
    if not has_our_address(run, latest):
        where = ", ".join(sorted(member_addresses(latest)))
        run.ui.warn(
            f"{latest.name} was made when the members had other addresses than in"
            f" config.yaml: {where}"
        )
    if latest.cluster_id == id_:
        return
    # A restore raises the revisions, so a backup with another cluster id that is only
    # older by its date may come from after a restore. Or this cluster was created anew,
    # without data.
    doubtful = [
        backup
        for backup in of_our_name(run, manifests)
        if backup.taken <= latest.taken
        and backup.revision > latest.revision
        and backup.cluster_id != latest.cluster_id
        and has_our_address(run, backup)
    ]
    if doubtful:
        run.ui.warn(
            f"{doubtful[0].name} has an older date, but a higher revision; if a clock"
            " was wrong, it is the latest"
        )


def newer_on_hosts(run: Run) -> str:
    """Where there may be newer backups than those in the store."""
    return (
        "if backups are scheduled, the hosts may have newer ones: inv ssh all ls"
        f" {run.config.backup.schedule.dir}; then name one instead of latest"
    )


def choose_latest(
    own: Sequence[Manifest], others: Sequence[Manifest], now: datetime, id_: str = ""
) -> Manifest:
    """The newest of ``own``, the backups of this cluster, which are sorted by date, the
    newest first.

    ``others`` may be of this cluster, too, from before or after a restore, which gives
    it another id. ``id_`` is its present one, if known. ``Refused`` if dates and
    revisions disagree, or if the date that decides is in the future. Backups with the
    same id and revision have the same keys.
    """
    own = [backup for backup in own if id_ and backup.cluster_id == id_] or own
    last = next(
        backup for backup in own if not (is_ahead(backup, now) and _higher(own, backup))
    )
    # Two backups at once, or of two hosts: here the dates do not tell which came last.
    at_once = (
        backup
        for backup in own
        if backup.cluster_id == last.cluster_id
        and last.taken - backup.taken <= CLOCK_SKEW
    )
    newest = max(at_once, key=attrgetter("revision", "taken"))
    if higher := _higher(own, newest):
        raise _unknown(
            newest, higher[0], "but has a lower revision, so a clock was wrong"
        )
    if newest.cluster_id != id_ and is_ahead(newest, now):
        for other in (*own, *others):
            if other.cluster_id != newest.cluster_id:
                raise _unknown(
                    newest,
                    other,
                    f"but {describe_age(now - newest.taken)} of this machine's clock",
                )
    return newest


def is_ahead(manifest: Manifest, now: datetime) -> bool:
    """Whether a backup is dated in the future, so that one of two clocks is wrong."""
    return manifest.taken > now + CLOCK_SKEW


def describe_age(age: timedelta) -> str:
    """The age of a backup, which is negative if it is dated in the future."""
    return (
        f"dated {format_duration(-age)} ahead"
        if age < -CLOCK_SKEW
        else f"{format_duration(age)} old"
    )


def _higher(own: Sequence[Manifest], than: Manifest) -> list[Manifest]:
    return [
        backup
        for backup in own
        if backup.cluster_id == than.cluster_id and backup.revision > than.revision
    ]


def _unknown(newest: Manifest, other: Manifest, why: str) -> Refused:
    return Refused(
        f"it is unknown which backup is the latest: {newest.name} is dated later than"
        f" {other.name}, {why}",
        hint=(
            "check the clock of this machine; or name the backup that you want instead"
            " of latest: inv snapshot.list"
        ),
        kind="latest-unknown",
    )
