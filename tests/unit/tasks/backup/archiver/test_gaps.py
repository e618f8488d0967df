"""Which entries are missing from the archive, and which backup it can start from."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops.tasks.backup.archiver.archiver import fresh_backup
from etcdops.tasks.backup.archiver.gaps import gaps_in
from etcdops.tasks.backup.archiver.remote_wal import MemberSample
from tests.support.builders.cluster_state import status
from tests.support.builders.wal_archives import ID, base, catalog, file
from tests.support.recordings.snapshots import NOW

FIRST, SECOND = file(11, 20, 3), file(21, 30, 2)
# The files, the backups, and each gap as the entries before and after it.
GAPS = {
    "no archive": ([], [base(5, 9)], []),
    "no backup": ([FIRST, SECOND], [], []),
    "pruned": ([FIRST, SECOND], [base(5, 9), base(10, 8)], []),
    "newest earlier backup": ([FIRST, SECOND], [base(5, 9), base(9, 8)], [(9, 11)]),
    "backup of an empty cluster": ([FIRST], [base(0, 9)], [(0, 11)]),
    "backup without an index": ([FIRST], [base(None, 9)], []),
    "adjacent backup that is no base": ([FIRST], [base(10, 0, revision=99)], []),
    "only a later backup": ([FIRST], [base(40, 1)], []),
    "index of 3.5.0": ([FIRST], [base(9, 8, etcd_version="3.5.0")], [(8, 11)]),
    "two lost segments": (
        [file(2, 5, 4), FIRST, SECOND, file(41, 50, 1)],
        [base(1, 9)],
        [(5, 11), (30, 41)],
    ),
}


@pytest.mark.parametrize(("files", "backups", "expected"), GAPS.values(), ids=GAPS)
def test_gaps_are_found(files: Any, backups: Any, expected: Any) -> None:
    gaps = gaps_in(files, backups)
    assert [(gap.end.entry, gap.later.first) for gap in gaps] == expected


SAMPLE = MemberSample(NOW, 20, status(cluster_id=int(ID, 16), applied=20))
BACKUPS = {
    "an hour old": (base(10, 1), True),
    "older": (base(10, 1.01), False),
    "from the future": (base(10, -1.01), False),
    "idle since": (base(20, 0), True),
    "empty cluster": (base(0, 0), True),
    "later entry": (base(21, 0, revision=20), False),
    "later revision": (base(20, 0, revision=21), False),
    "other patch release": (base(10, 0, etcd_version="3.6.1"), True),
    "other minor release": (base(10, 0, etcd_version="3.5.35"), False),
}


@pytest.mark.parametrize(("backup", "is_usable"), BACKUPS.values(), ids=BACKUPS)
def test_new_archive_starts_only_at_a_recent_backup_of_this_history(
    backup: Any, is_usable: bool
) -> None:
    assert fresh_backup(catalog([], [backup]), SAMPLE) == (
        backup if is_usable else None
    )


def test_new_archive_starts_at_the_newest_backup() -> None:
    backups = [base(5, 0.3), base(10, 0.2), base(15, 0.1)]
    assert fresh_backup(catalog([], backups), SAMPLE) == backups[-1]


def test_new_archive_does_not_start_at_a_backup_for_other_age_keys() -> None:
    known = catalog([], [base(10, 0)])
    keys = replace(known.listing.keys, recipients=("age1new",))
    known = replace(known, listing=replace(known.listing, keys=keys))
    assert fresh_backup(known, SAMPLE) is None
