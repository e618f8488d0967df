"""Parse the command-line arguments that select the source of a restore."""

from dataclasses import dataclass, replace
from pathlib import Path

from etcdops import local_files
from etcdops.errors import UsageError
from etcdops.recovery.plan.recovery_target import PointTarget, parse_point_target
from etcdops.recovery.snapshots.snapshot_ref import (
    Backup,
    Latest,
    SnapshotRef,
    parse_snapshot_ref,
)
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.swap_data import RESTORE_ID


@dataclass(frozen=True)
class MemberSource:
    """The current data of one member."""

    name: str


@dataclass(frozen=True)
class SetAsideSource:
    """The data that an earlier restore or recovery has replaced."""

    name: str


Source = SnapshotRef | MemberSource | SetAsideSource | PointTarget


def parse_host_source(run: Run, member: str | None, aside: str | None) -> Source | None:
    """Return the source that --from-member or --from-set-aside selects, if any."""
    if member is not None:
        return MemberSource(run.config.member(run.config.name_of(member)).name)
    return None if aside is None else SetAsideSource(aside.removeprefix("aside-"))


def parse_source(
    run: Run,
    word: str | None,
    at: str | None,
    revision: str | None,
    raw: bool = False,
    timeline: str | None = None,
) -> Source:
    """Return the source that the arguments of ``inv restore`` select.

    ``word`` is the positional argument. It can be a snapshot reference or a time; a
    file with that name takes precedence. Together with ``at`` or ``revision`` it is
    optional, and selects the backup whose history is used.
    """
    if word and at is None and time_args.is_time(word) and not _is_file_name(word):
        at = word
        word = None
    stored = None if word is None else parse_snapshot_ref(word, raw=raw)
    wanted = parse_point_target(run, stored, at, revision)
    if timeline is not None:
        if not timeline or stored not in (None, Latest()):
            raise UsageError(
                "--timeline requires an ID and can only be used with latest, --at or"
                " --revision",
                hint=(
                    "a backup already belongs to a single timeline: `inv snapshot.list`"
                ),
            )
        return replace(wanted or Latest(), timeline=timeline)
    if wanted:
        return wanted
    assert stored  # the task requires at least one of word, at and revision
    if isinstance(stored, Backup):
        _reject_other_names(run, stored.word)
    return stored


def _reject_other_names(run: Run, word: str) -> None:
    """Raise ``UsageError`` if ``word`` names a member or set-aside data."""
    if run.config.name_of(word) in run.names:
        raise UsageError(
            f"{word} is a member, not a backup",
            hint=(
                f"to repair only that member: `inv replace-member {word}`; to replace"
                " the data of all members with its data:"
                f" `inv restore --from-member={word}`"
            ),
        )
    if RESTORE_ID.fullmatch(word):
        raise UsageError(
            f"{word} is set-aside data, not a backup",
            hint=(
                "to replace the data of all members with it:"
                f" `inv restore --from-set-aside={word}`; to repair only one member:"
                " `inv replace-member NAME`"
            ),
        )


def _is_file_name(word: str) -> bool:
    """Return whether ``word`` is a file name, even if it starts with a time.

    RKE, for example, writes snapshots named 2026-12-26T04:00:00Z_etcd.
    """
    return word.endswith(("_etcd", ".db", ".gz", ".zip")) or local_files.exists(
        Path(word)
    )
