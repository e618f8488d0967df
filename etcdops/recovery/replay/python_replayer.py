"""Apply WAL entries with a Python model of etcd's state machine.

The model is fast and needs no etcd binary. It is used only to inspect past states,
never to write data to a cluster.

It also knows which request caused each change. A real etcd would have to stop between
clients to reveal that, which makes ``snapshot.changes`` about eight times slower.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.etcd_state import snapshots
from etcdops.formats.etcd_state.operations import check_envelope
from etcdops.formats.etcd_state.state import State
from etcdops.recovery.replay.replay_input import LoggedRequest
from etcdops.recovery.snapshots.snapshot import Snapshot


@dataclass
class PythonReplayer:
    """A ``Replayer`` that raises ``UnsupportedRequest`` where etcd releases differ."""

    state: State

    @property
    def revision(self) -> int:
        return self.state.revision

    @property
    def compacted(self) -> int:
        return self.state.compacted

    @property
    def auth_revision(self) -> int:
        return self.state.users.revision

    def set_release(self, release: str) -> None:
        """Do nothing, because the model has no release-specific behavior."""

    def apply(self, batch: Sequence[LoggedRequest]) -> None:
        for _ in self.writes(batch):
            pass

    def writes(
        self, batch: Sequence[LoggedRequest]
    ) -> Iterator[tuple[Request | None, list[KeyValue]]]:
        for logged in batch:
            request = logged.request
            check_envelope(logged.data, request)
            if changes := self.state.apply(request):
                yield request, changes

    def flush_writes(self) -> Iterator[tuple[Request | None, list[KeyValue]]]:
        return iter(())

    def hash(self) -> int | None:
        return self.state.keys.hash(self.compacted)

    def keys_match(self, snapshot: Path) -> bool:
        return snapshots.keys_match(self.state, snapshot)

    def changes_with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        return self.state.keys.with_prefix(prefix)


@contextmanager
def python_replayer(base: Snapshot | None, work: Path) -> Iterator[PythonReplayer]:
    with snapshots.empty_state(work) as state:
        if base:
            snapshots.load(state, base.path, base.info.revision)
        yield PythonReplayer(state)
