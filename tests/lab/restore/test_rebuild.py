"""snapshot.rebuild on damaged data directories of a real etcd on loopback."""

import json
import os
import random
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from functools import cache
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.compatibility import stored
from tests.support.cluster import kept
from tests.support.cluster.releases import unpack
from tests.support.hosts import OLD, VERSION, Hosts
from tests.support.local_etcd import dead_folder as dead
from tests.support.local_etcd.dead_folder import (
    History,
    bumped_revision,
    inv,
    keys_in,
    keys_of,
    named_revision,
)
from tests.support.local_etcd.plain_etcd import until
from tests.support.local_etcd.random_requests import Etcd, RandomClient, coded
from tests.support.local_etcd.recorded import held_in, put
from tests.support.phrases import phrase
from tests.support.releases import NEWEST
from tests.support.scenarios.long_lived import LongLived

OLDEST = "3.4.23"  # the last 3.4 release that is available as a package
OWN = phrase("the database's ")
FIRST = phrase("the first entry of the WAL")
UNPROVEN = phrase("was restored from")
NOTHING_LOST = phrase("nothing is lost")
CONFIRMED = phrase("in the database, up to revision")
TORN = phrase("only partly written")
# Run as nobody, without capabilities, but as the owner of root's files.
NOT_ROOT = "unshare", "--map-user=65534", "--map-group=65534"
Histories = Callable[[str], History]


@pytest.fixture(scope="module")
def histories(tmp_path_factory: pytest.TempPathFactory) -> Histories:
    @cache
    def of(version: str) -> History:
        directory = tmp_path_factory.mktemp(version)
        return History(
            Etcd(unpack(version, directory / "release"), directory / "data")
        ).write()

    return of


@pytest.fixture
def history(histories: Histories) -> History:
    return histories(VERSION)


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_damaged_data_directory_is_rebuilt_into_a_snapshot(
    history: History, tmp_path: Path
) -> None:
    data = history.copy(tmp_path)
    dead.zero_a_page(data)
    before = contents(data)
    done = history.rebuild(tmp_path, f"--base={history.base}")
    # The random client repeats each put, so no put identifies the base's position in
    # the WAL.
    assert FIRST in done.stdout.splitlines()[0]
    assert CONFIRMED in done.stdout
    assert NOTHING_LOST in done.stdout
    assert contents(data) == before
    assert (tmp_path / "new.db").stat().st_mode & 0o777 == 0o600
    etcd = dead.restored(done, history.etcd.programs, tmp_path)
    with etcd.running():
        assert keys_of(etcd) == (bumped_revision(done), history.states[history.last])
        refused = inv(tmp_path, "snapshot.rebuild", "restored", "other.db")
    assert refused.returncode == 3
    assert phrase("a running etcd is using") in refused.stderr


