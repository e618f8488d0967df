"""A real etcd on 127.0.0.1 with a backup, WAL and witnesses, for replay tests."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from dev import go_modules
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer
from etcdops.recovery.replay.replay import END, Replayer, WalReplay
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.replay.temporary_etcd import Gauges
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.witnesses import AuthWitness, Witness
from etcdops.remote.runs.run import Run
from etcdops.tasks.lab.archives import RELEASES
from tests.support.builders.cluster_state import config
from tests.support.fakes.fleet import PresetFleet
from tests.support.local_etcd.random_requests import PASSWORD, Body, Etcd, coded
from tests.support.namespaces import outside
from tests.support.recordings.etcd_states import state_in, whole


def put(key: str, value: str = "1", **more: object) -> Body:
    return {"key": coded(key), "value": coded(value), **more}


def txn(**steps: Body) -> Body:
    return {"success": [{f"request_{kind}": body} for kind, body in steps.items()]}


def held_in(snapshot: Path) -> dict[str, object]:
    """Return a snapshot's keys with their metadata, leases, alarms, users and roles.

    Passwords are reduced to whether one is set, because etcd 3.4 picks a new salt on
    replay.
    """
    with state_in(snapshot) as state, Database(snapshot) as db:
        users = db.bucket(b"authUsers")
        return whole(state) | {
            "leases": dict(db.bucket(b"lease")),
            "passwords": {name: bool(read_fields(data)[1][2]) for name, data in users},
        }


def programs_of(locator: EtcdLocator, version: str) -> Path:
    with outside():
        go_modules.obtain_etcd(version, print)
    return Path(locator.find(version).bin_dir)


@dataclass
class Recorded:
    etcd: Etcd
    version: str
    locator: EtcdLocator
    base: Snapshot | None = None
    witnesses: list[Witness | AuthWitness] = field(default_factory=list)

    def send(self, path: str, body: Body, user: str = "root") -> bool:
        """Send a request, and return whether etcd accepted it."""
        return "code" not in self.etcd.ask_as(user, path, body)

    def put(self, key: str, value: str = "1", **more: object) -> None:
        assert self.send("kv/put", put(key, value, **more))

    @contextmanager
    def full(self) -> Iterator[None]:
        """Raise the NOSPACE alarm during the block."""
        alarm = {"memberID": 7, "alarm": 1}
        assert self.send("maintenance/alarm", alarm | {"action": 1})
        yield
        assert self.send("maintenance/alarm", alarm | {"action": 2})

    def add_users(self) -> None:
        """Add the users root and app, each with its own role; enable authentication."""
        for name in ("root", "app"):
            assert self.send("auth/user/add", {"name": name, "password": PASSWORD})
            assert self.send("auth/role/add", {"name": name})
            assert self.send("auth/user/grant", {"user": name, "role": name})
        assert self.send("auth/enable", {})

    def grant(self, type_: str, key: str, end: str = "") -> bool:
        right = {"permType": type_, "key": coded(key), "range_end": coded(end)}
        return self.send("auth/role/grant", {"name": "app", "perm": right})

    def snapshot(self, name: str) -> Snapshot:
        path = self.etcd.data.with_name(f"{name}.db")
        self.etcd.save(path)
        return Snapshot(name, path, verify_snapshot(path), None)

    def back_up(self) -> None:
        self.base = self.snapshot("backup")

    def look(self) -> Witness:
        status = self.etcd.endpoint("status")["Status"]
        hashed = self.etcd.endpoint("hashkv")["HashKV"]
        witness = Witness(
            datetime.now(UTC),
            status["header"]["revision"],
            status["raftIndex"],
            is_exact=True,
            hash=hashed["hash"],
            compacted=max(hashed.get("compact_revision", 0), 0),
        )
        auth = AuthWitness(
            witness.entry, Gauges.parse(self.etcd.metrics()).auth_revision
        )
        self.witnesses += witness, auth
        return witness

    @property
    def recording(self) -> ReplayInput:
        entries = self.etcd.entries()
        return ReplayInput(
            self.base,
            self.version,
            lambda first: (entry for entry in entries if entry.index >= first),
            self.witnesses,
            has_one_member=True,
        )

    def replayed(
        self, revision: int = END, recording: ReplayInput | None = None
    ) -> Path:
        """Replay the WAL with a real etcd, and return the resulting snapshot."""
        target = self.etcd.data.with_name("replayed.db")

        def save(wal: WalReplay[EtcdReplayer]) -> None:
            wal.advance_to(revision)
            wal.replayer.save(target, keep_running=revision < END)
            if revision < END:
                wal.confirm(None)

        replay.replay_with_etcd(self.locator, recording or self.recording, save)
        return target

    def browsed(self) -> list[KeyValue]:
        """Return the changes since the backup, as snapshot.changes reads them."""

        def read(wal: WalReplay[Replayer]) -> list[KeyValue]:
            return [change for _, changes in wal.writes(END) for change in changes]

        return replay.replay_for_inspection(self.locator, self.recording, read)

    def check(self) -> None:
        """Assert that both kinds of replay reproduce the state of the live etcd."""
        live = self.snapshot("live")
        assert held_in(self.replayed()) == held_in(live.path)
        after = max(
            self.base.info.revision if self.base else 0, live.info.compact_revision or 0
        )
        assert [one for one in self.browsed() if one.changed > after] == [
            one for one in read_changes(live.path) if one.changed > after
        ]
        assert list(self.locator.work.iterdir()) == []


def sites_in(directory: Path, version: str) -> EtcdLocator:
    """Return an ``EtcdLocator`` that uses the lab's release archives and no hosts."""
    run = Run(directory / "config.yaml")
    archive = f"{RELEASES}/etcd-v{{version}}-linux-{{arch}}.tar.gz"
    run.config = config(version, release={"archive": archive})
    run._fleet = PresetFleet({})
    (directory / "work").mkdir(exist_ok=True)
    return EtcdLocator(run, directory / "work")
