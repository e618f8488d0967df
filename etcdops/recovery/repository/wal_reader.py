"""Read one timeline's WAL entries from several hosts and the WAL archive.

All members have the same committed entries, so if one WAL has a gap, is damaged or
ends, reading continues from another. Hosts only send their WAL files. The control
machine parses them, and keeps only one on disk at a time.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO

from etcdops import host_scripts
from etcdops.errors import OpsError, raise_local_error
from etcdops.formats.etcd_files.wal_entries import EntryReader, WalEntry
from etcdops.output import MIB, Reporter
from etcdops.recovery.plan.coverage import Gap
from etcdops.recovery.plan.member_wal import MemberWal
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.store.archive.file_names import WalPosition
from etcdops.recovery.store.archive.wal_archive import ArchiveReader
from etcdops.recovery.store.fetch_file import fetch_file, require_free_space
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tolerated import tolerate

FILE_SIZE = 64_000_000  # bytes; etcd starts a new WAL file at this size


@dataclass
class _Source:
    """A WAL that has not been read to its end.

    Attributes:
        next_entry: The index of the first entry that this WAL can still provide.
        read: Yields the committed entries, starting at or before the one that the
            reader needs next.
    """

    name: str
    next_entry: int
    read: Callable[[], Iterator[WalEntry]]

    def __str__(self) -> str:
        return self.name


def _source_name(host: str, member_wal: MemberWal) -> str:
    return f"{host} in {member_wal.aside}" if member_wal.aside else host


@dataclass
class WalReader:
    """A reader that merges all WALs of a timeline into one sequence of entries.

    Attributes:
        work: The directory for fetched WAL files.
        next_entry: The index of the next entry to read.
        stored: The reader for the WAL archive, if any.
        needs_witnesses: Read the archive even while a host provides the entries,
            because only the archive records hashes and etcd versions.
        errors: The errors that prevented reading all or part of a WAL.
        term: The term of the last entry that was read, or 0.
    """

    run: Run
    timeline: Timeline
    work: Path
    next_entry: int
    stored: ArchiveReader | None = None
    needs_witnesses: bool = False
    errors: list[OpsError] = field(default_factory=list)
    term: int = 0
    _sources: list[_Source] = field(default_factory=list)
    # For each WAL with data after an unreadable record, the entry index of that record.
    _damaged_at: dict[str, int] = field(default_factory=dict)
    _last: WalEntry | None = None  # the entry before ``next_entry``
    _tails: list[Sequence[WalEntry]] = field(default_factory=list)

    def entries(self) -> Iterator[WalEntry]:
        """Return all available entries, starting at ``next_entry``.

        The sequence ends with any entries that the most advanced WAL has not marked as
        committed, because they may already have been acknowledged to clients.
        """
        return filter(None, self.entries_with_pauses())

    def entries_with_pauses(self) -> Iterator[WalEntry | None]:
        """Yield the same as ``entries``, plus None each time a source is left.

        None lets the caller stop before the next WAL is fetched.
        """
        self._sources = [
            _Source(
                _source_name(host, member_wal),
                member_wal.files[0].first_entry,
                partial(self._host_entries_with_witnesses, host, member_wal),
            )
            for host, member_wal in sorted(self.timeline.wals, key=self._source_order)
        ]
        if (stored := self.stored) and stored.files:
            read = partial(self._archive_entries, replace(stored, errors=self.errors))
            first = stored.files[0].first
            self._sources.append(_Source(stored.store.where, first, read))
        while source := self._next_source():
            for entry in self._read_source(source):
                self.term = entry.term
                self.next_entry += 1
                yield entry
            yield None
        newest = max(self._tails, key=_tail_position, default=())
        for entry in newest:
            if entry.index == self.next_entry and entry.term >= self.term:
                self.term = entry.term
                self.next_entry += 1
                yield entry

    @property
    def trouble(self) -> str:
        """The reasons that later writes may be missing, once ``entries`` is exhausted.

        It is '' if every WAL was read to its end.
        """
        damaged = [
            name for name, entry in self._damaged_at.items() if entry >= self.next_entry
        ]
        gaps = [
            f"{name}: WAL entry {self.next_entry} is missing or damaged"
            for name in dict.fromkeys([*map(str, self._sources), *damaged])
        ]
        return "; ".join([*gaps, *map(str, self.errors)])

    def gap_after(self, revision: int) -> Gap:
        """Describe why ``entries`` ended, given the ``revision`` that they produced."""
        known = self.timeline.times()
        times = [record.time for record in known if record.revision <= revision]
        end = WalPosition(
            self.next_entry - 1, max(times, default=self.timeline.began), revision
        )
        reason = self.trouble or f"the WAL ends at revision {revision}"
        return Gap(self.timeline.id, end, reason)

    def _source_order(
        self, host_and_wal: tuple[str, MemberWal]
    ) -> tuple[bool, bool, float]:
        """Return a sort key that puts serving members first.

        Among those, the leader comes last because it is the busiest. Otherwise, prefer
        the most recently written WAL.
        """
        host, member_wal = host_and_wal
        view = None if member_wal.aside else self.timeline.running.get(host)
        is_serving = view is not None and view.has_quorum
        is_leader = view is not None and view.is_leader
        return not is_serving, is_leader, -member_wal.written.timestamp()

    def _next_source(self) -> _Source | None:
        usable = (
            source for source in self._sources if source.next_entry <= self.next_entry
        )
        return next(usable, None)

    def _read_source(self, source: _Source) -> Iterator[WalEntry]:
        """Yield a WAL's entries from ``next_entry`` until it ends or has a gap."""
        self.run.ui.line(f"read the WAL of {source}")
        for entry in source.read():
            if entry.index > self.next_entry:
                source.next_entry = entry.index
                return
            if entry.index == self.next_entry:
                self._last = entry
                yield entry
            elif self._last and entry.index == self._last.index and entry != self._last:
                # The WALs have diverged, as they do when a cluster keeps running after
                # a rollback of VM snapshots.
                self.errors.append(
                    OpsError(
                        f"{source}: its WAL has diverged from the entries read so far"
                    )
                )
                break
        self._sources.remove(source)

    def _archive_entries(self, archive: ArchiveReader) -> Iterator[WalEntry]:
        # Start with the last entry already read, so that the two can be compared.
        try:
            yield from archive.entries_from(
                self._last.index if self._last else self.next_entry
            )
        except OpsError as error:
            if not self.timeline.wals:
                raise
            self.errors.append(error)  # the hosts may have all the needed entries

    def _host_entries_with_witnesses(
        self, host: str, member_wal: MemberWal
    ) -> Iterator[WalEntry]:
        """Yield a host's entries, while collecting witnesses from the archive.

        The archive is read one entry ahead of the host.
        """
        entries = self._host_entries(host, member_wal)
        if self.stored and self.needs_witnesses:
            for index in _readable_indexes(self.stored, self.next_entry):
                while self.next_entry < index:
                    if not (entry := next(entries, None)):
                        return
                    yield entry
        yield from entries

    def _host_entries(self, host: str, member_wal: MemberWal) -> Iterator[WalEntry]:
        first = member_wal.file_with(self.next_entry)
        assert first  # guaranteed by ``_next_source``
        number = first.number
        reader = EntryReader()
        path = self.work / "log.wal"
        has_next_file: bool | None = True
        while has_next_file:
            has_next_file = self._fetch(host, member_wal, number, path)
            if has_next_file is None:
                return
            with path.open("rb") as stream:
                path.unlink()
                yield from reader.committed_in(stream)
                if has_trailing_data(stream):
                    end = self.next_entry + len(reader.tail)
                    self._damaged_at[_source_name(host, member_wal)] = end
            number += 1
        # The commit index in a WAL lags behind, but any entry that the member reports
        # as applied must be committed.
        view = None if member_wal.aside else self.timeline.running.get(host)
        applied = view.status.applied if view and view.status else 0
        while reader.tail and reader.tail[0].index <= applied:
            yield reader.tail.popleft()
        if reader.tail:
            self._tails.append(reader.tail)
            # After a damaged record, the remaining entries may start past the one
            # needed. Yield the first, so that the caller sees the gap.
            if reader.tail[0].index > self.next_entry:
                yield reader.tail[0]

    @property
    def _is_urgent(self) -> bool:
        """Whether the WAL is needed to bring back a timeline that is not serving."""
        is_serving = any(view.has_quorum for view in self.timeline.running.values())
        return self.run.task.restores and not is_serving

    def _fetch(
        self, name: str, member_wal: MemberWal, number: int, path: Path
    ) -> bool | None:
        """Fetch a WAL file from the host ``name`` to ``path``.

        Return whether another file follows it, or None if the host failed.
        """
        require_free_space(self.work, FILE_SIZE)
        path.unlink(missing_ok=True)
        results = self.run.fleet.try_all(
            lambda host: fetch_wal_file(
                self.run.ui, host, member_wal, number, path, is_urgent=self._is_urgent
            ),
            [name],
        )
        raise_local_error(results.errors.values())
        self.errors += results.errors.values()
        return results.get(name)


