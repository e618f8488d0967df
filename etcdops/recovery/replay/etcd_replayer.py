"""Apply WAL entries with a real etcd, ideally of the release that wrote them."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from itertools import dropwhile, groupby
from operator import attrgetter
from pathlib import Path

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd.releases import minor, parse_version
from etcdops.formats.etcd_files.read_keys import count_keys, read_changes
from etcdops.formats.etcd_files.verify import SnapshotInfo, seal
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.etcd_state import snapshots
from etcdops.recovery.replay import temporary_etcd
from etcdops.recovery.replay.etcd_locator import EtcdFailed, EtcdLocator, ReplaySite
from etcdops.recovery.replay.etcd_requests import root_request, with_checked_gets
from etcdops.recovery.replay.replay_input import LoggedRequest
from etcdops.recovery.snapshots.snapshot import Snapshot

# Defragmentation is not worthwhile unless the database has grown by more than this.
DEFRAG_GROWTH_FACTOR = 1.02


@dataclass(frozen=True)
class SavedData:
    """A snapshot that a temporary etcd has saved.

    Attributes:
        keys: The number of keys.
        release: The etcd release that wrote the file.
        last_entry: The last WAL entry that it includes, or 0 if unknown.
    """

    path: Path
    info: SnapshotInfo
    keys: int
    release: str
    auth_revision: int = 0
    last_entry: int = 0


class EtcdReplayer:
    """A ``Replayer`` backed by a temporary etcd, whose data can be saved to a file."""

    def __init__(
        self, locator: EtcdLocator, base: Snapshot | None, has_one_member: bool
    ) -> None:
        self._locator = locator
        self._base = base
        self._has_one_member = has_one_member
        self._running = ExitStack()
        self._added_keys = 0
        self._has_compacted = False
        self._reported_revision = base.info.revision if base else 1  # see flush_writes

    def start(self, site: ReplaySite, snapshot: Path | None) -> None:
        ui = self._locator.run.ui
        ui.line(f"with {site}")
        running = temporary_etcd.running(site, snapshot, self._locator.work, ui)
        self._etcd = self._running.enter_context(running)

    def close(self) -> None:
        self._running.close()

    @property
    def release(self) -> str:
        return self._etcd.site.version

    @property
    def revision(self) -> int:
        return self._etcd.gauges.revision

    @property
    def compacted(self) -> int:
        return self._etcd.gauges.compacted

    @property
    def auth_revision(self) -> int:
        return self._etcd.gauges.auth_revision

    def set_release(self, release: str) -> None:
        """Restart etcd on the same data if ``release`` needs a different binary."""
        site = self._locator.find(release)
        if site == self._etcd.site:
            return
        if parse_version(minor(site.version)) < parse_version(minor(self.release)):
            # etcd refuses data with a newer cluster version, so downgrade it first.
            version = f"{minor(site.version)}.0".encode()
            self.send([root_request("cluster version", (1, version))])
        with self._copy() as path:
            self.close()
            self.start(site, path)

    def apply(self, batch: Sequence[LoggedRequest]) -> None:
        data_of = with_checked_gets if self._has_one_member else attrgetter("data")
        self.send([data_of(logged) for logged in batch])

    def send(self, requests: Sequence[bytes]) -> None:
        """Apply requests, of which at most one is a compaction."""
        if not requests:
            return
        etcd = self._etcd
        before = etcd.gauges
        etcd.apply(requests)
        self._added_keys += etcd.gauges.keys - before.keys
        if self.compacted > before.compacted:
            # Wait for the compaction to free its pages, or the next writes would grow
            # the database.
            etcd.wait_until(lambda gauges: gauges.compactions > before.compactions)
            self._has_compacted = True

    def writes(
        self, batch: Sequence[LoggedRequest]
    ) -> Iterator[tuple[Request | None, list[KeyValue]]]:
        """Apply a batch, yielding the pending writes if it ends with a compaction.

        Writes are read back from the database, which must happen before a compaction
        discards them. The database does not record which request made each write.
        """
        if batch and batch[-1].request.kind == "compact":
            self.apply(batch[:-1])
            yield from self.flush_writes()
            batch = batch[-1:]
        self.apply(batch)

    def flush_writes(self) -> Iterator[tuple[Request | None, list[KeyValue]]]:
        reported = self._reported_revision
        self._reported_revision = self.revision
        if reported == self.revision:
            return
        changes = dropwhile(
            lambda change: change.changed <= reported, self.changes_with_prefix(b"")
        )
        for _, written in groupby(changes, attrgetter("changed")):
            yield None, list(written)

    def hash(self) -> int | None:
        # With no keys left, a member's hash also covers records that its compaction has
        # yet to delete, so it cannot be compared.
        if self.compacted and not self._etcd.gauges.keys:
            return None
        return self._etcd.hash()

    def past_hashes(self, revisions: Sequence[int]) -> dict[int, int]:
        return self._etcd.past_hashes(revisions)

    def keys_match(self, snapshot: Path) -> bool:
        with self._copy() as path:
            return snapshots.have_same_keys(path, snapshot, self.revision)

    def changes_with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        with self._copy() as path:
            yield from read_changes(path, lambda key: key.startswith(prefix))

    def save(
        self, target: Path, *, keep_running: bool = False, defragment: bool = False
    ) -> SavedData:
        """Save a snapshot to ``target``, and stop etcd unless ``keep_running``."""
        base = self._base
        self._etcd.commit()
        has_grown = self._etcd.gauges.size > DEFRAG_GROWTH_FACTOR * (
            base.info.size if base else 0
        )
        defragment = defragment or has_grown or self._has_compacted
        self._etcd.copy_database(
            target, defragment=defragment, keep_running=keep_running
        )
        info = seal(target)
        if info.revision != self.revision:
            raise EtcdFailed(
                f"{self._etcd.site}: saved revision {info.revision} instead of"
                f" {self.revision}"
            )
        before = base.manifest.keys if base and base.manifest else None
        keys = count_keys(target) if before is None else before + self._added_keys
        info = replace(info, members=())
        return SavedData(target, info, keys, self.release, self.auth_revision)

    @contextmanager
    def _copy(self) -> Iterator[Path]:
        path = self._locator.work / "replayed.db"
        self._etcd.commit()
        self._etcd.copy_database(path)
        try:
            yield path
        finally:
            path.unlink(missing_ok=True)


@contextmanager
def etcd_replayer(
    locator: EtcdLocator,
    base: Snapshot | None,
    release: str,
    *,
    has_one_member: bool = False,
) -> Iterator[EtcdReplayer]:
    """Yield a running replayer that starts from ``base``, or empty if that is None.

    Pass ``has_one_member`` if the entries come from a single-member cluster (see
    ``with_checked_gets``).
    """
    with closing(EtcdReplayer(locator, base, has_one_member)) as replayer:
        replayer.start(locator.find(release), base.path if base else None)
        yield replayer
