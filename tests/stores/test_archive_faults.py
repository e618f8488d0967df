"""The WAL archive in a bucket with faults, object locks or cold storage.

ETCDOPS_ARCHIVE_SEEDS sets the number of seeds for the randomized test.
"""

import functools
import os
import random
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.recovery.store import s3 as s3_module
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.store import DeletionRefused
from etcdops.tasks.backup.archiver.archiver import Archiver
from tests.stores.faulty_s3 import (
    DENIED,
    PASSING,
    SLOW_DOWN,
    Answer,
    Fault,
    FaultyS3,
    Glacier,
    Request,
    locks,
    lost_answer,
    only,
    slow,
)
from tests.stores.made_up_archive import Archive
from tests.support.builders.age_keys import age
from tests.support.builders.wal_archives import piece
from tests.support.services.s3 import BUCKET, S3Server

SEEDS = range(int(os.environ.get("ETCDOPS_ARCHIVE_SEEDS", "6")))


@pytest.fixture
def archive(
    faulty: FaultyS3, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Archive:
    # Creating a client takes longer than all of its requests.
    monkeypatch.setattr(s3_module, "_client", functools.cache(s3_module._client))
    bucket = {"bucket": BUCKET, "endpoint": faulty.section().endpoint}
    return Archive(tmp_path, {"s3": bucket, "age": age(tmp_path).model_dump()})


class MadeUpArchiver(Archiver):
    """An archiver for a simulated cluster that had ``last`` entries ``hours_ago``."""

    last = 1
    read = 1
    hours_ago = 0.0

    def _next_segment(self) -> Segment:
        first = self.read + 1
        self.read = self.last
        self.hours_ago -= 1 / 3600
        return piece(first, self.last, self.hours_ago)

    def copy_after_error(self) -> None:
        self.resume(self._run, self._store)
        self.copy()


def at_random(dice: random.Random) -> Fault:
    """Return a fault that occurs in random bursts, often beyond boto3's retries."""
    coming: list[Fault] = []

    def fault(request: Request) -> Answer | None:
        if not coming and dice.random() < 0.06:
            kind = dice.choice([*PASSING.values(), slow(0.01)])
            coming.extend([kind] * dice.randint(1, 7))
        return coming.pop()(request) if coming else None

    return fault


def until_it_works(work: Callable[[], object]) -> None:
    for _ in range(30):
        with suppress(OpsError):
            work()
            return
    work()


@pytest.mark.fault
@pytest.mark.parametrize("seed", SEEDS)
def test_random_faults_lose_no_entries(
    archive: Archive, s3: S3Server, faulty: FaultyS3, seed: int
) -> None:
    """With odd seeds, the bucket also refuses to overwrite or delete objects."""
    dice = random.Random(seed)
    locked = [locks(lambda key: (s3.bucket / key).exists())] if seed % 2 else []
    entry_at = {}
    with open_store(archive.run.config) as store:
        archiver = MadeUpArchiver(archive.run, store, pytest.fail)
        for hours in (40, 30, 20, 10):
            archive.back_up(hours)
            entry_at[hours] = archive.entry
            faulty.faults = [*locked, at_random(dice)]
            for archiver.hours_ago in (hours - 0.1, hours - 0.2, hours - 9.9):
                archiver.last = archive.entry = archive.entry + dice.randrange(3)
                until_it_works(archiver.copy_after_error)
                with suppress(OpsError):
                    dice.choice(
                        [
                            archive.maintain_archive,
                            archive.maintain_archive,
                            archive.scrub,
                        ]
                    )()
            faulty.faults = []
            assert not archive.health().damage.files
    archive.write(0)
    archive.maintain_archive()
    archive.scrub()
    assert archive.findings() == ""
    assert archive.entries() == {*range(entry_at[30] + 1, archive.entry + 1)}


def test_two_polls_within_a_second_overwrite_nothing(archive, s3):
    """This happens when the first poll had to wait for a backup."""
    with open_store(archive.run.config) as store:
        archiver = MadeUpArchiver(archive.run, store, pytest.fail)
        (file,) = archiver.copy()
        content = (s3.bucket / file.path).read_bytes()
        archiver.hours_ago = 0
        assert archiver.copy() == [file]
        assert (s3.bucket / file.path).read_bytes() == content
        assert archiver.copy() != [file]


@pytest.mark.parametrize("fault", [SLOW_DOWN, DENIED], ids=["transient", "permanent"])
def test_nothing_is_deleted_while_a_manifest_cannot_be_read(
    archive: Archive, faulty: FaultyS3, fault: Fault
) -> None:
    older = archive.back_up(30)
    archive.write(29, 27)
    archive.back_up(6)
    archive.write(0)
    faulty.faults = [only(f"GET {older.document}", fault)]
    with suppress(HostError):
        archive.maintain_archive()
    assert archive.entries() == {*range(2, 8)}


def test_segment_is_not_resent_after_a_lost_response(
    archive: Archive, faulty: FaultyS3
) -> None:
    with open_store(archive.run.config) as store:
        archiver = MadeUpArchiver(archive.run, store, pytest.fail)
        archiver.last = 3
        faulty.faults = [lost_answer]
        with pytest.raises(HostError):
            archiver.copy()
        (request,) = faulty.requests
        faulty.faults = []
        faulty.requests.clear()
        archiver.last = 5
        archiver.copy_after_error()
    assert request not in faulty.requests
    assert archive.entries() == {2, 3, 4, 5}


def test_each_hour_is_bundled_once_if_nothing_may_be_deleted(
    archive: Archive, s3: S3Server, faulty: FaultyS3
) -> None:
    archive.back_up(3)
    archive.write(2.9, 2.8, 2.7, 1.9, 1.8, 0)
    faulty.requests.clear()
    # Only the lock on the first segment has expired.
    first = f"DELETE .*-{2:012}-{3:012}-.*"
    faulty.faults = [only(first, Request.forward, 1), only("DELETE .*", DENIED)]
    for _ in range(2):
        with pytest.raises(DeletionRefused):
            archive.maintain_archive()
    puts = [times for one, times in faulty.requests.items() if one.startswith("PUT")]
    assert puts == [1, 1]
    assert archive.findings() == ""

    faulty.faults = []
    damaged, _ = sorted(s3.bucket.glob("log/*.tar"))
    damaged.write_bytes(damaged.read_bytes().replace(b"X25519", b"X00000"))
    archive.maintain_archive()
    kinds = [path.suffix for path in sorted(s3.bucket.glob("log/*"))]
    assert kinds == [".tar", ".age", ".age", ".tar", ".age"]


def test_files_in_glacier_are_reported_before_they_are_needed(
    archive: Archive, s3: S3Server, faulty: FaultyS3
) -> None:
    expired = archive.back_up(40)
    archive.write(39)
    (segment,) = s3.bucket.glob("log/*")
    needed = archive.back_up(30)
    archive.write(29)
    newest = archive.back_up(6)
    archive.write(0)
    glacier = Glacier({expired.file, f"log/{segment.name}", needed.file})
    faulty.faults = [glacier]
    assert "wait for 3 files" in archive.findings()
    assert "aws s3api restore-object" in archive.findings()
    assert archive.health().window[0][0] == newest.taken
    archive.scrub()
    archive.maintain_archive()
    assert segment.exists()

    glacier.restored.add(needed.file)
    archive.maintain_archive()
    assert not segment.exists()
    assert archive.findings() == ""
    assert archive.health().window[0][0] == needed.taken
