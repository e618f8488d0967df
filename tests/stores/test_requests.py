"""The number of round trips to a store does not grow with the number of its files."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
from paramiko import SFTPClient, sftp

from etcdops.errors import OpsError
from etcdops.recovery.project_dir.records import read_records
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.scrub import scrub
from etcdops.recovery.store import factory
from etcdops.recovery.store import store as store_module
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.archive.bundles import bundle_segments
from etcdops.recovery.store.archive.file_names import ranges_of
from etcdops.recovery.store.archive.wal_archive import (
    ArchiveReader,
    add_segment,
    archive_files,
)
from etcdops.recovery.store.factory import store_of, wait_for_store
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.store import ReadAhead
from etcdops.remote.runs.run import Run
from tests.stores.faulty_s3 import only
from tests.stores.made_up_archive import Archive
from tests.support.builders.age_keys import age
from tests.support.builders.wal_archives import base, piece, record
from tests.support.recordings.snapshots import NOW, config, make, no_progress
from tests.support.services.sshd import SFTP_ONLY

FILES = 200  # of each kind
MAX_ROUND_TRIPS = 25


@dataclass
class Link:
    """The SFTP requests of a run, and how often it had to wait for a response."""

    run: Run
    requests: list[int]
    round_trips: int = 0
    logins: int = 0
    is_sending: bool = False


@pytest.fixture
def link(sandbox, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Link]:
    """A run whose SFTP store has ``FILES`` files of each kind."""
    directory = sandbox.directory / "store"
    archive = Archive(tmp_path, {"dir": str(directory)})
    archive.back_up(3)
    archive.write(*[2.9] * FILES, 0)
    for name in ("timelines", "folder"):
        (directory / name).mkdir()
    for number in range(1, FILES):
        backup = base(1, 3 + number, data=b"keys")
        (directory / backup.file).write_bytes(b"keys")
        (directory / backup.document).write_bytes(backup.dump())
        old = record(f"{number:x}0", "deploy", NOW - timedelta(days=100 + number))
        (directory / "timelines" / old.name).write_text(old.model_dump_json())
        (directory / f"folder/prod-{number:06}-00000000.jsonl").write_text("{}")
    sshd = sandbox.sshd(*SFTP_ONLY)
    section = {"host": "127.0.0.1", "port": sshd.port, "path": str(directory)}
    run = Archive(tmp_path, {"sftp": section}).run
    run.config = run.config.model_copy(update={"ssh": sandbox.ssh()})
    link = Link(run, [])
    send, receive = SFTPClient._send_packet, SFTPClient._read_packet

    def counting_send(client, kind, packet):
        link.logins += kind == sftp.CMD_INIT
        link.requests.append(kind)
        link.is_sending = True
        send(client, kind, packet)

    def counting_receive(client):
        link.round_trips += link.is_sending
        link.is_sending = False
        return receive(client)

    monkeypatch.setattr(SFTPClient, "_send_packet", counting_send)
    monkeypatch.setattr(SFTPClient, "_read_packet", counting_receive)
    with closing(run):
        yield link


def read_wal(run: Run) -> None:
    store = store_of(run)
    reader = ArchiveReader(run.config, store, archive_files(store), set())
    assert len(list(reader.entries_from(1))) == 2 * (FILES + 1)


def bundle(run: Run) -> None:
    store = store_of(run)
    bundle_segments(store, *ranges_of(archive_files(store), []))
    assert len(archive_files(store)) == 2


def check(run: Run) -> None:
    repository = Repository(run, "c1")
    scrub(repository)
    assert len(repository.scrub_record.whole) > FILES


def prune(run: Run) -> None:
    store = store_of(run)
    assert len(list(store.remove_each(store.manifests()))) == FILES
    assert not store.files().keys() - {".gitignore"}


def list_store(run: Run) -> None:
    listing = Repository(run).listing()
    assert (len(listing.backups), len(listing.records)) == (FILES, FILES - 1)


def read_directory_records(run: Run) -> None:
    keys = AgeKeys(None, Path)
    assert len(list(read_records(store_of(run), "prod", keys))) == FILES - 1


@pytest.mark.sshd
@pytest.mark.parametrize(
    "work", [list_store, read_directory_records, read_wal, check, bundle, prune]
)
@pytest.mark.exhaustive
def test_files_do_not_cost_a_round_trip_each(link: Link, work: Callable) -> None:
    work(link.run)
    assert link.round_trips <= (2 if work is check else 1) * MAX_ROUND_TRIPS


@pytest.mark.sshd
def test_run_logs_in_once_and_reads_each_record_once(link: Link) -> None:
    run = link.run
    list_store(run)
    read_directory_records(run)
    link.requests.clear()
    for other in (run, run.only(run.names), run.fresh(run.config)):
        list_store(other)
        read_directory_records(other)
    assert link.logins == 1
    assert sftp.CMD_OPEN not in link.requests
    run.close()
    list_store(run)
    assert link.logins == 2


@pytest.mark.sshd
def test_each_rename_is_synced_before_anything_else(link: Link, tmp_path: Path) -> None:
    store = store_of(link.run)
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    store.put("log/a.gz", b"a")
    requests = link.requests
    renames = [n for n, kind in enumerate(requests) if kind == sftp.CMD_RENAME]
    following = [requests[n + 1 : n + 3] for n in renames]
    assert following == [[sftp.CMD_OPEN, sftp.CMD_EXTENDED]] * 3


def test_s3_deletions_are_concurrent(s3, faulty) -> None:
    names = [f"{number}.gz" for number in range(2 * S3Store.batch_size)]
    for name in names:
        (s3.bucket / name).write_text("a")
    together = threading.Barrier(S3Store.batch_size, timeout=30)
    faulty.faults = [only("DELETE .+", lambda request: together.wait() and None)]
    with closing(S3Store(faulty.section())) as store:
        store.delete(*names)
        assert store.files() == {}


def test_read_ahead_is_limited_by_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store_module, "BATCH_BYTES", 10)
    sizes = {"a": 5, "b": 5, "c": 1, "large": 11, "d": 1}
    store = Mock(batch_size=32, cache={}, read=lambda name: [b"streamed"])
    store.prefetch.side_effect = lambda batch: dict.fromkeys(batch, b"prefetched")
    reader = ReadAhead(store, sizes)
    assert [name for name in sizes if reader.read(name) == b"streamed"] == ["large"]
    batches = [[*call.args[0]] for call in store.prefetch.call_args_list]
    assert batches == [["a", "b"], ["c"], [], ["d"]]


@pytest.mark.parametrize(
    "responses", [3, 100], ids=["falls silent", "keeps responding"]
)
def test_wait_ends_only_when_the_store_is_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, responses: int
) -> None:
    """The work takes 100 steps of 10 s, whereas the limit is 15 s."""
    run = Run(tmp_path / "config.yaml")
    activity = store_of(run, config(tmp_path)).activity
    clock = SimpleNamespace(now=activity.last, steps=0)
    work = Future()

    def wait(futures, seconds: float) -> None:
        clock.now += min(seconds, 10)
        clock.steps += 1
        if clock.steps <= responses:
            activity.last = clock.now
        if clock.steps == 100:
            work.set_result("listing")

    monkeypatch.setattr(factory, "wait", wait)
    monkeypatch.setattr(factory, "time", SimpleNamespace(monotonic=lambda: clock.now))
    if responses == 100:
        assert wait_for_store(run, work, 15) == "listing"
        return
    with pytest.raises(OpsError, match="no response within 15 s"):
        wait_for_store(run, work, 15)
    assert not run.stores  # the next user does not share the abandoned connection


def test_every_store_reports_its_activity(place, tmp_path: Path) -> None:
    store = place.store
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    store.activity.last = 0
    store.files()
    assert store.activity.last


@pytest.fixture
def scrubbed(tmp_path: Path) -> Archive:
    """An encrypted store with one bundle and one segment, both found intact."""
    archive = Archive(tmp_path, {"age": age(tmp_path).model_dump()})
    archive.back_up(3)
    archive.write(2.9, 2.8, 0)
    archive.maintain_archive()
    archive.scrub()
    return archive


def test_scrub_does_not_decrypt_unchanged_files(scrubbed: Archive) -> None:
    with patch.object(AgeKeys, "decrypt", side_effect=AssertionError):
        scrubbed.scrub()
    assert not scrubbed.health().damage.files


def test_scrub_finds_damage_in_a_file_that_was_intact(scrubbed: Archive) -> None:
    (path,) = scrubbed.directory.glob("backups/log/*.tar")
    content = path.read_bytes()
    position = content.index(b"age-encryption.org") + 220
    path.write_bytes(content[:position] + b"\0\1\2\3" + content[position + 4 :])
    scrubbed.scrub()
    assert path.name in scrubbed.health().damage.files
    path.write_bytes(content)
    scrubbed.scrub()
    assert not scrubbed.health().damage.files


def test_scrub_decrypts_again_after_the_identity_has_changed(scrubbed: Archive) -> None:
    identity = scrubbed.directory / "identity.txt"
    old = identity.read_text()
    age(scrubbed.directory)
    identity.write_text(identity.read_text() + old)
    with patch.object(
        AgeKeys, "decrypt", autospec=True, side_effect=AgeKeys.decrypt
    ) as decrypt:
        scrubbed.scrub()
    assert decrypt.call_count == 3


def test_replay_decrypts_only_the_last_segment_of_an_idle_period(
    tmp_path: Path,
) -> None:
    archive = Archive(tmp_path, {"age": age(tmp_path).model_dump()})
    archive.back_up(3)
    archive.write(2.9)
    run = archive.run
    store = store_of(run)
    for hours in (2.8, 2.7, 2.6):
        add_segment(run.config, store, piece(archive.entry + 1, archive.entry, hours))
    archive.write(2.5, 0)
    bundle_segments(store, *ranges_of(archive_files(store), []))
    reader = ArchiveReader(run.config, store, archive_files(store), set())
    assert [entry.index for entry in reader.entries_from(1)] == [*range(2, 8)]
    hours = {
        round((NOW - record.time) / timedelta(hours=1), 1) for record in reader.times
    }
    assert hours == {2.9, 2.6, 2.5, 0}
