"""snapshot.rebuild with specific kinds of damage, the bump, and no network."""

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from urllib.request import urlopen

import pytest

from dev import go_modules
from etcdops.formats.etcd.releases import BUMP, LATEST_PATCHES
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.damaged_database import find_readable
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.data_dir.audit import audit
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from tests.support.cluster.releases import unpack
from tests.support.hosts import OLD, VERSION
from tests.support.local_etcd import dead_folder as dead
from tests.support.local_etcd.dead_folder import DATABASE, PAGE, inv, keys_of
from tests.support.local_etcd.power_cuts import Recording, State
from tests.support.local_etcd.random_requests import Etcd, RandomClient, coded
from tests.support.local_etcd.recorded import put
from tests.support.namespaces import outside
from tests.support.phrases import phrase
from tests.support.releases import NEWEST

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

VERSIONS = ["3.4.23", OLD, VERSION, NEWEST]
INDEX = b"consistent_index"
LATEST = phrase("the database's latest commit")
PREVIOUS = phrase("the database's previous commit")
Recordings = Callable[[str], Recording]


@pytest.fixture(scope="module")
def recordings(tmp_path_factory: pytest.TempPathFactory) -> Recordings:
    @cache
    def of(version: str) -> Recording:
        directory = tmp_path_factory.mktemp(version)
        etcd = Etcd(unpack(version, directory / "release"), directory / "data")
        return Recording.make(etcd, seed=1, steps=3, objects=300)

    return of


@pytest.fixture
def recording(recordings: Recordings) -> Recording:
    return recordings(VERSION)


@pytest.fixture
def data(recording: Recording, tmp_path: Path) -> Path:
    return recording.copy(-1, tmp_path / "data")


def rebuild(recording: Recording, data: Path, *flags: str, code: int = 0) -> str:
    data.with_name("new.db").unlink(missing_ok=True)
    etcd = f"--etcd={recording.etcd.programs}"
    done = inv(data.parent, "snapshot.rebuild", "data", "new.db", etcd, *flags)
    if not (code or "--allow-damage" in flags):
        code = dead.expected_exit_code(done)
    assert done.returncode == code
    return done.stderr + done.stdout


def result(data: Path) -> State:
    return State.of(data.with_name("new.db"))


def page_at(data: Path, bucket: bytes, position: int) -> int:
    """Return the number of a leaf of a bucket in the latest commit."""
    with Database(data / DATABASE) as db:
        return list(db._bucket_leaves(bucket))[position].offset // PAGE


def root_of(data: Path, bucket: bytes) -> int:
    with Database(data / DATABASE) as db:
        return db._root_of(bucket).offset // PAGE


def copy_small_leaf_to(data: Path, page: int, position: int = -1) -> None:
    """Pretend that a leaf of the keys was stored there, and its overwrite was lost."""
    with Database(data / DATABASE) as db:
        leaves = [one for one in db._bucket_leaves(b"key") if one.values[-1][2] <= PAGE]
        content = leaves[position].read(8, PAGE)
    dead.overwrite(data / DATABASE, page * PAGE, page.to_bytes(8, "little") + content)


def zero_oldest_leaf(data: Path) -> int:
    """Damage a page that both commits share. Return the number of its records."""
    with Database(data / DATABASE) as db:
        leaf = next(db._bucket_leaves(b"key"))
    dead.overwrite(data / DATABASE, leaf.offset, bytes(PAGE))
    return len(leaf.keys)


@pytest.mark.parametrize("version", VERSIONS)
def test_the_previous_commit_repairs_and_checks_the_latest(
    recordings: Recordings, tmp_path: Path, version: str
) -> None:
    recording = recordings(version)
    data = recording.copy(-1, tmp_path / "data")
    said = rebuild(recording, data)
    assert phrase("confirmed: replaying from ") + LATEST in said
    assert phrase("nothing is lost") in said and phrase("revision was bumped") in said
    copy_small_leaf_to(data, root_of(data, b"key"))
    said = rebuild(recording, data)
    assert phrase(", from ") + PREVIOUS in said
    assert result(data) == recording.state(-1)


