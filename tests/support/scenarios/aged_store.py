"""The README's production setup, with a store that looks a month old.

The cluster, its backup and its WAL are real. The backup is then copied with earlier
dates, and the WAL is spread over the last day in one segment per ten seconds, as the
archiver would have written it. The days before that are idle.
"""

import base64
import http.client
import io
import json
import os
import shutil
import ssl
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from itertools import groupby
from pathlib import Path
from typing import Any

import pyrage

from etcdops.config.load import load_config
from etcdops.formats.etcd_files.wal_entries import WalEntry, parse_request
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.archive.file_names import (
    BUNDLE,
    NO_MARK,
    ArchiveFile,
    WalPosition,
    hour_of,
    mark_of,
)
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.archive.wal_archive import ArchiveReader, archive_files
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.revision_times import RevisionTime, format_records
from etcdops.recovery.store.witnesses import AuthWitness, Witness
from etcdops.tasks.lab import network
from tests.support.hosts import Hosts, Project

SERVER = "etcd04"
SERVER_ADDRESS = network.address(4)
USER = "etcd-backup"
SET_UP_SERVER = f"""set -e
useradd --create-home --password '*' {USER}
cp -r /root/.ssh /home/{USER}
chown -R {USER}: /home/{USER}
printf 'Match User {USER}\\n  ForceCommand internal-sftp\\n' >>/etc/ssh/sshd_config
systemctl restart ssh
"""
INTERVAL = timedelta(seconds=10)
HOUR, DAY = timedelta(hours=1), timedelta(days=1)
SEGMENTS_PER_DAY = DAY // INTERVAL
WRITES_PER_HASH = 6  # one HashKV per minute


@dataclass(frozen=True)
class Size:
    """The size of a store: its backups, days of WAL, and records of each kind.

    With ``is_thin``, idle bundles have two segments instead of 360, which is enough for
    a listing and much faster to generate.
    """

    backups: int = 21
    days: int = 7
    records: int = 1
    is_thin: bool = False


USUAL = Size()
TENFOLD = Size(backups=210, days=70, records=50, is_thin=True)


