"""The names of the files in the store's folder log/, and what they tell.

The names alone say how far the log reaches and where it has a gap, so that needs
neither a download nor the secret key of age.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from itertools import groupby
from operator import attrgetter

from etcdops.backup.manifest import Manifest
from etcdops.backup.moment import Moment
from etcdops.etcd_files.log_entries import LogEntry

FOLDER = "log"
BUNDLE = "tar"
# An empty file at the end of a log that the cluster has lost: old disks have come back,
# and the same entries and revisions stand for other writes there.
STOP = "stop"
NO_MARK = "00000000"
NAME = re.compile(
    r"(?P<cluster>[0-9a-f]{1,16})-(?P<first>[0-9]{1,20})-(?P<last>[0-9]{1,20})"
    r"-(?P<time>[0-9]{8}T[0-9]{6}Z)-r(?P<revision>[0-9]{1,20})-(?P<mark>[0-9a-f]{8})"
    r"\.(?P<kind>gz|gz\.age|tar|stop)"
)


@dataclass(frozen=True, order=True)
class End:
    """How far a copy of the log has come.

    It has all that was acknowledged before ``time``, when the cluster had ``revision``.
    ``mark`` tells its last ``entry`` from another one with the same index.
    """

    entry: int
    time: datetime
    revision: int
    mark: str = NO_MARK

    @property
    def moment(self) -> Moment:
        return Moment(self.time, self.revision)


def mark_of(entry: LogEntry) -> str:
    """Too short to tell anything of the entry's content."""
    return hashlib.sha256(entry.term.to_bytes(8) + entry.data).hexdigest()[:8]


@dataclass(frozen=True, order=True)
class StoredFile:
    """A piece with the entries from ``first`` to ``end``, or a bundle of pieces.

    A piece of a quiet cluster has no entry: its ``first`` is the one after its ``end``.
    """

    cluster_id: str
    first: int
    end: End
    kind: str
    size: int = 0

    @property
    def name(self) -> str:
        end = self.end
        return (
            f"{self.cluster_id}-{self.first:012}-{end.entry:012}"
            f"-{end.time:%Y%m%dT%H%M%SZ}-r{end.revision}-{end.mark}.{self.kind}"
        )

    @property
    def path(self) -> str:
        return f"{FOLDER}/{self.name}"

    @classmethod
    def parse(cls, name: str, size: int) -> StoredFile | None:
        """None for a file that somebody else has put there."""
        match = NAME.fullmatch(name)
        if not match:
            return None
        with suppress(ValueError):
            time = datetime.fromisoformat(match["time"])
            end = End(int(match["last"]), time, int(match["revision"]), match["mark"])
            file = cls(match["cluster"], int(match["first"]), end, match["kind"], size)
            return file if file.name == name else None
        return None


def files_in(listing: Mapping[str, int]) -> list[StoredFile]:
    """By cluster, and then in the order of the log."""
    return sorted(filter(None, map(StoredFile.parse, listing, listing.values())))


def is_stopped(files: Iterable[StoredFile]) -> bool:
    """Whether the cluster has lost writes that are in these files of its log."""
    return any(file.kind == STOP for file in files)


def unfinished_in(listing: Iterable[str], before: datetime) -> Iterator[str]:
    """The paths of files that a killed run has begun, whose time is ``before`` this."""
    for name in listing:
        file = StoredFile.parse(name.rsplit(".", 2)[0], 0)
        if file and name.endswith(".part") and file.end.time < before:
            yield f"{FOLDER}/{name}"


@dataclass(frozen=True)
class Stretch:
    """Files of one cluster id that follow each other without a gap. They may overlap.

    ``bases``: the backups from which they lead on, the oldest first.
    """

    files: Sequence[StoredFile]
    bases: Sequence[Manifest]

    @property
    def cluster_id(self) -> str:
        return self.files[0].cluster_id

    @property
    def first(self) -> int:
        return self.files[0].first

    @property
    def end(self) -> End:
        return max(file.end for file in self.files)

    def size_between(self, after: int, until: int) -> int:
        """The bytes of the files that end between two entries."""
        return sum(file.size for file in self.files if after < file.end.entry <= until)


def entry_of(backup: Manifest) -> int:
    """-1 if it is not known, as for a backup of an earlier release."""
    return -1 if backup.entry is None or backup.purpose != "backup" else backup.entry


def stretches_of(
    files: Iterable[StoredFile], backups: Iterable[Manifest]
) -> list[Stretch]:
    """Those of the cluster that has these ``backups``, the oldest first.

    An empty file is a gap.
    """
    backups = sorted(backups, key=lambda backup: (entry_of(backup), backup.taken))
    files = sorted(file for file in files if file.size or file.kind == STOP)
    stretches = []
    for id_, same_id in groupby(files, key=attrgetter("cluster_id")):
        own = [backup for backup in backups if backup.cluster_id == id_]
        for chain in _without_gaps(same_id) if own else ():
            end = max(file.end for file in chain)
            bases = [
                backup
                for backup in own
                if chain[0].first - 1 <= entry_of(backup) <= end.entry
                and backup.taken <= end.time
            ]
            stretches.append(Stretch(chain, bases))
    return sorted(stretches, key=attrgetter("end.time", "first"))


def _without_gaps(files: Iterable[StoredFile]) -> Iterator[list[StoredFile]]:
    chain: list[StoredFile] = []
    last = 0
    for file in files:
        if chain and file.first > last + 1:
            yield chain
            chain = []
        chain.append(file)
        last = max(last, file.end.entry)
    yield chain