@pytest.mark.parametrize("version", VERSIONS)
def test_allow_damage_loses_only_the_lost_page_and_raises_the_revision(
    recordings: Recordings, tmp_path: Path, version: str
) -> None:
    recording = recordings(version)
    truth = recording.state(-1)
    data = recording.copy(-1, tmp_path / "data")
    revision = verify_snapshot(data / DATABASE, raw=True).revision
    lost = zero_oldest_leaf(data)
    assert "--allow-damage" in rebuild(recording, data, code=3)
    etcd = f"--etcd={recording.etcd.programs}"
    done = inv(tmp_path, "snapshot.rebuild", "data", "new.db", etcd, "--allow-damage")
    assert phrase("(incomplete)") in done.stdout
    assert phrase("between revisions ") + "1 " in done.stderr
    salvaged = result(data)
    assert len(salvaged.wrong_keys(truth)) <= lost
    assert (salvaged.leases, salvaged.users) == (truth.leases, truth.users)

    # Like k3s, RKE2 and Talos, the printed command has no flag for the bump.
    assert "bump" not in done.stdout.splitlines()[-1]
    restored = dead.restored(done, recording.etcd.programs, tmp_path)
    with restored.running():
        now, keys = keys_of(restored)
        assert now >= revision + BUMP
        assert {key: value for key, (value, _, _) in keys.items()} == salvaged.values
        watch = {"create_request": {"key": coded("/"), "start_revision": revision + 1}}
        request = f"{restored.url}/v3/watch", json.dumps(watch).encode()
        with urlopen(*request, timeout=30) as events:
            assert b"created" in events.readline()
            assert b"compact_revision" in events.readline()
        assert int(restored.ask("kv/put", put("/new"))["header"]["revision"]) == now + 1


def test_an_unfinished_commit_may_overwrite_the_previous_one(
    recording: Recording, data: Path
) -> None:
    """bbolt reuses the pages of the previous commit before it writes a meta page."""

    def changes() -> str:
        etcd = f"--etcd={recording.etcd.programs}"
        done = inv(data.parent, "snapshot.changes", "data", etcd)
        assert done.returncode == 0
        return done.stdout

    before = changes()
    with Database(data / DATABASE) as db:
        latest, previous = db.commits()
    # The list of buckets gets a later entry number, but still points to the old keys.
    pages = (data / DATABASE).read_bytes()
    page = pages[previous.root * PAGE :][:PAGE]
    newer = pages[latest.root * PAGE :][:PAGE]
    at, newer_at = (one.index(INDEX) + len(INDEX) for one in (page, newer))
    dead.overwrite(data / DATABASE, previous.root * PAGE + at, newer[newer_at:][:8])
    assert changes() == before
    assert phrase(", from ") + LATEST in rebuild(recording, data)
    assert result(data) == recording.state(-1)


def test_changes_are_not_read_from_an_outdated_latest_commit(
    recording: Recording, data: Path
) -> None:
    words = "snapshot.changes", "data", f"--etcd={recording.etcd.programs}"
    before = inv(data.parent, *words).stdout
    copy_small_leaf_to(data, root_of(data, b"key"), position=0)
    done = inv(data.parent, *words)
    assert phrase("Replay from ") + PREVIOUS in done.stderr
    assert done.stdout == before


def lose_root_of_keys(data: Path, position: int = -1) -> None:
    copy_small_leaf_to(data, root_of(data, b"key"), position)
    dead.forget_previous_commit(data)


def put_keys_in_place_of_leases(data: Path) -> None:
    copy_small_leaf_to(data, page_at(data, b"lease", -1))
    dead.forget_previous_commit(data)


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        (dead.lose_meta_pages, phrase("meta pages are damaged")),
        (lose_root_of_keys, phrase("not use ") + LATEST),
        (partial(lose_root_of_keys, position=20), phrase("not use ") + LATEST),
        (
            put_keys_in_place_of_leases,
            phrase("a page that holds its ") + phrase("leases"),
        ),
    ],
)
def test_allow_damage_finds_keys_that_no_commit_references(
    recording: Recording, data: Path, damage, cause: str
) -> None:
    damage(data)
    assert cause in rebuild(recording, data, code=3)
    assert phrase("(incomplete)") in rebuild(recording, data, "--allow-damage")
    assert result(data).values == recording.state(-1).values
    assert result(data).users == recording.state(-1).users


