"""Reaches a moment: repeats the log from a backup on, up to that moment."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.log.stored_log import StoredLog
from etcdops.errors import Refused
from etcdops.etcd.key_format import KeyValue
from etcdops.etcd_files.log_entries import (
    LogEntry,
    Request,
    last_entry_in,
    parse_request,
)
from etcdops.etcd_state import snapshots
from etcdops.etcd_state.state import State
from etcdops.past.histories import History
from etcdops.past.log_chain import LogChain

END = sys.maxsize  # as a revision: as far as the logs go
OTHERS = "inv snapshot.list shows the backups; inv restore NAME uses one as it is"


@dataclass
class Replay:
    """``state`` is the cluster after the entries that were repeated so far.

    ``origin`` is where it has begun, in words.
    """

    state: State
    origin: str
    chain: LogChain
    _entries: Iterator[LogEntry]

    def writes(
        self, revision: int, entry: int = 0
    ) -> Iterator[tuple[Request, list[KeyValue]]]:
        """Go on until right after ``revision``, and then to ``entry``; or until the
        logs end. Yields each request that changes keys, with its changes."""
        while self.state.revision < revision or self.chain.next_entry <= entry:
            next_entry = next(self._entries, None)
            if next_entry is None:
                return
            request = parse_request(next_entry)
            if request and (changes := self.state.apply(request)):
                yield request, changes

    def go_to(self, revision: int, entry: int = 0) -> None:
        """As ``writes``; but ``Refused`` if the logs do not lead to ``revision``."""
        for _ in self.writes(revision, entry):
            pass
        self.require(revision)
        if self.state.revision > revision:
            raise Refused(
                f"the log is beyond revision {revision} at entry {entry}, where a host"
                " has recorded that revision",
                hint=f"use --revision={revision} instead of a time",
                kind="revision-unknown",
            )

    def require(self, revision: int) -> None:
        """``Refused`` unless the logs have led to ``revision``."""
        if self.state.revision < revision < END:
            why = self.chain.trouble or f"they end at revision {self.state.revision}"
            why = why if self.chain.history.has_log else "no host has one"
            raise Refused(
                f"no log leads from {self.origin} to revision {revision}: {why}",
                hint=OTHERS,
                kind="log-does-not-reach",
            )

    def confirm(self, later: Snapshot | None) -> bool:
        """Go on until the history of a ``later`` snapshot begins, and compare all keys
        with it. Returns whether that was possible; ``Refused`` if they differ."""
        if not later:
            return False
        begin = later.info.compact_revision or 0
        for _ in self.writes(begin):
            pass
        revision = self.state.revision
        if not begin <= revision <= later.info.revision:
            return False
        if not snapshots.has_keys_of(self.state, later.path):
            raise Refused(
                f"the log leads from {self.origin} to other keys than {later.name} has"
                f" at revision {revision}",
                hint=(
                    "inv check-data compares the members; to trust a backup and not the"
                    " log, name it: inv snapshot.list"
                ),
                kind="data-differs",
            )
        return True


def stored_log(backups: Backups, history: History) -> StoredLog:
    config = backups.run.config
    return StoredLog(config, backups.store, history.stored, history.stored_times)


@contextmanager
def replay_from(
    base: Snapshot | None, history: History, backups: Backups
) -> Iterator[Replay]:
    """A replay that stands at the backup ``base``; for None, at an empty cluster."""
    origin = base.name if base else "the beginning of the cluster"
    backups.run.ui.step(f"Repeat the log since {origin}")
    first = last_entry_in(base.path) + 1 if base else 1
    stored = stored_log(backups, history)
    chain = LogChain(backups.run, history, backups.work, first, stored)
    with snapshots.empty_state(backups.work) as state:
        if base:
            snapshots.load(state, base.path, base.info.revision)
        yield Replay(state, origin, chain, chain.entries())
