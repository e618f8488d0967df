"""A real etcd data directory with a known history, and ways to damage it."""

import base64
import os
import random
import re
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from etcdops.formats.etcd_files import bbolt, wal
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.paths import ROOT
from tests.support.local_etcd.random_requests import Etcd, RandomClient, coded
from tests.support.local_etcd.recorded import put
from tests.support.phrases import phrase

Keys = dict[bytes, tuple[bytes, int, int]]  # value, mod revision, version
PAGE = 4096
LARGE = "large " * 3000  # spans overflow pages, which have no header
DATABASE = "member/snap/db"
# Makes any download of etcd fail locally, without contacting the server.
OFFLINE = {"https_proxy": "http://127.0.0.1:1", "no_proxy": ""}


def keys_of(etcd: Etcd) -> tuple[int, Keys]:
    answer = etcd.ask("kv/range", {"key": coded("\0"), "range_end": coded("\0")})
    return int(answer["header"]["revision"]), {
        base64.b64decode(one["key"]): (
            base64.b64decode(one.get("value", "")),
            int(one["mod_revision"]),
            int(one["version"]),
        )
        for one in answer.get("kvs", ())
    }


def keys_in(snapshot: Path) -> tuple[int, Keys]:
    last = {one.key: one for one in read_changes(snapshot)}
    return verify_snapshot(snapshot).revision, {
        key: (one.value, one.changed, one.version)
        for key, one in last.items()
        if one.version
    }


def inv(
    directory: Path, *words: str, via: Sequence[str] = (), **env: str
) -> subprocess.CompletedProcess[str]:
    """Run ./inv without a config.yaml. ``via`` is an optional wrapper command."""
    done = subprocess.run(
        [*via, ROOT / "inv", "-f", "none", *words],
        cwd=directory,
        env=os.environ | OFFLINE | env,
        capture_output=True,
        text=True,
        timeout=300,
    )
    print(done.stderr, done.stdout)
    assert "Traceback" not in done.stderr
    return done


@dataclass
class History:
    """An etcd's keys at each revision. ``base`` is a snapshot taken halfway."""

    etcd: Etcd
    states: dict[int, Keys] = field(default_factory=dict)

    @property
    def base(self) -> Path:
        return self.etcd.data.with_name("base.db")

    @property
    def last(self) -> int:
        return max(self.states)

    def write(self, seed: int = 1) -> History:
        """Send requests of all kinds, then 30 puts whose history is not compacted."""
        self.etcd.flags.append("--snapshot-count=40")
        client = RandomClient(self.etcd, seed)
        with self.etcd.running():
            self._note()
            for number in range(160):
                client.send(1)
                self._note()
                if number == 80:
                    self.etcd.save(self.base)
            client.end_alarms()
            for number in range(30):
                value = LARGE if number % 10 == 5 else f"value {number}"
                self.etcd.ask("kv/put", put(f"/last/{number}", value))
                self._note()
        # etcd preallocates 64 MB per WAL file. Drop that so that copying is fast.
        for prepared in self.etcd.data.glob("member/wal/*.tmp"):
            prepared.unlink()
        os.truncate(wal_in(self.etcd.data), 1 << 20)
        return self

    def _note(self) -> None:
        revision, keys = keys_of(self.etcd)
        self.states[revision] = keys

    def copy(self, directory: Path) -> Path:
        return Path(shutil.copytree(self.etcd.data, directory / "data"))

    def rebuild(self, directory: Path, *flags: str) -> subprocess.CompletedProcess[str]:
        """Run snapshot.rebuild on ``directory``/data.

        If it writes a snapshot, assert that this matches etcd's state at the reported
        revision, and that the exit code matches the output.
        """
        target = directory / "new.db"
        target.unlink(missing_ok=True)
        etcd = f"--etcd={self.etcd.programs}/etcd"
        done = inv(directory, "snapshot.rebuild", "data", "new.db", etcd, *flags)
        assert not list(directory.glob("etcdops-*"))
        if done.returncode not in (0, 5):
            assert not target.exists()
        else:
            assert done.returncode == expected_exit_code(done)
            revision = named_revision(done)
            assert keys_in(target) == (bumped_revision(done), self.states[revision])
        return done