def test_interrupted_copy_is_reported_as_such(recording: Recording, data: Path) -> None:
    os.truncate(data / DATABASE, 100 * PAGE)
    said = rebuild(recording, data, code=3)
    assert phrase("the file is too short") in said and phrase("stop etcd and") in said
    os.truncate(data / DATABASE, 0)
    shutil.rmtree(data / "member/wal")
    (data / "member/wal").symlink_to("elsewhere")
    said = rebuild(recording, data, code=3)
    assert phrase("the file is empty") in said and "--wal-dir" in said


def test_keys_reads_a_database_without_meta_pages(data: Path) -> None:
    dead.lose_meta_pages(data)
    done = inv(data, "keys", f"--snapshot={DATABASE}", "--allow-damage")
    assert "/objects/" in done.stdout
    assert phrase("meta pages are damaged") in done.stderr


def test_a_crash_of_etcd_is_reported_with_its_panic(
    recording: Recording, data: Path
) -> None:
    put_keys_in_place_of_leases(data)
    said = rebuild(recording, data, f"--base=data/{DATABASE}", code=3)
    assert "panic: " in said and phrase("free memory") not in said


def test_without_a_database_the_wal_and_an_old_base_are_combined(
    recording: Recording, data: Path
) -> None:
    dead.lose_database(data)
    said = rebuild(recording, data, "--allow-damage")
    assert phrase("could not read the database,") in said
    assert phrase("authentication may be disabled") in said
    truth = recording.state(-1)
    # Without a key's record, a write that failed its condition looks successful.
    right = result(data).values.items() & truth.values.items()
    assert 0.8 * len(result(data).records) < len(right) < len(truth.records)
    dead.overwrite(dead.wal_in(data), 0, bytes(512))  # so the base is out of reach
    base = f"--base={recording.etcd.data.with_name('first.db')}"
    assert "--allow-damage" in rebuild(recording, data, base, code=3)
    rebuild(recording, data, base, "--allow-damage")
    assert len(result(data).wrong_keys(truth)) <= 2


def test_a_truncated_database_is_filled_from_an_old_base(
    recording: Recording, data: Path
) -> None:
    truth = recording.state(-1)
    os.truncate(data / DATABASE, 100 * PAGE)
    dead.overwrite(dead.wal_in(data), 0, bytes(512))  # so the base is out of reach
    rebuild(recording, data, "--allow-damage")
    without_base = result(data).wrong_keys(truth)
    base = f"--base={recording.etcd.data.with_name('first.db')}"
    rebuild(recording, data, base, "--allow-damage")
    assert len(result(data).wrong_keys(truth)) <= 2 < len(without_base)


def test_wal_gap_matters_only_after_the_starting_point(
    recording: Recording, data: Path
) -> None:
    truth = recording.state(-1)
    zero_oldest_leaf(data)
    base = f"--base={recording.steps[0] / DATABASE}"
    dead.overwrite(dead.wal_in(data), 4 * PAGE, bytes(PAGE))
    assert phrase("damage found in ") + "0000" in rebuild(recording, data, base)
    assert result(data) == truth

    early = f"--base={recording.etcd.data.with_name('first.db')}"
    said = rebuild(recording, data, early, code=5)
    assert phrase("are lost") in said and "--allow-damage" in said
    rebuild(recording, data, early, "--allow-damage")
    assert result(data).values == truth.values


def test_a_base_is_not_recommended_over_later_writes(
    recording: Recording, data: Path
) -> None:
    zero_oldest_leaf(data)
    shutil.rmtree(data / "member/wal")
    base = f"--base={recording.steps[0] / DATABASE}"
    said = rebuild(recording, data, base, code=3)
    assert (
        phrase("the database contains later writes") in said
        and phrase("is newer than the data directory") not in said
    )
    rebuild(recording, data, base, "--allow-damage")
    assert result(data).values == recording.state(-1).values


def test_database_older_than_the_wal_is_reported_as_intact(
    recording: Recording, data: Path
) -> None:
    shutil.copy(recording.steps[0] / DATABASE, data / DATABASE)
    end = ScannedWal.read([dead.wal_in(recording.steps[1])]).last
    dead.zero_wal_up_to(data, end)
    said = rebuild(recording, data, code=3)
    assert phrase("the database is intact") in said and "--allow-damage" in said


