"""What `inv restore` restores: one of six cases, read from the command line."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

from etcdops.errors import UsageError
from etcdops.recovery.plan.recovery_target import PointTarget, parse_point_target
from etcdops.recovery.snapshots.snapshot_ref import (
    Latest,
    SnapshotRef,
    parse_snapshot_ref,
)
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run


@dataclass(frozen=True)
class MemberSource:
    """The data that one member holds now."""

    name: str


# LocalFile | Backup | Latest | OfMember | AtTime | AtRevision
Source = SnapshotRef | MemberSource | PointTarget


def parse_source(
    run: Run,
    word: str | None,
    at: str | None,
    revision: str | None,
    raw: bool = False,
    timeline: str | None = None,
) -> Source:
    """``word`` may be a time or the name of a member, unless a file has that name.

    With ``at`` or ``revision``, it names the backup whose history is used, or is None.
    """
    if word and at is None and time_args.is_time(word) and not _is_file_name(word):
        at = word
        word = None
    stored = None if word is None else parse_snapshot_ref(word, raw=raw)
    wanted = parse_point_target(run, stored, at, revision)
    if timeline is not None:
        if not timeline or stored not in (None, Latest()):
            raise UsageError(
                "--timeline takes an id, and goes with latest, --at or --revision",
                hint="a backup belongs to one timeline already: `inv snapshot.list`",
            )
        return replace(wanted or Latest(), timeline=timeline)
    if wanted:
        return wanted
    assert stored  # the task has refused a command line with none of the three
    if stored.word in run.names and not Path(stored.word).is_file():
        return MemberSource(stored.word)
    return stored


def _is_file_name(word: str) -> bool:
    """Names of files may begin with a time: RKE writes 2026-12-26T04:00:00Z_etcd."""
    return word.endswith(("_etcd", ".db", ".gz", ".zip")) or Path(word).exists()