class AgedCluster:
    """A deployed cluster with a day of writes after its only real backup."""

    def __init__(self, project: Project, writes: int = SEGMENTS_PER_DAY) -> None:
        self.project = project
        project.inv("backup").ok()
        self._hashes = self._write(writes)
        project.inv("upkeep").ok()  # archives the WAL
        self._original = project.directory.with_name(f"{project.directory.name}-store")
        shutil.copytree(self.directory, self._original)
        config = load_config(project.directory / "config.yaml")
        self._keys = AgeKeys(config.backup.age, config.resolve)
        store = LocalStore(self._original)
        self._base = store.manifests()[-1]
        reader = ArchiveReader(config, store, archive_files(store), set())
        entries = {entry.index: entry for entry in reader.entries_from(0)}
        self._entries = [entries[n] for n in sorted(entries) if n > self._base.entry]

    @property
    def directory(self) -> Path:
        """The store's directory on the SFTP server."""
        return Path(f"/proc/{self.project.hosts.pid(SERVER)}/root/home/{USER}/prod")

    def age_store(self, size: Size = USUAL) -> None:
        """Replace the store, and forget what the control machine has seen in it."""
        owner = self.directory.stat()
        records = self.project.directory.with_name("folder")
        shutil.move(self.directory / "folder", records)
        shutil.rmtree(self.directory)
        for name in ("log", "timelines"):
            (self.directory / name).mkdir(parents=True)
        shutil.move(records, self.directory / "folder")
        newest = datetime.now(UTC).replace(microsecond=0) - DAY
        oldest = self._copy_backups(newest, size.backups)
        self._copy_timeline_record(oldest, size.records)
        self._store_segments(self._segments(newest, size), newest + DAY - HOUR)
        for path in (self.directory, *self.directory.rglob("*")):
            os.chown(path, owner.st_uid, owner.st_gid)
        for kind in ("backup", "window", "scrub"):
            (self.project.directory / f".etcdops/{kind}-test.json").unlink(True)
        self.catch_up()

    def catch_up(self) -> None:
        """Add the empty segment that a running archiver would write now."""
        newest = max(archive_files(LocalStore(self.directory)), key=lambda f: f.end)
        end = replace(newest.end, time=datetime.now(UTC).replace(microsecond=0))
        file, content = self._encode(self._segment(end, []))
        (self.directory / file.path).write_bytes(content)

    def _write(self, count: int) -> dict[int, int]:
        """Put ``count`` values of 300 bytes, and return some HashKVs by revision."""

        def put(numbers: range) -> int:
            pairs = (
                (b"/day/%d" % (n % 500), os.urandom(150).hex().encode())
                for n in numbers
            )
            bodies = (
                {"key": _base64(key), "value": _base64(value)} for key, value in pairs
            )
            responses = self._post("kv/put", bodies)
            return max(int(response["header"]["revision"]) for response in responses)

        with ThreadPoolExecutor(16) as pool:
            last = max(pool.map(put, (range(n, count, 16) for n in range(16))))
        revisions = range(last, last - count, -WRITES_PER_HASH)
        responses = self._post(
            "maintenance/hashkv", ({"revision": n} for n in revisions)
        )
        return {n: r["hash"] for n, r in zip(revisions, responses, strict=True)}

    def _post(self, path: str, bodies: Iterable[Any]) -> Iterator[Any]:
        pki = self.project.directory / "pki"
        tls = ssl.create_default_context(cafile=pki / "ca.pem")
        tls.load_cert_chain(pki / "client.pem", pki / "client-key.pem")
        etcd = http.client.HTTPSConnection(
            network.address(1), 2379, context=tls, timeout=60
        )
        with closing(etcd):
            for body in bodies:
                etcd.request("POST", f"/v3/{path}", json.dumps(body))
                yield json.load(etcd.getresponse())

    def _copy_backups(self, newest: datetime, count: int) -> datetime:
        """Store what backup.keep would have kept, and return the oldest date."""
        ages = [6 * n * HOUR for n in range(7)] + [n * DAY for n in range(2, 14)]
        step = 7 * DAY if count <= USUAL.backups else DAY
        ages += [13 * DAY + n * step for n in range(1, count)]
        base = self._base
        for age in ages[:count]:
            taken = newest - age
            times = format_records(
                RevisionTime(taken - timedelta(minutes=n), base.revision)
                for n in range(600, 0, -1)
            )
            copy = base.model_copy(update={"taken": taken, "times": times})
            (self.directory / copy.document).write_bytes(copy.dump())
            shutil.copy(self._original / base.file, self.directory / copy.file)
        return taken

    def _copy_timeline_record(self, before: datetime, count: int) -> None:
        (path,) = self._original.glob("timelines/*.json")
        record = TimelineRecord.model_validate_json(path.read_bytes())
        for number in range(count):
            time = before - (number + 1) * DAY
            fields = {"began": time, "order": time}
            if number:  # a timeline whose files have expired
                fields["cluster_id"] = f"{number:x}"
            copy = record.model_copy(update=fields)
            (self.directory / "timelines" / copy.name).write_text(
                copy.model_dump_json()
            )

    def _segments(self, newest: datetime, size: Size) -> Iterator[Segment]:
        base = self._base
        end = WalPosition(base.entry, newest, base.revision, NO_MARK)
        step = HOUR / 2 if size.is_thin else INTERVAL
        for number in range((size.days - 1) * DAY // step, 0, -1):
            yield self._segment(replace(end, time=newest - number * step), [])
        hashed = None
        total = len(self._entries)
        for number in range(SEGMENTS_PER_DAY):
            first, last = (n * total // SEGMENTS_PER_DAY for n in (number, number + 1))
            entries = self._entries[first:last]
            end = replace(end, time=newest + (number + 1) * INTERVAL)
            for entry in entries:
                request = parse_request(entry)
                revision = end.revision + bool(request and request.kind == "put")
                end = WalPosition(entry.index, end.time, revision, mark_of(entry))
            if entries and end.revision in self._hashes:
                hash_ = self._hashes[end.revision]
                hashed = Witness(end.time, end.revision, end.entry, True, hash_)
            yield replace(self._segment(end, entries), hashed=hashed)

    def _segment(self, end: WalPosition, entries: Sequence[WalEntry]) -> Segment:
        base = self._base
        times = [RevisionTime(end.time, end.revision, end.entry)]
        auth = AuthWitness(end.entry, 1)
        return Segment(
            base.cluster_id, end, entries, times, base.etcd_version, auth=auth
        )

    def _store_segments(
        self, segments: Iterable[Segment], loose_after: datetime
    ) -> None:
        """Bundle by hour, but leave the archiver's average of one hour unbundled."""

        def bundle_of(segment: Segment) -> object:
            time = segment.end.time
            return segment.end if time > loose_after else hour_of(time)

        for _, group in groupby(segments, bundle_of):
            members = dict(map(self._encode, group))
            files = list(members)
            if len(files) == 1:
                (self.directory / files[0].path).write_bytes(members[files[0]])
                continue
            bundle = replace(files[0], end=files[-1].end, kind=BUNDLE)
            with tarfile.open(self.directory / bundle.path, "w") as archive:
                for file, content in members.items():
                    member = tarfile.TarInfo(file.name)
                    member.size = len(content)
                    archive.addfile(member, io.BytesIO(content))

    def _encode(self, segment: Segment) -> tuple[ArchiveFile, bytes]:
        file = ArchiveFile(segment.cluster_id, segment.first, segment.end, "gz.age")
        return file, self._keys.encrypt(segment.compressed())


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


@contextmanager
def production(hosts: Hosts, directory: Path) -> Iterator[Project]:
    """Yield an undeployed project whose store is an SFTP-only account on a new host."""
    hosts.bare()
    with hosts.more(4):
        hosts.sh(SERVER, SET_UP_SERVER)
        identity = pyrage.x25519.Identity.generate()
        key = directory / "age.txt"
        key.write_text(f"{identity}\n")
        backup = {
            "sftp": {"host": SERVER_ADDRESS, "user": USER, "path": "prod"},
            "age": {"recipients": [str(identity.to_public())], "identity": str(key)},
            "include_folder": True,
            "keep": {"last": 7, "daily": 14, "weekly": 8},
            "continuous": {"keep": "7d"},
        }
        (directory / "prod").mkdir()
        yield Project(
            hosts, directory / "prod", backup=backup, ssh={"connect_timeout": 10}
        )
