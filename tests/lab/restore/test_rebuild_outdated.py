"""snapshot.rebuild on directories that are intact, but may not be the newest."""

import http.client
import json
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from etcdops.formats.etcd.releases import LATEST_PATCHES
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from tests.support.cluster.releases import unpack
from tests.support.hosts import OLD, VERSION
from tests.support.local_etcd import dead_folder as dead
from tests.support.local_etcd.dead_folder import (
    DATABASE,
    inv,
    keys_in,
    keys_of,
    named_revision,
)
from tests.support.local_etcd.plain_etcd import until
from tests.support.local_etcd.random_requests import Etcd, coded
from tests.support.local_etcd.recorded import put
from tests.support.phrases import phrase

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

NOTHING_LOST = phrase("nothing is lost")
Done = subprocess.CompletedProcess[str]


def rebuild(etcd: Etcd, data: str, *flags: str, code: int = 0) -> Done:
    """Rebuild ``data`` into new.db. Both are next to the data directory of ``etcd``."""
    directory = etcd.data.parent
    (directory / "new.db").unlink(missing_ok=True)
    words = "snapshot.rebuild", data, "new.db", f"--etcd={etcd.programs}", *flags
    done = inv(directory, *words)
    assert done.returncode == (code or dead.expected_exit_code(done))
    assert (directory / "new.db").exists() == (code != 3)
    return done


def write(etcd: Etcd, prefix: str, count: int) -> None:
    for number in range(count):
        assert "code" not in etcd.ask("kv/put", put(f"/{prefix}/{number}"))


def is_watch_canceled(etcd: Etcd, seen: int) -> bool:
    """Return whether a client that has seen revision ``seen`` is told to reload."""
    watch = {"create_request": {"key": coded("/"), "start_revision": seen + 1}}
    with urlopen(f"{etcd.url}/v3/watch", json.dumps(watch).encode(), 30) as events:
        assert b"created" in events.readline()
        return b"compact_revision" in events.readline()


@pytest.mark.parametrize("version", ["3.4.23", OLD, VERSION, LATEST_PATCHES["3.7"]])
def test_repeated_rebuilds_are_confirmed_and_never_reuse_a_revision(
    tmp_path: Path, version: str
) -> None:
    etcd = Etcd(unpack(version, tmp_path / "release"), tmp_path / "data")
    with etcd.running():
        write(etcd, "old", 5)
    shutil.copytree(etcd.data, tmp_path / "copy")
    with etcd.running():
        write(etcd, "later", 5)
        seen, _ = keys_of(etcd)

    def restore_and_write(data: str, prefix: str) -> Etcd:
        nonlocal seen
        done = rebuild(etcd, data)
        assert NOTHING_LOST in done.stdout and "warning" not in done.stderr
        shutil.rmtree(tmp_path / "restored", ignore_errors=True)
        restored = dead.restored(done, etcd.programs, tmp_path)
        with restored.running():
            assert keys_of(restored) == keys_in(tmp_path / "new.db")
            assert keys_of(restored)[0] > seen
            assert is_watch_canceled(restored, seen)
            write(restored, prefix, 5)
            seen, _ = keys_of(restored)
        return restored

    restore_and_write("copy", "first")
    restored = restore_and_write("copy", "second")
    # From here on, the WAL starts with a restore, so only the database can be used.
    restored = restore_and_write("restored", "third")
    with restored.running():
        assert "code" not in restored.ask("maintenance/defragment", {})
    restored = restore_and_write("restored", "fourth")
    with restored.running():
        compaction = {"revision": seen, "physical": True}
        assert "code" not in restored.ask("kv/compaction", compaction)
    restore_and_write("restored", "fifth")
    assert len(keys_in(tmp_path / "new.db")[1]) == 20


def test_revision_beyond_the_clock_is_bumped_with_a_warning(tmp_path: Path) -> None:
    etcd = Etcd(unpack(VERSION, tmp_path / "release"), tmp_path / "data")
    with etcd.running():
        write(etcd, "old", 1)
        etcd.save(tmp_path / "old.db")
    shutil.rmtree(etcd.data)
    etcd.flags += [f"--bump-revision={2**53}", "--mark-compacted"]
    etcd.restore(tmp_path / "old.db")
    done = rebuild(etcd, "data")
    assert dead.bumped_revision(done) > 2**53
    assert phrase("clock is behind") in done.stderr