def expected_exit_code(done: subprocess.CompletedProcess[str]) -> int:
    """Return the exit code that a rebuild's output implies, without --allow-damage."""
    signs = phrase("(unconfirmed)"), phrase("are lost: "), phrase("may be lost: ")
    return 5 if any(sign in done.stdout + done.stderr for sign in signs) else 0


def restored(done: subprocess.CompletedProcess[str], programs: Path, at: Path) -> Etcd:
    """Run the restore command that snapshot.rebuild printed last."""
    words = shlex.split(done.stdout.splitlines()[-1])
    subprocess.run(words, cwd=at, check=True, timeout=60)
    return Etcd(programs, at / "restored")


def named_revision(done: subprocess.CompletedProcess[str]) -> int:
    (revision,) = re.findall(rf"^\S+{phrase(': revision')} (\d+)", done.stdout)
    return int(revision)


def bumped_revision(done: subprocess.CompletedProcess[str]) -> int:
    (revision,) = re.findall(rf"{phrase('revision was bumped to')} (\d+)", done.stdout)
    assert int(revision) > named_revision(done)
    return int(revision)


def wal_in(data: Path) -> Path:
    return max(data.glob("member/wal/*.wal"))


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def replace_in(path: Path, old: bytes, new: bytes) -> None:
    content = path.read_bytes()
    assert old in content
    path.write_bytes(content.replace(old, new))


def _place_of_value(data: Path, part: bytes) -> int:
    """Return the offset of the first record in a used page that contains ``part``."""
    with bbolt.Database(data / DATABASE) as db:
        place = next(place for place, record in db.bucket(b"key") if part in record)
        return db.value_offset(b"key", place)