# Damage, starting point, number of lost revisions, and expected message.
CASES = [
    (
        [dead.spoil_freelist, dead.lose_snap_files],
        FIRST,
        0,
        phrase("produces the same keys"),
    ),
    ([dead.zero_inside_a_value], FIRST, 0, CONFIRMED),
    ([dead.change_a_value], FIRST, 0, phrase("differs from the result in ") + "1 "),
    ([dead.lose_last_record], FIRST, 0, phrase("produce different states")),
    ([dead.cut_database], FIRST, 0, phrase("not use ") + OWN + phrase("latest commit")),
    ([dead.lose_database, dead.tear_wal], FIRST, 1, TORN),
    ([dead.damage_wal], OWN, 0, phrase("the WAL contains entries")),
    (
        [dead.zero_a_page, dead.damage_wal],
        FIRST,
        13,
        phrase("are lost: ") + phrase("the WAL is damaged"),
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("version", [OLDEST, OLD, VERSION, NEWEST])
def test_each_kind_of_damage_is_rebuilt_and_reported(
    histories: Histories, tmp_path: Path, version: str
) -> None:
    history = histories(version)
    for number, (damages, start, lost, said) in enumerate(CASES):
        directory = tmp_path / str(number)
        data = history.copy(directory)
        for damage in damages:
            damage(data)
        done = history.rebuild(directory)
        assert start in done.stdout.splitlines()[0]
        assert said in done.stdout + done.stderr
        assert named_revision(done) == history.last - lost
        assert done.returncode == (5 if lost > 1 else 0)  # a torn write is no loss
    etcd = dead.restored(done, history.etcd.programs, directory)
    with etcd.running():
        assert keys_of(etcd)[1] == history.states[history.last - lost]


@pytest.mark.slow
def test_random_damage_is_rebuilt_correctly_or_refused(
    history: History, tmp_path: Path
) -> None:
    first = int(os.environ.get("ETCDOPS_DAMAGE_SEED", "0"))
    codes = []
    for seed in range(first, first + 20):
        print(f"ETCDOPS_DAMAGE_SEED={seed}")
        chance = random.Random(seed)
        data = history.copy(tmp_path)
        dead.damage_at_random(data, chance)
        flags = chance.choice([[], [f"--base={history.base}"]])
        done = history.rebuild(tmp_path, *flags)
        if not done.returncode and named_revision(done) < history.last:
            assert TORN in done.stderr
        codes.append(done.returncode)
        shutil.rmtree(data)
    assert {*codes} <= {0, 3, 5}
    assert codes.count(3) < len(codes) / 2


@pytest.mark.slow
def test_a_snapshot_of_another_cluster_is_refused(
    history: History, tmp_path: Path
) -> None:
    dead.lose_database(history.copy(tmp_path))
    stranger = Etcd(history.etcd.programs, tmp_path / "stranger")
    # A cluster that is set up again with the same flags gets the same member ID.
    twin = Etcd(history.etcd.programs, tmp_path / "twin")
    twin.peer = history.etcd.peer
    twin.flags[1:] = history.etcd.flags[1:]
    causes = {
        stranger.data: phrase("its member IDs do not match"),
        twin.data: phrase("last write is not in"),
    }
    for other in (stranger, twin):
        with other.running():
            for number in range(20):
                other.ask("kv/put", put(f"/other/{number}"))
            other.save(tmp_path / "other.db")
        done = history.rebuild(tmp_path, "--base=other.db")
        assert done.returncode == 3
        assert "other.db" in done.stderr
        assert causes[other.data] in done.stderr


@pytest.mark.slow
def test_deletion_is_undone_after_the_first_wal_file_is_purged(tmp_path: Path) -> None:
    """The WAL resembles that of a long-running cluster; etcd comes from the cache."""
    programs = unpack(OLD, tmp_path / "cache/etcdops/programs")
    etcd = Etcd(programs, tmp_path / "data")

    def compact() -> None:
        revision, _ = keys_of(etcd)
        assert "code" not in etcd.ask("kv/compaction", {"revision": revision})

    def run(*words: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = inv(tmp_path, *words, XDG_CACHE_HOME=str(tmp_path / "cache"))
        assert done.returncode == code
        return done

    with etcd.running():
        etcd.ask("kv/put", put("/filler"))
        etcd.save(tmp_path / "too-old.db")
        for _ in range(66):
            # The lease does not exist, so the put reaches the WAL but not the database.
            etcd.ask("kv/put", put("/filler", "x" * 1_000_000, lease=7))
        etcd.ask("kv/put", put("/filler"))
        etcd.save(tmp_path / "base.db")
        for number in range(30):
            etcd.ask("kv/put", put(f"/shop/{number}"))
        before = keys_of(etcd)
        shop = {"key": coded("/shop/"), "range_end": coded("/shop0")}
        etcd.ask("kv/deleterange", shop)
        etcd.ask("kv/put", put("/later"))
        compact()
        recent = keys_of(etcd)
        etcd.ask("kv/put", put("/latest"))
    min(etcd.data.glob("member/wal/*.wal")).unlink()
    subprocess.run(["tar", "czf", "data.tgz", "data"], cwd=tmp_path, check=True)

    changes = run("snapshot.changes", "data.tgz", "--base=base.db").stdout
    assert re.search(r"deleted 30 .*/shop/", changes)
    _, _, _, *words = shlex.split(changes.splitlines()[-1])
    bumped = bumped_revision(run(*words))
    assert keys_in(tmp_path / f"revision-{before[0]}.db") == (bumped, before[1])

    rebuild = "snapshot.rebuild", "--data=data/member"
    bumped = bumped_revision(run(*rebuild, "--to=recent.db", f"--revision={recent[0]}"))
    assert keys_in(tmp_path / "recent.db") == (bumped, recent[1])
    causes = {
        before[0]: phrase("taken before that revision"),
        999: phrase("reaches only"),
    }
    for revision, why in causes.items():
        assert (
            why in run(*rebuild, "--to=no.db", f"--revision={revision}", code=3).stderr
        )
    dead.lose_database(etcd.data)
    assert phrase("no usable commit") in run(*rebuild, "--to=no.db", code=3).stderr
    said = run(*rebuild, "--to=no.db", "--base=too-old.db", code=3).stderr
    assert phrase("does not continue from ") + "too-old.db" in said


@pytest.mark.slow
def test_wal_of_a_restored_cluster_is_not_replayed_from_empty(
    history: History, tmp_path: Path
) -> None:
    etcd = Etcd(history.etcd.programs, tmp_path / "data")
    etcd.restore(history.base)
    with etcd.running():
        RandomClient(etcd, 0).end_alarms()
        etcd.ask("kv/put", put("/after"))
        revision, keys = keys_of(etcd)
    later = History(etcd, {revision: keys})
    assert OWN in later.rebuild(tmp_path).stdout.splitlines()[0]
    dead.lose_database(etcd.data)
    assert later.rebuild(tmp_path).returncode == 3
    assert UNPROVEN in later.rebuild(tmp_path, f"--base={history.base}").stderr


def write(etcd: Etcd, directory: str, count: int) -> None:
    """Create each key and update it conditionally, as Kubernetes does."""
    for number in range(count):
        key = f"/{directory}/{number}"
        created = etcd.ask("kv/put", put(key, "new"))["header"]["revision"]
        is_same = {"key": coded(key), "target": "MOD", "mod_revision": created}
        ready = {"request_put": put(key, "ready " * 100)}
        txn = {"compare": [is_same], "success": [ready]}
        assert etcd.ask("kv/txn", txn)["succeeded"]


def compact_and_save(etcd: Etcd, file: Path) -> None:
    compaction = {"revision": keys_of(etcd)[0], "physical": True}
    assert "code" not in etcd.ask("kv/compaction", compaction)
    etcd.save(file)


def state_of(etcd: Etcd) -> History:
    revision, keys = keys_of(etcd)
    return History(etcd, {revision: keys})


@pytest.mark.slow
@pytest.mark.parametrize("version", [OLDEST, VERSION])
def test_restored_snapshot_serves_as_an_unconfirmed_base(
    tmp_path: Path, version: str
) -> None:
    """Restores keep the name and URL, so member IDs and entry numbers repeat."""
    etcd = Etcd(unpack(version, tmp_path / "release"), tmp_path / "data")
    with etcd.running():
        write(etcd, "old", 5)
        compact_and_save(etcd, tmp_path / "old.db")
    can_bump = version == VERSION
    tool = etcd.programs / ("etcdutl" if can_bump else "etcdctl")

    def restore(bump: int, file: str = "old.db") -> None:
        shutil.rmtree(etcd.data)
        flags = [f"--bump-revision={bump}", "--mark-compacted"] if bump else []
        words = [tool, "snapshot", "restore", file, *etcd.flags, *flags]
        subprocess.run(words, cwd=tmp_path, check=True, timeout=60)

    # The WAL first extends past the snapshot's last entry, then stops before it.
    for bump, count in ((0, 25), (1_000_000_000 * can_bump, 2)):
        restore(bump)
        with etcd.running():
            write(etcd, "new", count)
            compact_and_save(etcd, tmp_path / "own.db")
            write(etcd, "last", 1)
            truth = state_of(etcd)
        if bump:
            assert (
                OWN in truth.rebuild(tmp_path, "--base=old.db").stdout.splitlines()[0]
            )
            dead.spoil_top_page(etcd.data)
            done = truth.rebuild(tmp_path, "--base=old.db")
            assert phrase("confirmed by") in done.stdout and UNPROVEN not in done.stderr
        dead.lose_database(etcd.data)
        done = truth.rebuild(tmp_path, "--base=old.db")
        assert named_revision(done) == truth.last
        assert UNPROVEN in done.stderr and NOTHING_LOST not in done.stdout
        said = truth.rebuild(tmp_path, "--base=own.db").stdout
        assert "own.db" in said.splitlines()[0] and NOTHING_LOST in said

    # The cluster was restored from a later snapshot, or with a different bump.
    restore(20 * can_bump, "old.db" if can_bump else "own.db")
    with etcd.running():
        write(etcd, "new", 25)
    dead.lose_database(etcd.data)
    refused = truth.rebuild(tmp_path, "--base=old.db")
    assert refused.returncode == 3
    assert phrase("keep the data directory") in refused.stderr


@pytest.mark.slow
def test_alarm_is_reported_and_the_result_passes_a_test_restore(tmp_path: Path) -> None:
    programs = unpack(OLD, tmp_path / "cache/etcdops/programs")
    etcd = Etcd(programs, tmp_path / "data")
    with etcd.running():
        member = etcd.ask("kv/put", put("/a"))["header"]["member_id"]
        alarm = {"action": "ACTIVATE", "memberID": member, "alarm": "NOSPACE"}
        assert "code" not in etcd.ask("maintenance/alarm", alarm)
        truth = state_of(etcd)
    said = truth.rebuild(tmp_path).stderr
    assert "NOSPACE" in said and "etcdctl alarm disarm" in said
    cache = str(tmp_path / "cache")
    drill = "snapshot.verify", "new.db", "--drill", "--json"
    done = inv(tmp_path, *drill, XDG_CACHE_HOME=cache)
    assert done.returncode == 0
    assert json.loads(done.stdout)["drill"]


@pytest.mark.slow
def test_disarm_without_an_alarm_loses_no_writes_in_3_4(tmp_path: Path) -> None:
    """The disarm suggests that an alarm kept earlier writes out of the base."""
    etcd = Etcd(unpack(OLDEST, tmp_path / "release"), tmp_path / "data")
    with etcd.running():
        member = etcd.ask("kv/put", put("/a"))["header"]["member_id"]
        etcd.save(tmp_path / "base.db")
        etcd.ask("kv/put", put("/b"))
        disarm = {"action": "DEACTIVATE", "memberID": member, "alarm": "NOSPACE"}
        etcd.ask("maintenance/alarm", disarm)
        etcd.ask("kv/put", put("/c"))
        truth = state_of(etcd)
    dead.lose_database(etcd.data)
    assert FIRST in truth.rebuild(tmp_path, "--base=base.db").stdout.splitlines()[0]


@pytest.mark.slow
def test_unreadable_directory_reports_permission_denied(tmp_path: Path) -> None:
    (tmp_path / "data/member/snap").mkdir(parents=True)
    (tmp_path / "data").chmod(0)
    for words in (
        "keys --snapshot=data/member/snap/db",
        "keys --snapshot=data",
        "snapshot.changes data",
        "snapshot.rebuild data new.db",
    ):
        done = inv(tmp_path, *words.split(), via=NOT_ROOT)
        assert done.returncode == 1
        assert "Permission denied" in done.stderr


@pytest.mark.slow
def test_rebuild_replays_auth_an_upgrade_and_an_uncommitted_write(
    history: History, tmp_path: Path
) -> None:
    etcd = Etcd(unpack(OLD, tmp_path / "old"), tmp_path / "data")
    with etcd.running():
        etcd.ask("kv/put", put("/old"))
        RandomClient(etcd, 0).set_authentication("enable")
    etcd.programs = history.etcd.programs
    with etcd.running():
        until(
            '"etcdcluster":"3.6', lambda: urlopen(f"{etcd.url}/version").read().decode()
        )
        etcd.ask_as("root", "kv/put", put("/new"))
        revision, keys = keys_of(etcd)
        etcd.save(tmp_path / "truth.db")
    dead.lose_database(etcd.data)
    dead.lose_last_commit(etcd.data, b"/new")
    done = History(etcd, {revision: keys}).rebuild(tmp_path)
    assert named_revision(done) == revision
    assert (
        phrase("were committed") not in done.stderr and "--revision" not in done.stderr
    )
    rebuilt, truth = (held_in(tmp_path / name) for name in ("new.db", "truth.db"))
    assert {part for part in truth if rebuilt[part] != truth[part]} == {
        "revision",
        "hash",
    }


@pytest.mark.slow
def test_unprivileged_user_rebuilds_from_the_wal_of_a_follower(
    long_lived: LongLived, hosts: Hosts, tmp_path: Path
) -> None:
    """Simulate a follower that lost power and its database.

    Its first WAL file is purged, so the replay needs a backup as its starting point,
    and has to continue from one WAL file into the next.
    """
    old = long_lived()
    cluster = old.project
    kept.fill(cluster, "before")
    cluster.inv("move-leader", "etcd01").ok()
    kept.fill(cluster, "after")
    keys = kept.keys(cluster)
    cluster.etcdctl("etcd03", "get /any")  # a linearizable read waits for all writes
    hosts.sh("etcd03", "systemctl kill --signal=STOP etcd")
    pack = "tar -czC /var/lib/etcd --exclude=db default.etcd"
    (tmp_path / "data.tgz").write_bytes(stored.run(hosts, "etcd03", pack))
    hosts.sh("etcd03", "systemctl kill --signal=CONT etcd")

    etcd = unpack(VERSION, tmp_path / "release") / "etcd"
    words = "snapshot.rebuild", "data.tgz", "new.db", f"--etcd={etcd}"
    refused = inv(tmp_path, *words, via=NOT_ROOT)
    assert refused.returncode == 3
    assert "--base" in refused.stderr
    done = inv(tmp_path, *words, f"--base={old.history.backup}", via=NOT_ROOT)
    assert phrase("other members") in done.stderr
    assert named_revision(done) == kept.revision(cluster)
    _, rebuilt = keys_in(tmp_path / "new.db")
    assert {key.decode(): rebuilt[key][0].decode() for key in rebuilt} == keys
