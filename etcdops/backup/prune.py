"""snapshot.prune: deletes the backups that ``backup.keep`` does not keep, and the log
that is older than ``backup.continuous.keep``."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime
from operator import attrgetter

from etcdops.backup.latest import is_ahead
from etcdops.backup.log.file_names import StoredFile, stretches_of
from etcdops.backup.log.retention import Retention
from etcdops.backup.log.stored_log import log_files
from etcdops.backup.manifest import Manifest, by_age
from etcdops.backup.missing_writes import backups_to_keep
from etcdops.backup.of_this_cluster import (
    UNKNOWN,
    backups_of_others,
    describe_other,
    has_our_address,
    own_backups,
)
from etcdops.backup.stores.choose import open_store
from etcdops.backup.stores.store import Store
from etcdops.config.settings import Config, KeepSection
from etcdops.errors import UsageError
from etcdops.output import count
from etcdops.runs.run import Run


def prune(run: Run, id_: str = "", *, keep: int = 0) -> None:
    """Delete the backups of this cluster that ``backup.keep`` does not keep, and say
    why the others stay.

    ``id_`` is the id of this cluster, if known. ``keep``: so many of the newest stay,
    whatever ``backup.keep`` says.
    """
    if keep < 0:
        raise UsageError("--keep must be a number of backups")
    rule = KeepSection(last=keep) if keep else run.config.backup.keep
    with open_store(run.config) as store:
        deleted = []
        for name in prune_store(run, store, id_, rule):
            deleted.append(name)
            run.ui.result(f"{name}  {'would be deleted' if run.dry_run else 'deleted'}")
        manifests = store.manifests()
        log = log_files(run.config, store)
    own = own_backups(run, manifests, id_, certain=True)
    for backup in backups_of_others(run, manifests, own):
        may_be_ours = not own and has_our_address(run, backup)
        why = (
            f"one of several clusters of this name, {UNKNOWN}"
            if may_be_ours
            else describe_other(backup)
        )
        run.ui.result(f"{backup.name}  kept: {why}")
    for what in store.damaged:
        run.ui.warn(f"{what}; not deleted")
    reasons = reasons_to_keep(run.config, own, rule, run.now(), log)
    for backup in own:
        if backup in reasons:
            run.ui.result(f"{backup.name}  kept: {reasons[backup]}")
    if not deleted:
        run.ui.result("nothing to do")


def prune_store(
    run: Run, store: Store, id_: str, rule: KeepSection | None = None
) -> Iterator[str]:
    """Delete the backups of this cluster that the ``rule`` (None: ``backup.keep``) does
    not keep; yields the name of each one, oldest first.

    Damaged backups stay, and so do those of another cluster with the same name. ``id_``
    is the id of this cluster, if known.
    """
    own = own_backups(run, store.manifests(), id_, certain=True)
    log = log_files(run.config, store)
    keep = rule or run.config.backup.keep
    prune_log(run, store, own, log)
    for manifest in expired(run.config, own, keep, run.now(), log):
        if not run.dry_run:
            store.remove(manifest)
        yield manifest.name


def prune_log(
    run: Run, store: Store, own: Collection[Manifest], log: Collection[StoredFile]
) -> None:
    """Delete the old ``log`` of the cluster whose backups are ``own``."""
    files = list(_retention(run.config, own, run.now(), log).expired_files())
    for file in () if run.dry_run else files:
        store.delete(file.path)
    if files:
        done = "would be deleted" if run.dry_run else "deleted"
        run.ui.line(f"{count(len(files), 'old file')} of the log {done}")


def _retention(
    config: Config,
    backups: Collection[Manifest],
    now: datetime,
    log: Collection[StoredFile],
) -> Retention:
    settings = config.backup.continuous
    if not settings:
        return Retention((), now)
    return Retention.of(stretches_of(log, backups), settings.keep, now)


def expired(
    config: Config,
    backups: Collection[Manifest],
    keep: KeepSection,
    now: datetime,
    log: Collection[StoredFile] = (),
) -> list[Manifest]:
    """The backups to delete, oldest first; none if ``keep`` is empty."""
    reasons = reasons_to_keep(config, backups, keep, now, log)
    return sorted((backup for backup in backups if backup not in reasons), key=by_age)


def reasons_to_keep(
    config: Config,
    backups: Collection[Manifest],
    keep: KeepSection,
    now: datetime,
    log: Collection[StoredFile] = (),
) -> dict[Manifest, str]:
    """The backups that must not be deleted, each with the reason."""
    reasons = kept(backups, keep, now)
    for backup in backups_to_keep(config, backups):
        reasons.setdefault(backup, "it has writes that the cluster has lost")
    for backup in _retention(config, backups, now, log).needed_backups():
        reasons.setdefault(backup, "the stored log leads on from it")
    return reasons


def kept(
    backups: Iterable[Manifest], keep: KeepSection, now: datetime
) -> dict[Manifest, str]:
    """The backups of a cluster that ``keep`` keeps, each with the first reason.

    Besides what it asks for, these are: the last one of each cluster id, because a
    cluster may have been created anew, without data; those that are dated in the
    future, because either clock may be wrong; and the highest revision of each id,
    which is the last one if it was dated too early.
    """
    newest_first = sorted(backups, key=by_age, reverse=True)
    if not keep.deletes:
        why = "backup.keep is not set, so no backup is deleted"
        return dict.fromkeys(newest_first, why)
    reasons = {
        backup: "dated in the future"
        for backup in newest_first
        if is_ahead(backup, now)
    }
    past = [backup for backup in newest_first if backup not in reasons]
    highest_first = sorted(past, key=attrgetter("revision"), reverse=True)
    for backup in past[: keep.last]:
        reasons[backup] = f"one of the newest {keep.last}"
    for what, candidates, name_group, number in (
        ("the newest", past, _day, keep.daily),
        ("the newest", past, _week, keep.weekly),
        ("the newest", past, _cluster, None),
        ("the highest revision", highest_first, _cluster, None),
    ):
        first: dict[str, Manifest] = {}
        for backup in candidates:
            first.setdefault(name_group(backup), backup)
        for group in list(first)[:number]:
            reasons.setdefault(first[group], f"{what} of {group}")
    return reasons


def _day(backup: Manifest) -> str:
    return f"{backup.taken:%F}"


def _week(backup: Manifest) -> str:
    return f"week {backup.taken:%G-W%V}"


def _cluster(backup: Manifest) -> str:
    return f"cluster {backup.cluster_id or 'unknown'}"
