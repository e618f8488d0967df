"""What a temporary etcd must change in a snapshot whose history was truncated."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.recovery.replay import rewind
from etcdops.recovery.replay.edit import SnapshotEditor
from etcdops.recovery.replay.etcd_requests import root_request
from tests.unit.recovery.data_dir.synthetic import record, write_snapshot

EXPIRED, ALIVE = 7, 8


def test_expired_lease_is_granted_before_the_snapshot_is_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    records = [
        record(2, b"a", b"leader", EXPIRED),
        record(3, b"b", b"member", ALIVE),
        record(4, None, b"leader"),
    ]
    later = write_snapshot(tmp_path / "later.db", records, leases=[ALIVE])
    etcd = Mock()
    etcd.save.return_value.info.revision = 3
    editor = SnapshotEditor(etcd, later)
    monkeypatch.setattr(rewind, "edit_snapshot", lambda *_: nullcontext(editor))

    _, keys_with_new_lease = rewind.rewind(Mock(work=tmp_path), later, 3)

    grant = root_request("lease grant", (1, rewind.LEASE_SECONDS), (2, EXPIRED))
    etcd.send.assert_called_once_with([grant])
    assert [name for name, *_ in etcd.method_calls] == ["send", "save"]
    assert keys_with_new_lease == 1
