"""Choose what restore-keys reads if the operator names no source.

That is the state just before the deletion, from etcd's history or the WAL. The latest
backup is used instead for keys that the history cannot account for, or if it is newer
than the deletion and can undo something itself. lost_keys.py identifies the deletion.
"""

from collections.abc import Callable, Iterator, Sequence, Set
from dataclasses import dataclass
from operator import attrgetter

from etcdops.errors import LockLost, OpsError, Reason
from etcdops.formats.etcd.key_format import to_single_line
from etcdops.formats.etcd_files.change_groups import MAX_REVISION_GAP
from etcdops.output import count
from etcdops.recovery.plan.recovery_target import AtRevision
from etcdops.recovery.repository.find import Backups
from etcdops.tasks.keys.history.collect_changes import (
    ChangeLog,
    KeyFilter,
    collect_until_now,
    earlier_change_logs,
)
from etcdops.tasks.keys.history.lost_keys import (
    Loss,
    find_losses,
    only_key,
    plausible_losses,
)

MAX_LISTED = 10  # deletions in a message

# Returns the restore-keys command for a revision, or for the latest backup if None.
CommandFor = Callable[[AtRevision | None], str]


@dataclass(frozen=True)
class LatestBackup:
    """How the selected keys in the latest backup compare with the cluster.

    Attributes:
        revision: The backup's revision, or 0 if there is no usable backup.
        has_keys: Whether it has any of the selected keys.
        missing: Those of them that the cluster does not have.
        would_overwrite: Whether restoring the backup would replace a value.
    """

    revision: int = 0
    has_keys: bool = False
    missing: Set[bytes] = frozenset()
    would_overwrite: bool = False


@dataclass(frozen=True)
class Choice:
    """The deletion to undo.

    Attributes:
        loss: The deletion, or None if the keys come from the latest backup.
        others: The deletions whose keys stay deleted, newest first.
        is_ambiguous: Whether each of the ``others`` may be the one to undo.
    """

    loss: Loss | None
    others: Sequence[Loss] = ()
    is_ambiguous: bool = False


def choose(losses: Sequence[Loss], deleted: Set[bytes], backup: LatestBackup) -> Choice:
    """Choose between the ``losses`` and the backup.

    ``deleted`` has every key that the history deletes. Other keys that are missing
    since the backup count as one more loss, which precedes the history.
    """
    unexplained = frozenset(backup.missing - deleted)
    if unexplained:
        losses = [Loss(0, 0, unexplained, unexplained, len(unexplained)), *losses]
    unrestored = [loss for loss in reversed(losses) if loss.missing]
    if backup.missing or backup.would_overwrite:
        losses = [loss for loss in losses if not 0 < loss.last <= backup.revision]
    plausible = plausible_losses(losses)
    if len(plausible) > 1:
        return Choice(None, plausible, is_ambiguous=True)
    # If the keys exist again, their values may still be wrong. A single key may just be
    # one that its application recreates all the time.
    undone = [loss for loss in losses if len(loss.keys) > 1]
    chosen = next(iter(plausible or undone[-1:]), None)
    others = [loss for loss in unrestored if loss is not chosen]
    return Choice(chosen if chosen and chosen.first else None, others)


def find_deletion(
    backups: Backups,
    prefix: bytes,
    existing: Set[bytes],
    backup: LatestBackup,
    *,
    exact: bool,
) -> Choice:
    """Search the history until it settles the choice, or ends."""
    for change_log in _change_logs(backups, prefix, backup.revision):
        removals = change_log.removals
        if exact:
            removals = only_key(removals, prefix)
        losses = find_losses(removals, existing)
        choice = choose(losses, change_log.deleted, backup)
        if not _needs_earlier_history(choice, change_log.after, backup):
            break
    return choice


def _needs_earlier_history(choice: Choice, after: int, backup: LatestBackup) -> bool:
    # Keys that are only known to be missing may belong to one of the other deletions.
    is_located = all(loss.first for loss in choice.others)
    if (choice.is_ambiguous and is_located) or not after:
        return False
    if after > backup.revision > 0:
        return True
    if choice.loss:  # it may have started earlier
        return choice.loss.first - after <= MAX_REVISION_GAP
    return not backup.has_keys


def _change_logs(backups: Backups, prefix: bytes, revision: int) -> Iterator[ChangeLog]:
    """Yield etcd's own history, the changes since ``revision``, and older ones."""
    keys = KeyFilter(prefix, with_removals=True)
    yield (change_log := collect_until_now(backups, None, keys))
    try:
        if change_log.after > revision > 0:
            change_log = collect_until_now(backups, AtRevision(revision + 1), keys)
            yield change_log
        yield from earlier_change_logs(backups, change_log, keys)
    except LockLost:
        raise
    except OpsError as error:
        backups.run.ui.warn(
            f"could not read the changes up to revision {change_log.after}: {error}"
        )


def describe(
    losses: Sequence[Loss], command_for: CommandFor, in_hex: bool
) -> list[Reason]:
    """Return a line with a command for the newest, oldest and largest losses."""
    by_size = sorted(losses[1:-1], key=lambda loss: -len(loss.missing))
    shown = {*losses[:1], *losses[-1:], *by_size[: MAX_LISTED - 2]}
    reasons = []
    for loss in sorted(shown, key=attrgetter("first"), reverse=True):
        keys = count(len(loss.missing), "key")
        example = to_single_line(min(loss.missing), in_hex)
        more = ", ..." if len(loss.missing) > 1 else ""
        when = f"at revision {loss.first}" if loss.first else "since the latest backup"
        command = command_for(AtRevision(loss.first - 1) if loss.first else None)
        message = f"{keys} ({example}{more}) deleted {when}"
        reasons.append(Reason(message, f"to go back to before that: {command}"))
    return reasons