def _readable_indexes(archive: ArchiveReader, first: int) -> Iterator[int]:
    with tolerate(OpsError):  # the replay reports how far it was verified
        for entry in archive.entries_from(first):
            yield entry.index


def fetch_wal_file(
    ui: Reporter,
    host: Host,
    member_wal: MemberWal,
    number: int,
    path: Path,
    *,
    is_urgent: bool = False,
) -> bool:
    """Fetch a WAL file to ``path``, and return whether another file follows it.

    Unless it ``is_urgent``, the host sends it at the lowest priority.
    """
    arguments = member_wal.directory, str(number), "urgent" if is_urgent else ""
    send = partial(host.run, host_scripts.SEND_WAL_FILE, *arguments)
    with ui.transfer("fetch a WAL file from") as progress:
        report = fetch_file(host, send, path, progress)
    return "goes_on" in report


def has_trailing_data(stream: BinaryIO) -> bool:
    """Return whether the rest of a WAL file contains anything but zero padding."""
    chunks = iter(partial(stream.read, MIB), b"")
    return any(chunk != bytes(len(chunk)) for chunk in chunks)


def _tail_position(tail: Sequence[WalEntry]) -> tuple[int, int]:
    """Return a sort key by which, as in Raft, the most up-to-date log comes last."""
    return tail[-1].term, tail[-1].index