def test_newer_snapshot_is_never_ignored(tmp_path: Path) -> None:
    etcd = Etcd(unpack(VERSION, tmp_path / "release"), tmp_path / "data")
    newer = tmp_path / "newer.db"
    with etcd.running():
        write(etcd, "old", 5)
    shutil.copytree(etcd.data, tmp_path / "copy")
    with etcd.running():
        write(etcd, "later", 5)
        etcd.save(newer)
        _, keys = keys_of(etcd)
    is_newer = phrase("is newer than the data directory")
    for flags in ([], ["--allow-damage"]):
        refused = rebuild(etcd, "copy", "--base=newer.db", *flags, code=3)
        assert is_newer in refused.stderr and "restore newer.db" in refused.stderr

    name = f"member/snap/{last_entry_in(newer):016x}.snap.db"
    shutil.copy(etcd.data / DATABASE, tmp_path / "copy" / name)
    subprocess.run(["tar", "czf", "copy.tgz", "copy"], cwd=tmp_path, check=True)
    for data in ("copy", "copy.tgz"):
        done = rebuild(etcd, data, code=5)
        assert name in done.stderr and NOTHING_LOST not in done.stdout
    # Follow the advice of each message in turn.
    assert is_newer in rebuild(etcd, "copy", f"--base=copy/{name}", code=3).stderr
    for data in (f"copy/{name}", "newer.db"):
        done = rebuild(etcd, data)
        assert keys_in(tmp_path / "new.db") == (dead.bumped_revision(done), keys)

    # After a restore, a newer snapshot has a lower entry than the directory.
    dead.zero_wal_up_to(etcd.data.rename(tmp_path / "before"), 8)
    etcd.restore(tmp_path / "new.db")
    with etcd.running():
        etcd.save(tmp_path / "next.db")
    assert is_newer in rebuild(etcd, "before", "--base=next.db", code=3).stderr


@contextmanager
def running(members: Sequence[Etcd]) -> Iterator[None]:
    """Start members without waiting for a quorum, and kill them after the block."""
    with ExitStack() as stack:
        for etcd in members:
            argv = [
                etcd.programs / "etcd",
                *etcd.flags,
                f"--listen-client-urls={etcd.url}",
                f"--advertise-client-urls={etcd.url}",
                f"--listen-peer-urls={etcd.peer}",
            ]
            process = subprocess.Popen(argv, stderr=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)
        yield


def wait_for_quorum(etcd: Etcd) -> None:
    def read() -> str:
        with suppress(OSError):  # etcd may not be listening yet
            return str(etcd.ask("kv/range", {"key": coded("/")}))
        return ""

    until("header", read)


def position(done: Done) -> tuple[int, ...]:
    pattern = rf"{phrase('last entry: term')} (\d+), index (\d+)"
    return tuple(map(int, *re.findall(pattern, done.stdout), strict=False))


def test_deposed_leader_ranks_below_its_followers(tmp_path: Path) -> None:
    """The old leader received every request that its remaining WAL contains."""
    programs = unpack(VERSION, tmp_path / "release")
    members = [Etcd(programs, tmp_path / name) for name in ("m0", "m1", "m2")]
    leader, *followers = members
    cluster = ",".join(f"{etcd.data.name}={etcd.peer}" for etcd in members)
    for etcd in members:
        etcd.flags[1] = f"--initial-cluster={cluster}"
        # Only m0 times out soon enough to win the first election.
        timeout = 3000 if etcd is leader else 50_000
        etcd.flags += [f"--name={etcd.data.name}", f"--election-timeout={timeout}"]
        etcd.flags.append("--initial-election-tick-advance=false")
    with running([leader]), ExitStack() as unanswered:
        with running(followers):
            wait_for_quorum(leader)
            for _ in range(66):
                # The lease does not exist, so the put reaches only the WAL.
                leader.ask("kv/put", put("/filler", "x" * 1_000_000, lease=7))
            write(leader, "old", 5)
            for etcd in followers:
                wait_for_quorum(etcd)
        for number in range(20):
            link = http.client.HTTPConnection(leader.url.removeprefix("http://"))
            unanswered.enter_context(closing(link))
            link.request("POST", "/v3/kv/put", json.dumps(put(f"/dropped/{number}")))
        log = dead.wal_in(leader.data)
        until("True", lambda: str(log.read_bytes().count(b"/dropped/") == 20))
    for etcd in followers:
        etcd.flags.append("--election-timeout=1000")
    with running(followers):
        wait_for_quorum(followers[0])
        write(followers[0], "acknowledged", 8)
        _, keys = keys_of(followers[1])
    for etcd in members:
        first, _ = sorted(etcd.data.glob("member/wal/*.wal"))
        first.unlink()

    deposed = rebuild(leader, "m0")
    assert phrase("other members") in deposed.stderr
    assert phrase("may have had") not in deposed.stderr
    assert phrase("may have dropped them") in deposed.stderr
    assert "--revision" not in deposed.stderr
    follower = rebuild(leader, "m1")
    assert keys_in(tmp_path / "new.db")[1] == keys
    assert named_revision(deposed) > named_revision(follower)
    assert position(deposed) < position(follower)

    (followers[0].data / DATABASE).write_bytes(b"")
    assert "--base" in rebuild(leader, "m1", code=3).stderr
    assert position(rebuild(leader, "m1", f"--base=m0/{DATABASE}")) == position(
        follower
    )
    assert keys_in(tmp_path / "new.db")[1] == keys
    (leader.data / DATABASE).unlink()
    assert phrase("may have had") in rebuild(leader, "m0", "--allow-damage").stderr
