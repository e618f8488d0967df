"""Group WAL entries into batches that a replayer can apply in one step.

Each round trip to a temporary etcd is expensive, so batches should be large. But a
batch must end wherever the replay has to act between two entries: to check a witness
that no stride can pass, to stop at the target, to switch etcd releases, or to wait for
a compaction.
"""

from collections import deque
from collections.abc import Iterator

from etcdops.errors import OpsError
from etcdops.formats.etcd.releases import LATEST_PATCHES, minor, saves_index_too_early
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS
from etcdops.output import MIB
from etcdops.recovery.replay.etcd_requests import SKIPPED_KINDS, new_cluster_version
from etcdops.recovery.replay.replay_input import WRITE_KINDS, LoggedRequest, ReplayInput
from etcdops.remote.runs.run import Run

BATCH_BYTES = 2 * MIB  # how far to read ahead, which also limits the size of a batch
ENTRY_OVERHEAD_BYTES = 300  # estimated memory per buffered entry, excluding its data


class EntryBuffer:
    """A read-ahead buffer for WAL entries.

    Attributes:
        entries: The buffered entries. Remove them only with ``pop``.
        is_paused: Whether read-ahead has stopped because the next entries are slow to
            fetch. Clear it when they are needed.
        read_error: Why the entry after the buffered ones could not be read. The error
            is deferred, because the replay may stop before it needs that entry.
    """

    def __init__(self, source: Iterator[WalEntry | None]) -> None:
        self.entries: deque[WalEntry] = deque()
        self.is_paused = False
        self.read_error: OpsError | None = None
        self._source = source
        self._size = 0

    def fill(self) -> None:
        """Read until the buffer is full or the source pauses, fails or ends."""
        try:
            while self._size < BATCH_BYTES and not self.is_paused:
                if entry := next(self._source):
                    self.entries.append(entry)
                    self._size += len(entry.data) + ENTRY_OVERHEAD_BYTES
                else:
                    self.is_paused = True
        except StopIteration:
            pass  # the end of the WAL
        except OpsError as error:
            self.read_error = error

    def pop(self) -> WalEntry:
        entry = self.entries.popleft()
        self._size -= len(entry.data) + ENTRY_OVERHEAD_BYTES
        return entry


class ReleaseTracker:
    """The etcd release that the cluster ran at the current position in the WAL.

    Attributes:
        current: That release.
        recorded: The known releases, keyed by the first entry to which each applies.
    """

    def __init__(self, run: Run, replay_input: ReplayInput) -> None:
        self.current = replay_input.release
        self.recorded = replay_input.releases
        self._run = run

    def advance_to(self, entry: int) -> None:
        """Switch to the release recorded for ``entry``, if there is one."""
        self.current = self.recorded.get(entry, self.current)

    def follow_cluster_version(self, version: str, entry: int) -> None:
        """Switch releases if the cluster has a new minor ``version`` as of ``entry``.

        The WAL gives only the minor version. For the patch release, prefer the nearest
        recorded release, then the one in config.yaml, then the newest known.
        """
        if version not in LATEST_PATCHES or version == minor(self.current):
            return
        nearest = sorted(self.recorded, key=lambda index: abs(index - entry))
        known = [self.recorded[index] for index in nearest]
        if version not in map(minor, known):  # load config.yaml only as a fallback
            known += [self._run.config.cluster.version, LATEST_PATCHES[version]]
        self.current = next(release for release in known if minor(release) == version)


class AuthTracker:
    """The auth revision that the requests so far show the cluster to have reached.

    If the replay's own auth revision is lower than ``highest_seen``, it has missed a
    change to users or roles.
    """

    def __init__(self, auth_revision: int, release: str) -> None:
        self.highest_seen = 0
        # What the auth revision would be if every user and role change had succeeded.
        # A request above this limit is no evidence of a missed change: it carries a
        # JWT issued before a restore, which etcd still accepts.
        self._limit = auth_revision
        if saves_index_too_early(release):  # the backup may be missing one change
            self._limit += 1

    def observe(self, request: Request) -> None:
        if self.highest_seen < request.auth_revision <= self._limit:
            self.highest_seen = request.auth_revision
        if request.kind in AUTH_CHANGE_KINDS:
            self._limit += 1


class Batcher:
    """A cursor that turns buffered entries into batches, starting at ``next_entry``."""

    def __init__(
        self,
        buffer: EntryBuffer,
        releases: ReleaseTracker,
        auth: AuthTracker,
        first: int,
    ) -> None:
        self.next_entry = first
        self._buffer = buffer
        self._releases = releases
        self._auth = auth

    def take(self, last: int, max_writes: int) -> list[LoggedRequest]:
        """Return the next batch, which ends at entry ``last`` or earlier.

        The batch also ends after ``max_writes`` requests that may create a revision,
        after a compaction, where the release changes, and when the buffer is empty.
        Entries that cannot change the data are consumed but not included.
        """
        batch = []
        buffer = self._buffer
        release = self._releases.current
        recorded = self._releases.recorded
        while buffer.entries and max_writes and self.next_entry <= last:
            if self.next_entry in recorded and recorded[self.next_entry] != release:
                break
            entry = buffer.pop()
            self.next_entry += 1
            request = parse_request(entry)
            if not request:
                continue
            self._auth.observe(request)
            logged = LoggedRequest(entry.data, request)
            if request.kind in WRITE_KINDS:
                batch.append(logged)
                max_writes -= 1
            elif request.kind in SKIPPED_KINDS:
                version = new_cluster_version(logged)
                self._releases.follow_cluster_version(version, self.next_entry)
                if self._releases.current != release:
                    break
            else:
                batch.append(logged)
                if request.kind == "compact":
                    break
        return batch