def test_zeros_in_a_value_are_accepted_if_the_wal_has_them(
    recording: Recording, data: Path
) -> None:
    etcd = Etcd(recording.etcd.programs, data)
    with etcd.running():
        etcd.ask("kv/put", put("/tar", "name" + "\0" * 10_000))
    said = rebuild(recording, data)
    assert phrase("zero bytes") not in said
    assert result(data) == State.of(data / DATABASE)


def test_authentication_survives_failed_starts(
    recording: Recording, data: Path
) -> None:
    etcd = Etcd(recording.etcd.programs, data)
    with etcd.running():
        RandomClient(etcd, 0).set_authentication("enable")
        etcd.ask_as("root", "kv/put", put("/secret"))
    truth = State.of(data / DATABASE)
    with Database(data / DATABASE) as db:
        copy_small_leaf_to(data, db.meta.root)
    assert not recording.restart(data)
    assert "--allow-damage" in rebuild(recording, data, code=3)
    rebuild(recording, data, "--allow-damage")
    restored = Etcd(etcd.programs, data.with_name("restored"))
    restored.restore(data.with_name("new.db"))
    with restored.running():
        assert "user name is empty" in str(restored.ask("kv/put", put("/a")))
        assert len(restored.all_keys()) > 0.95 * len(truth.records)
    assert b"/secret" in result(data).records


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_audit_finds_no_definite_damage_in_an_intact_database(
    tmp_path: Path, seed: int
) -> None:
    """Many of these requests fail, because of a condition, a lease, or permissions."""
    etcd = Etcd(unpack(VERSION, tmp_path / "release"), tmp_path / "data")
    client = RandomClient(etcd, seed)
    with etcd.running():
        for _ in range(25):
            client.send(12)
            etcd.save(tmp_path / "now.db")
            wal = ScannedWal.read([dead.wal_in(etcd.data)])
            findings = audit(tmp_path / "now.db", wal, wal.last)
            assert [finding for finding in findings if finding.is_certain] == []
            assert find_readable(tmp_path / "now.db").gaps == []


def test_etcd_is_found_without_a_network(
    recording: Recording, data: Path, tmp_path: Path
) -> None:
    tools = tmp_path / "tools"  # the PATH of a host without etcd
    tools.mkdir()
    for name in {*os.listdir("/usr/bin")} - {"etcd", "etcdctl", "etcdutl"}:
        (tools / name).symlink_to(f"/usr/bin/{name}")

    def run(*flags: str, path: Path = tools) -> subprocess.CompletedProcess[str]:
        (tmp_path / "new.db").unlink(missing_ok=True)
        words = "snapshot.rebuild", "data", "new.db", *flags
        cache = str(tmp_path / "cache")
        return inv(tmp_path, *words, PATH=f"{path}:{tools}", XDG_CACHE_HOME=cache)

    url = f"https://github.com/etcd-io/etcd/releases/download/v{LATEST_PATCHES['3.6']}/etcd-v"
    too_old = unpack(OLD, tmp_path / "old")
    done = run(path=too_old)
    assert done.returncode == 1
    assert url in done.stderr and "--etcd" in done.stderr
    shutil.copy(recording.etcd.programs / "etcd", tmp_path)
    done = run("--etcd=./etcd")
    assert done.returncode == 2
    assert "etcdutl" in done.stderr and "releases/download" in done.stderr
    assert VERSION in run(path=recording.etcd.programs).stdout.splitlines()[0]
    with outside():
        archive = go_modules.obtain_etcd(VERSION, print)
    etcd = dead.restored(run(f"--etcd={archive}"), recording.etcd.programs, tmp_path)
    assert State.of(etcd.data / DATABASE) == recording.state(-1)


def test_an_unknown_version_is_not_guessed(
    recordings: Recordings, tmp_path: Path
) -> None:
    recording = recordings(OLD)
    data = recording.copy(-1, tmp_path / "data")
    dead.lose_database(data)
    dead.zero_wal_up_to(data, 20)
    said = rebuild(recording, data, "--allow-damage")
    assert phrase("that wrote this data is unknown") in said
    assert "3.7" not in said
