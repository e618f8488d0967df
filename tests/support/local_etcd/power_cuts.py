"""Record the commits of a real etcd, and simulate power cuts from the recording.

In a simulated power cut, the meta pages have reached the disk, but some other pages
still have their previous contents. bbolt reuses pages quickly, so those contents are
usually a valid but outdated page. No bytes are invented.
"""

import contextlib
import random
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import DamagedData
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.verify import compaction
from etcdops.formats.etcd_state.keys import MvccRecord
from etcdops.formats.etcd_state.snapshots import password_hashes_in, users_in
from tests.support.local_etcd.dead_folder import DATABASE, PAGE, wal_in
from tests.support.local_etcd.random_requests import PASSWORD, Body, Etcd, coded

SIZES = [40, 300, 300, 700, 1500, 3000, 9000]  # the largest need overflow pages


@dataclass(frozen=True)
class State:
    """What a restore preserves. A record has a key's value, lease and revisions."""

    records: dict[bytes, bytes]
    leases: dict[bytes, bytes]
    users: object

    @classmethod
    def of(cls, database: Path) -> State:
        with Database(database) as db:
            last = {
                MvccRecord.FromString(data).key: data for _, data in db.bucket(b"key")
            }
            leases = dict(db.bucket(b"lease"))
        live = {
            k: data for k, data in last.items() if MvccRecord.FromString(data).version
        }
        # etcd 3.4 picks a new salt when it replays the request.
        has_password = {k: bool(v) for k, v in password_hashes_in(database).items()}
        return cls(live, leases, (users_in(database), has_password))

    @property
    def values(self) -> dict[bytes, bytes]:
        return {
            k: MvccRecord.FromString(data).value for k, data in self.records.items()
        }

    def wrong_keys(self, truth: State) -> set[bytes]:
        return {key for key, _ in self.values.items() ^ truth.values.items()}


