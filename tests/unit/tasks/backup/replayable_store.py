"""A real store whose WAL archive can be replayed, with a model in place of etcd."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.host_results import HostResults
from etcdops.recovery.data_dir.local_etcd import LocalEtcdLocator
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_locator import EtcdLocator, ReplaySite
from etcdops.recovery.replay.python_replayer import python_replayer
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.archive.file_names import WalPosition
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.archive.wal_archive import add_segment
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import drill
from tests.support.builders.runs import build_run
from tests.support.builders.wal_archives import HERE, HOUR, ID, base
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings import snapshots
from tests.unit.recovery.data_dir.synthetic import NOOP, put, write_snapshot

LAST_ENTRY = 20
VALUE = b"v"


def replace_etcd_with_model(monkeypatch: pytest.MonkeyPatch) -> None:
    @contextmanager
    def start(
        locator: EtcdLocator, base: Snapshot, release: str, **_: Any
    ) -> Iterator[Any]:
        # A real etcd keeps the decrypted data there.
        assert locator.work.stat().st_mode & 0o077 == 0
        with python_replayer(base, locator.work) as model:
            model.past_hashes = lambda revisions: {}
            yield model

    for locator in (EtcdLocator, LocalEtcdLocator):
        monkeypatch.setattr(locator, "find", lambda *_: ReplaySite("", "", ""))
    for module in (drill, replay):
        monkeypatch.setattr(module, "etcd_replayer", start)
    monkeypatch.setattr(drill, "query_members", lambda run: HostResults({}))


class ReplayableStore:
    """The store of a cluster in which entry N creates the key N at revision N.

    ``settings`` is the ``backup`` section of config.yaml.
    """

    def __init__(self, directory: Path, **settings: Any) -> None:
        self.directory = directory
        self.settings = settings

    @property
    def run(self) -> Run:
        config = snapshots.config(self.directory, dir="store", **self.settings)
        return build_run(
            config=config, fleet=PresetFleet({}), json=True, now=lambda: snapshots.NOW
        )

    def path_of(self, backup: Manifest) -> Path:
        return self.directory / "store" / backup.file

    def back_up(
        self,
        entry: int,
        *,
        revision: int = 0,
        value: bytes = VALUE,
        address: str = HERE,
        **known: Any,
    ) -> Manifest:
        """Add a backup. Pass ``revision`` if it has no writes after that one."""
        revision = revision or entry
        member = {"id": 1, "name": "etcd01", "peerURLs": [f"https://{address}:2380"]}
        snapshot = write_snapshot(
            self.directory / "source.db",
            [_record(written, value) for written in range(2, revision + 1)],
            entry=entry,
            members=[(b"1", json.dumps(member).encode())],
        )
        manifest = base(
            entry,
            _hours_ago(entry),
            data=snapshot.path.read_bytes(),
            revision=revision,
            members=snapshot.info.members,
            compact_revision=-1,
            **known,
        )
        with open_store(self.run.config) as store:
            return store.add(snapshot.path, manifest, snapshots.no_progress)

    def archive(
        self, first: int, last: int, *, revision: int = 0, cluster_id: str = ID
    ) -> Path:
        """Add a segment. Pass ``revision`` if it has no writes after that one."""
        revision = revision or last
        end = WalPosition(last, snapshots.NOW - _hours_ago(last) * HOUR, revision)
        entries = [
            WalEntry(index, 1, put(VALUE, b"%d" % index) if index <= revision else NOOP)
            for index in range(first, last + 1)
        ]
        times = [RevisionTime(end.time, revision, last)]
        config = self.run.config
        with open_store(config) as store:
            file = add_segment(config, store, Segment(cluster_id, end, entries, times))
        return self.directory / "store" / file.path


def _hours_ago(entry: int) -> int:
    return LAST_ENTRY - entry


def _record(revision: int, value: bytes) -> tuple[bytes, bytes]:
    fields = enumerate([b"%d" % revision, revision, revision, 1, value], 1)
    return encode_revision(revision), message(*fields)