def zero_a_page(data: Path) -> None:
    offset = _place_of_value(data, b"/last/")
    overwrite(data / DATABASE, offset // PAGE * PAGE, bytes(PAGE))


def spoil_top_page(data: Path) -> None:
    """Corrupt the root page, which lists the buckets."""
    with bbolt.Database(data / DATABASE) as db:
        root = db.meta.root
    overwrite(data / DATABASE, root * PAGE + 10, b"\xff\xff")


def zero_inside_a_value(data: Path) -> None:
    offset = _place_of_value(data, b"large large")
    overwrite(data / DATABASE, (offset // PAGE + 2) * PAGE, bytes(PAGE))


def change_a_value(data: Path) -> None:
    replace_in(data / DATABASE, b"value 17", b"value 97")


def lose_last_record(data: Path) -> None:
    """Drop the last record, as if its page were left from an earlier transaction."""
    with bbolt.Database(data / DATABASE) as db:
        offset, header = db.truncation_headers(b"key", db.last_key(b"key") or b"")[-1]
    overwrite(data / DATABASE, offset, header)


def copy_last_branch_over_root(database: Path) -> None:
    """Hide the oldest keys in both commits, as a lost write of their root page can.

    With 1,500 keys of 600 bytes, the root's last child is a branch; with a few hundred,
    it is a leaf. The damage is obvious unless that child has every revision since the
    last compaction, and the WAL no longer has the hidden keys: see ``write_old_keys``.
    """
    with bbolt.Database(database) as db:
        root = db._root_of(b"key")
        assert root and not root.is_leaf
        last = db._tree_page(root.children[-1], bytearray(db.meta.pages))
        content = last.read(8, PAGE)  # without the page number
        metas = db.meta.pages_without_freelist()
    overwrite(database, root.offset + 8, content)
    overwrite(database, 0, metas)


def write_old_keys(etcd: Etcd, count: int = 1500, updates: int = 70) -> None:
    """Create a stopped member with ``count`` keys that predate its WAL and history.

    Five other keys are then updated, with a compaction after the tenth update.
    """
    with etcd.running():
        for first in range(0, count, 10):
            keys = (f"/old/{number:04}" for number in range(first, first + 10))
            puts = [{"request_put": put(key, key * 66)} for key in keys]
            assert etcd.ask("kv/txn", {"success": puts})["succeeded"]
    restart_wal(etcd)
    with etcd.running():
        for number in range(updates):
            written = etcd.ask("kv/put", put(f"/busy/{number % 5}", str(number)))
            if number == 9:
                revision = written["header"]["revision"]
                etcd.ask("kv/compaction", {"revision": revision, "physical": True})


def restart_wal(etcd: Etcd) -> None:
    """Back up and restore a stopped member, so that its WAL has no earlier writes."""
    backup = etcd.data.with_name("restart.db")
    with etcd.running():
        etcd.save(backup)
    shutil.rmtree(etcd.data)
    etcd.restore(backup)


def spoil_freelist(data: Path) -> None:
    """Add a freelist that marks the root page as free."""
    path = data / DATABASE
    with bbolt.Database(path) as db:
        meta = db.meta
    page = bbolt.PAGE.pack(meta.pages, bbolt.FREELIST, 1, 0)
    page += meta.root.to_bytes(8, "little")
    overwrite(path, meta.size, page.ljust(PAGE, b"\0"))
    offset = meta.transaction % 2 * PAGE + bbolt.HEADER
    fields = bytearray(path.read_bytes()[offset : offset + 56])
    fields[32:40] = meta.pages.to_bytes(8, "little")
    fields[40:48] = (meta.pages + 1).to_bytes(8, "little")
    checksum = bbolt.fnv64a(bytes(fields)).to_bytes(8, "little")
    overwrite(path, offset, bytes(fields) + checksum)


def lose_meta_pages(data: Path) -> None:
    overwrite(data / DATABASE, 0, bytes(2 * PAGE))


def forget_previous_commit(data: Path) -> None:
    """Make both meta pages refer to the latest commit, as a failed start does."""
    with bbolt.Database(data / DATABASE) as db:
        pages = db.meta.pages_without_freelist()
    overwrite(data / DATABASE, 0, pages)


def zero_wal_up_to(data: Path, entry: int) -> None:
    with wal_in(data).open("rb") as stream:
        end = next(
            end
            for kind, content, _, end in wal.records(stream)
            if kind == wal.ENTRY and read_fields(content)[0][3] == entry
        )
    overwrite(wal_in(data), 0, bytes(end))


def cut_database(data: Path) -> None:
    os.truncate(data / DATABASE, 3 * PAGE)


def lose_database(data: Path) -> None:
    (data / DATABASE).unlink()


def lose_snap_files(data: Path) -> None:
    files = list(data.glob("member/snap/*.snap"))
    assert files
    for file in files:
        file.unlink()


def tear_wal(data: Path) -> None:
    """Simulate a power cut in the middle of the last put."""
    path = wal_in(data)
    overwrite(path, path.read_bytes().rindex(b"value 29"), bytes(PAGE))


def lose_last_commit(data: Path, key: bytes) -> None:
    """Simulate a power cut right after the last put of ``key`` was logged."""
    with wal_in(data).open("rb") as stream:
        end = max(end for _, content, _, end in wal.records(stream) if key in content)
    overwrite(wal_in(data), end, bytes(4 * PAGE))


def damage_wal(data: Path) -> None:
    replace_in(wal_in(data), b"value 17", b"value 97")


def damage_at_random(data: Path, chance: random.Random) -> None:
    """Zero, overwrite or truncate parts of the database, the WAL, or both.

    If both are damaged, the database is only zeroed or truncated, as by a power cut. A
    changed byte in it is undetectable unless the WAL covers that write.
    """
    with wal_in(data).open("rb") as stream:
        sizes = {wal_in(data): wal.read(stream).end}
    with bbolt.Database(data / DATABASE) as db:
        sizes[data / DATABASE] = db.meta.size
    chosen = chance.sample(sorted(sizes), chance.choice([1, 1, 2]))
    for path in chosen:
        may_change = len(chosen) == 1 or path.suffix == ".wal"
        kind = chance.choice(["zeros", "zeros", "cut", *["bytes"] * 3 * may_change])
        for _ in range(chance.randint(1, 4)):
            offset = chance.randrange(sizes[path])
            if kind == "bytes":
                overwrite(path, offset, chance.randbytes(chance.choice([1, 1, 40])))
            elif kind == "zeros":
                size = chance.choice([512, PAGE])
                overwrite(path, offset // size * size, bytes(size))
            else:
                os.truncate(path, min(offset, path.stat().st_size))
