"""Whether the last backup is still in the store that it was written to."""

from datetime import timedelta

import pytest

from etcdops.recovery.repository.last_seen import LastBackup
from etcdops.recovery.store.manifest import Manifest
from tests.support.builders.cluster_state import config
from tests.support.recordings.snapshots import manifest

LAST = manifest(age=timedelta(hours=1), digits="4711")
OLDER = manifest(age=timedelta(hours=9))
NEWER = manifest(age=timedelta(minutes=1), revision=9, digits="0815")
NAS = "/mnt/nas"


@pytest.mark.parametrize(
    ("where", "backups", "is_gone"),
    [
        (NAS, [OLDER, LAST], False),
        (NAS, [], True),
        # An earlier run wrote this backup below the empty mount point.
        (NAS, [OLDER], True),
        # Another machine took this backup, and may have deleted ours.
        (NAS, [NEWER], False),
        (NAS, [NEWER.model_copy(update={"cluster": "prod-2"})], True),
        (NAS, [NEWER.model_copy(update={"purpose": "rescue"})], True),
        # config.yaml has since been changed to a different store.
        ("/srv/backup", [], False),
    ],
)
def test_missing_last_backup_is_detected(
    where: str, backups: list[Manifest], is_gone: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = [f"{backup.name}.json" for backup in backups]
    last = LastBackup(store=NAS, manifest=LAST)
    monkeypatch.setattr(LastBackup, "read", lambda config: last)
    known = LastBackup.of(config(), where)
    why = known.missing_backup_reason(files) if known else ""
    assert why.endswith("is no longer in /mnt/nas") is is_gone
