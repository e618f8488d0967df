"""What the store has without any host: its backups, and the log after them."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from etcdops.backup import moment
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.log.file_names import (
    FOLDER,
    End,
    files_in,
    is_stopped,
    stretches_of,
)
from etcdops.backup.manifest import Manifest
from etcdops.backup.stored import Backup
from etcdops.errors import OpsError, Refused
from etcdops.past.histories import History
from etcdops.past.replay import END, Replay, replay_from
from etcdops.runs.typed_times import show


def stored_history(backups: Backups, id_: str) -> History:
    """That of the cluster with this id."""
    return History(
        id_,
        [backup for backup in reversed(backups.manifests) if backup.cluster_id == id_],
        logs=[],
        running={},
        stored=[file for file in backups.log_files if file.cluster_id == id_],
    )


def is_after(end: End, backup: Manifest) -> bool:
    return (end.revision, end.time) > (backup.revision, backup.taken)


def before_old_disks(backups: Backups) -> Manifest | None:
    """If the cluster has lost writes that the stored log has: the last backup from
    which that log leads on. Later backups have other writes."""
    own = [backup for backup in backups.own if backup.purpose == "backup"]
    if not own:
        return None
    history = stored_history(backups, own[0].cluster_id)
    stretches = stretches_of(history.stored, history.backups)
    if not stretches or not stretches[-1].bases:
        return None
    end = stretches[-1].end
    is_later = own[0].taken > end.time
    # also if no follower has run since then
    has_less = is_later and own[0].revision < end.revision
    if not (is_stopped(history.stored) or has_less):
        return None
    if is_later:
        backups.run.ui.warn(
            f"{own[0].name} is newer, but the cluster had lost writes before it; to go"
            " on without those, name it instead of latest"
        )
    return stretches[-1].bases[-1]


def warn_of_unused_log(backups: Backups, base: Manifest) -> None:
    """Warn if the store has a log after ``base`` and config.yaml does not know of it:
    after a disaster, that may have been written anew."""
    if backups.run.config.backup.continuous:
        return
    with suppress(OpsError):  # the store need not allow a look into this folder
        for file in reversed(files_in(backups.store.files(FOLDER))):
            if file.cluster_id == base.cluster_id and is_after(file.end, base):
                backups.run.ui.warn(
                    f"the store has a log up to {show(file.end.time)}; to use it: inv"
                    " config backup.continuous.keep 7d"
                )
                return


def go_to_end(replay: Replay, end: End) -> None:
    """``Refused`` if a piece before ``end`` is lost or damaged."""
    replay.go_to(END)
    if replay.chain.next_entry > end.entry:
        replay.require(end.revision)
        return
    revision = replay.state.revision
    times = [one.time for one in replay.chain.history.known if one.revision <= revision]
    when = f" ({show(max(times))})" if times else ""
    why = replay.chain.trouble or f"it has no entry {replay.chain.next_entry}"
    raise Refused(
        f"the stored log leads from {replay.origin} only to revision {revision}{when},"
        f" not to {show(end.time)}: {why}",
        hint=(
            "while the cluster runs, inv backup makes it safe again; to restore what"
            f" there is: inv restore --revision={revision}"
        ),
        kind="stored-log-broken",
    )


def describe_end(history: History, end: End, revision: int) -> str:
    """``revision`` is where the log has led, which may be a moment after ``end``."""
    written = moment.time_of(revision, history.known) or end.time
    return (
        f"the stored log has all writes until about {show(end.time)}; the last one"
        f" was made by {show(written)}"
    )


def drill_log(backups: Backups, snapshot: Snapshot) -> dict[str, Any] | None:
    """Repeat the stored log from one backup to the next, and compare all keys; after
    the newest backup, also to its end. Returns how far, for --json.

    The second backup is ``snapshot``, or the last before it that the log reaches. None
    if there is no such one.
    """
    manifest = snapshot.manifest
    if not manifest:
        return None
    history = stored_history(backups, manifest.cluster_id)
    stretches = stretches_of(history.stored, history.backups)
    newest = next((one.bases[-1] for one in reversed(stretches) if one.bases), None)
    for stretch in reversed(stretches):
        bases = [base for base in stretch.bases if base.taken <= manifest.taken]
        if not bases:
            continue
        *earlier, later = (
            snapshot if base == manifest else backups.find(Backup(base.name))
            for base in bases[-2:]
        )
        with replay_from([*earlier, later][0], history, backups) as replay:
            replay.go_to(later.info.revision)
            is_compared = bool(earlier) and replay.confirm(later)
            if bases[-1] == newest:
                go_to_end(replay, stretches[-1].end)
            return {
                "from": replay.origin,
                "same_keys_as": later.name if is_compared else None,
                "revision": replay.state.revision,
            }
    return None
