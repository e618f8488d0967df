"""Lets a real etcd change the keys in a snapshot, and save a new one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from etcdops.backup.find import Snapshot
from etcdops.errors import OpsError
from etcdops.etcd.key_format import KeyValue, range_end
from etcdops.etcd.releases import parse_version
from etcdops.etcd_files.read_keys import read_changes
from etcdops.etcd_state import snapshots
from etcdops.etcd_state.keys import Stored
from etcdops.etcd_state.state import DISARM, RAISE
from etcdops.output import MIB
from etcdops.pitr.replay.by_etcd import EtcdReplayer, SavedData, etcd_replayer
from etcdops.pitr.replay.etcd_requests import own_request
from etcdops.pitr.replay.sites import Sites

# that a lease lives which is added again, unless its application renews it
LEASE_SECONDS = 30


class SnapshotEditor:
    """Each change is a new revision. etcd takes them also if the snapshot has an alarm,
    which the new one has again."""

    def __init__(self, etcd: EtcdReplayer, snapshot: Snapshot, work: Path) -> None:
        self._etcd = etcd
        self._snapshot = snapshot
        self._work = work
        self._set_alarms(DISARM)

    def replace(self, prefix: bytes, values: Mapping[bytes, bytes]) -> None:
        """Delete all keys that begin with ``prefix``, and put ``values``."""
        self._etcd.send([own_request("delete", (1, prefix), (2, range_end(prefix)))])
        self._write(_put(KeyValue(*item, 0)) for item in sorted(values.items()))

    def take_keys_back(self, revision: int) -> int:
        """Give each key the value and the lease that it had at a ``revision`` of the
        snapshot's history. Returns how many keys have a lease that has ended since.

        Such a lease is added again. Without it the key would stay for ever, and
        PostgreSQL, for example, would never elect a new primary.
        """
        path = self._snapshot.path
        exists = {
            change.key: change.version > 0
            for change in read_changes(path)
            if change.changed > revision
        }
        self._write(own_request("delete", (1, key)) for key in exists if exists[key])
        with snapshots.empty_state(self._work) as then:
            snapshots.load(then, path, revision)
            by_lease = then.keys.count_by_lease()
            ended = by_lease.keys() - then.leases
            self._etcd.send(
                [
                    own_request("lease grant", (1, LEASE_SECONDS), (2, id_))
                    for id_ in ended
                ]
            )
            # locks and elections go by the order in which their keys were created
            old = filter(None, map(then.keys.get, exists))
            names = [key for _, key in sorted((one.created, one.key) for one in old)]
            self._write(map(_put, filter(None, map(then.keys.get, names))))
        return sum(by_lease[id_] for id_ in ended)

    def drop_history(self) -> None:
        self._etcd.send([own_request("compact", (1, self._etcd.revision))])

    def save(self, target: Path) -> SavedData:
        self._set_alarms(RAISE)
        return self._etcd.save(target)

    def _set_alarms(self, action: int) -> None:
        for member, kind in snapshots.alarms_in(self._snapshot.path):
            self._etcd.send([own_request("alarm", (1, action), (2, member), (3, kind))])

    def _write(self, requests: Iterable[bytes]) -> None:
        """Each request must change a key."""
        for batch in _batches(requests):
            expected = self._etcd.revision + len(batch)
            self._etcd.send(batch)
            if self._etcd.revision != expected:
                raise OpsError(
                    f"{self._snapshot.name}: etcd has refused to change a key in it",
                    hint="use another backup: inv snapshot.list",
                )


@contextmanager
def editing(
    sites: Sites, snapshot: Snapshot, release: str = ""
) -> Iterator[SnapshotEditor]:
    """By default with the release that will serve the data, unless that is too old."""
    if not release:
        release = sites.run.config.cluster.version
        own = (snapshot.manifest and snapshot.manifest.etcd_version) or release
        if parse_version(own)[:2] > parse_version(release)[:2]:
            release = own
    with etcd_replayer(sites, snapshot, release) as etcd:
        yield SnapshotEditor(etcd, snapshot, sites.work)


def _put(key: KeyValue | Stored) -> bytes:
    return own_request("put", (1, key.key), (2, key.value), (3, key.lease))


def _batches(requests: Iterable[bytes]) -> Iterator[list[bytes]]:
    batch = []
    size = 0
    for request in requests:
        batch.append(request)
        size += len(request)
        if size > MIB:
            yield batch
            batch = []
            size = 0
    yield batch
