"""Edit the keys or users in a snapshot with a temporary etcd, and save a copy."""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from etcdops.errors import OpsError
from etcdops.formats.etcd.key_format import range_end
from etcdops.formats.etcd.releases import parse_version
from etcdops.formats.etcd_state import snapshots
from etcdops.formats.etcd_state.state import DISARM, RAISE
from etcdops.formats.etcd_state.users import ROOT
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, SavedData, etcd_replayer
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.snapshots.snapshot import Snapshot


class SnapshotEditor:
    """A temporary etcd for editing a snapshot. Each key change creates a revision.

    Alarms would block writes, so they are cleared at the start and raised again by
    ``save``.
    """

    def __init__(self, etcd: EtcdReplayer, snapshot: Snapshot) -> None:
        self._etcd = etcd
        self._snapshot = snapshot
        self._set_alarms(DISARM)

    def replace(self, prefix: bytes, values: Mapping[bytes, bytes]) -> None:
        """Delete all keys that start with ``prefix``, then put ``values``."""
        self._etcd.send([root_request("delete", (1, prefix), (2, range_end(prefix)))])
        expected = self._etcd.revision + len(values)
        for key, value in sorted(values.items()):
            self._etcd.send([root_request("put", (1, key), (2, value))])
        if self._etcd.revision != expected:
            raise OpsError(
                f"{self._snapshot.name}: etcd rejected a change to one of its keys",
                hint="use another backup: `inv snapshot.list`",
            )

    def grant_leases(self, ids: Iterable[int], seconds: int) -> None:
        grants = [root_request("lease grant", (1, seconds), (2, id_)) for id_ in ids]
        self._etcd.send(grants)

    def delete_user(self, user: str) -> None:
        self._etcd.send([root_request("user delete", (1, os.fsencode(user)))])

    def delete_role(self, role: str) -> None:
        self._etcd.send([root_request("role delete", (1, os.fsencode(role)))])

    def revoke_role(self, user: str, role: str) -> None:
        fields = (1, os.fsencode(user)), (2, os.fsencode(role))
        self._etcd.send([root_request("user revoke role", *fields)])

    def revoke_permission(self, role: str, key: bytes, end: bytes) -> None:
        fields = (1, os.fsencode(role)), (2, key), (3, end)
        self._etcd.send([root_request("role revoke permission", *fields)])

    def enable_authentication(self, password: str) -> None:
        """Enable it, with ``password`` for root unless that user exists already."""
        self._etcd.send(
            [
                root_request("user add", (1, ROOT), (2, password.encode())),
                root_request("user grant role", (1, ROOT), (2, ROOT)),
                root_request("auth enable"),
            ]
        )

    def drop_history(self) -> None:
        self._etcd.send([root_request("compact", (1, self._etcd.revision))])

    def save(self, target: Path, *, defragment: bool = False) -> SavedData:
        self._set_alarms(RAISE)
        return self._etcd.save(target, defragment=defragment)

    def _set_alarms(self, action: int) -> None:
        for member, kind in snapshots.alarms_in(self._snapshot.path):
            self._etcd.send(
                [root_request("alarm", (1, action), (2, member), (3, kind))]
            )


@contextmanager
def edit_snapshot(
    locator: EtcdLocator, snapshot: Snapshot, release: str = ""
) -> Iterator[SnapshotEditor]:
    """Yield an editor for ``snapshot`` that runs the given etcd ``release``.

    The default is the release in config.yaml, or the one that wrote the snapshot if its
    minor version is newer.
    """
    if not release:
        release = locator.run.config.cluster.version
        own = (snapshot.manifest and snapshot.manifest.etcd_version) or release
        if parse_version(own)[:2] > parse_version(release)[:2]:
            release = own
    with etcd_replayer(locator, snapshot, release) as etcd:
        yield SnapshotEditor(etcd, snapshot)