class Client:
    """A client that writes like Kubernetes, and also puts, deletes and adds users."""

    def __init__(self, etcd: Etcd, chance: random.Random) -> None:
        self.etcd = etcd
        self.chance = chance
        self.revisions: dict[str, int] = {}  # for keys without a lease
        self.leases: list[str] = []
        self.revision = 0
        self.serial = 0

    def send(self) -> None:
        actions: dict[Callable[[], None], int] = {
            self.create: 10,
            self.update: 20,
            self.conflict: 3,
            self.delete: 5,
            self.put: 8,
            self.delete_range: 1,
            self.grant: 6,
            self.revoke: 3,
            self.add_user: 2,
        }
        (action,) = self.chance.choices(list(actions), list(actions.values()))
        action()

    def create(self) -> None:
        self._if_unchanged(self._name("/objects"), 0)

    def update(self) -> None:
        # Most writes go to a few objects, so the others are older than the WAL.
        key = self.chance.choice(list(self.revisions)[-self.chance.choice([20, 999]) :])
        self._if_unchanged(key, self.revisions[key])

    def conflict(self) -> None:
        key = self.chance.choice(list(self.revisions)[-20:])
        self._if_unchanged(key, self.chance.choice([0, self.revisions[key] - 1]))

    def delete(self) -> None:
        key = self.chance.choice(list(self.revisions))
        request = {"request_delete_range": {"key": coded(key)}}
        self._if_unchanged(key, self.revisions[key], request)
        del self.revisions[key]

    def put(self) -> None:
        self._ask("kv/put", self._put(f"/plain/{self.chance.randrange(40)}"))

    def delete_range(self) -> None:
        self._ask(
            "kv/deleterange", {"key": coded("/plain/1"), "range_end": coded("/plain/2")}
        )

    def grant(self) -> None:
        self.leases.append(self._ask("lease/grant", {"TTL": 86_400})["ID"])
        put = self._put(self._name("/events")) | {"lease": self.leases[-1]}
        self._ask("kv/put", put)

    def revoke(self) -> None:
        lease = self.leases.pop(self.chance.randrange(len(self.leases)))
        self._ask("lease/revoke", {"ID": lease})

    def add_user(self) -> None:
        name = self._name("user")
        self._ask("auth/user/add", {"name": name, "password": PASSWORD})
        self._ask("auth/role/add", {"name": name})
        self._ask("auth/user/grant", {"user": name, "role": name})

    def compact(self) -> int:
        revision = self.revision - self.chance.randrange(5)
        self._ask("kv/compaction", {"revision": revision, "physical": True})
        return revision

    def _name(self, prefix: str) -> str:
        self.serial += 1
        return f"{prefix}/{self.serial}"

    def _put(self, key: str) -> Body:
        value = self.chance.randbytes(self.chance.choice(SIZES) // 2).hex()
        return {"key": coded(key), "value": coded(value)}

    def _if_unchanged(self, key: str, revision: int, write: Body | None = None) -> None:
        transaction = {
            "compare": [{"key": coded(key), "target": "MOD", "mod_revision": revision}],
            "success": [write or {"request_put": self._put(key)}],
            "failure": [{"request_range": {"key": coded(key)}}],
        }
        if self._ask("kv/txn", transaction).get("succeeded"):
            self.revisions[key] = self.revision

    def _ask(self, path: str, body: Body) -> Body:
        answer = self.etcd.ask(path, body)
        assert "code" not in answer, answer
        self.revision = max(self.revision, int(answer["header"].get("revision", 0)))
        return answer


@dataclass
class Recording:
    """Copies of a data directory, each taken right after a commit."""

    etcd: Etcd
    steps: list[Path]

    @classmethod
    def make(cls, etcd: Etcd, seed: int, steps: int, objects: int = 700) -> Recording:
        """Record a restored cluster, whose WAL cannot serve as a starting point."""
        client = Client(etcd, random.Random(seed))
        first = etcd.data.with_name("first.db")
        with etcd.running():
            for number in range(objects):
                client.create()
                if number % 10 == 0:
                    client.grant()
                if number % 50 == 0:
                    client.add_user()
            etcd.save(first)
        shutil.rmtree(etcd.data)
        etcd.restore(first)
        etcd.flags.append("--snapshot-count=50")
        self = cls(etcd, [])
        with etcd.running():
            for _ in range(objects // 3):
                client.send()
            for number in range(steps):
                compacted = 0
                if number % 45 == 8:
                    compacted = client.compact()
                else:
                    for _ in range(client.chance.randrange(5)):
                        client.send()
                    client.update()
                self.record(client.revision, compacted)
        return self

    def record(self, revision: int, compacted: int = 0) -> None:
        step = self.etcd.data.with_name(f"step-{len(self.steps)}")
        ignore = shutil.ignore_patterns("*.wal", "*.tmp")
        shutil.copytree(self.etcd.data, step, ignore=ignore, copy_function=_copy)
        live = self.etcd.data / DATABASE
        deadline = time.monotonic() + 60
        while True:
            shutil.copyfile(live, step / DATABASE)
            is_stable = (step / DATABASE).read_bytes() == live.read_bytes()
            if is_stable and _has_committed(step / DATABASE, revision, compacted):
                break
            assert time.monotonic() < deadline
            time.sleep(0.02)
        log = wal_in(self.etcd.data)
        with log.open("rb") as stream:
            end = wal.read(stream).end
            stream.seek(0)
            # Omit most of the 64 MB of zeros that etcd preallocates.
            (step / "member/wal" / log.name).write_bytes(
                stream.read(end) + bytes(16 * PAGE)
            )
        self.steps.append(step)

    def copy(self, step: int, data: Path) -> Path:
        shutil.rmtree(data, ignore_errors=True)
        return Path(shutil.copytree(self.steps[step], data))

    def state(self, step: int) -> State:
        return State.of(self.steps[step] / DATABASE)

    def cut_power(self, data: Path, chance: random.Random, commits: int) -> State:
        """Write a directory that has lost pages of its last ``commits``.

        Return the true state at the end of its WAL.
        """
        step = chance.randrange(commits, len(self.steps) - 1)
        self.copy(step, data)
        writes = self.writes(step, commits)
        lost = chance.sample(writes, min(chance.choice([1, 1, 2, 4, 99]), len(writes)))
        self.revert(data, lost)
        if chance.random() < 0.3:  # the WAL is often ahead of the database
            step += 1
            shutil.copy(wal_in(self.steps[step]), wal_in(data))
        return self.state(step)

    def writes(self, step: int, commits: int) -> list[tuple[int, int]]:
        """Return the step and page number of each write in the last ``commits``."""
        path = self.steps[step] / DATABASE
        if commits == 1:
            # A step can have several commits; only the last may be damaged here.
            pages = _pages_in_use(path, 0) - _pages_in_use(path, 1)
            return [(step, page) for page in self._changed(step) if page in pages]
        last = {
            page: earlier
            for earlier in range(step - commits + 1, step + 1)
            for page in self._changed(earlier)
        }
        return [(earlier, page) for page, earlier in last.items()]

    def _changed(self, step: int) -> list[int]:
        before, after = (_pages(self.steps[n] / DATABASE) for n in (step - 1, step))
        before += [bytes(PAGE)] * len(after)
        return [page for page in range(2, len(after)) if before[page] != after[page]]

    def revert(self, data: Path, writes: list[tuple[int, int]]) -> None:
        with (data / DATABASE).open("r+b") as file:
            for step, page in writes:
                before = _pages(self.steps[step - 1] / DATABASE)
                file.seek(page * PAGE)
                file.write(before[page] if page < len(before) else bytes(PAGE))

    def restart(self, data: Path, times: int = 3) -> bool:
        """Start etcd repeatedly, as a kubelet would; return whether it ever served."""
        etcd = self.etcd
        argv = [
            etcd.programs / "etcd",
            *etcd.flags[1:],
            f"--data-dir={data}",
            f"--listen-client-urls={etcd.url}",
            f"--advertise-client-urls={etcd.url}",
            f"--listen-peer-urls={etcd.peer}",
        ]
        for _ in range(times):
            process = subprocess.Popen(argv, stderr=subprocess.DEVNULL)
            try:
                if _serves(etcd, process):
                    return True
            finally:
                process.kill()
                process.wait(60)
        return False


def _serves(etcd: Etcd, process: subprocess.Popen[bytes]) -> bool:
    deadline = time.monotonic() + 20  # some damage makes it hang
    while process.poll() is None and time.monotonic() < deadline:
        # etcd may not be listening yet, or may crash while responding.
        with contextlib.suppress(OSError, ValueError):
            if "header" in etcd.ask("kv/range", {"key": coded("x")}):
                return True
        time.sleep(0.1)
    return False


def _copy(source: str, target: str) -> None:
    with suppress(FileNotFoundError):  # etcd purges old .snap files while it runs
        shutil.copy2(source, target)


def _has_committed(database: Path, revision: int, compacted: int) -> bool:
    # A copy taken during a commit can be inconsistent; the caller copies again.
    with contextlib.suppress(DamagedData), Database(database) as db:
        finished, _ = compaction(dict(db.bucket(b"meta")))
        last = int.from_bytes((db.last_key(b"key") or b"")[:8])
        return max(last, finished) >= revision and finished >= compacted
    return False


def _pages(database: Path) -> list[bytes]:
    content = database.read_bytes()
    return [content[at : at + PAGE] for at in range(0, len(content), PAGE)]


def _pages_in_use(database: Path, commit: int) -> set[int]:
    with Database(database) as db:
        used = bytearray(db.meta.pages)
        db._check_tree(db.commits()[commit].root, used)
    return {page for page, is_used in enumerate(used) if is_used}
