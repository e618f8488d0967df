"""snapshot.list, snapshot.verify and snapshot.prune, with real snapshots."""

import errno
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, OpsError, Refused, UsageError
from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.output import MIB, format_size
from etcdops.recovery.execution.restored_snapshot import latest_in_store
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.snapshot_ref import Latest, parse_snapshot_ref
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import AccessDenied
from etcdops.recovery.store.workspace import workspace
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Fleet
from etcdops.tasks.backup.backup import backup as back_up
from etcdops.tasks.backup.list_backups import list_
from etcdops.tasks.backup.prune import prune
from etcdops.tasks.backup.verify_backup import verify
from etcdops.tasks.deploy.new_cluster import confirm_empty_cluster
from etcdops.tasks.keys.history.historical_keys import read_from
from tests.support.builders.wal_archives import at
from tests.support.fakes.fleet import PresetFleet
from tests.support.json_manual import documented
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import manifest, put

WHOLE = snapshots.content("3.6.16")
CONFIG = """
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 192.0.2.1}]
backup: {dir: store, keep: {last: 1}}
"""


@pytest.fixture
def config(tmp_path: Path) -> Path:
    return put(tmp_path / "config.yaml", CONFIG.encode())


@pytest.fixture
def run(config: Path) -> Run:
    return Run(config, _fleet=PresetFleet({}))


def store(run: Run, hours: float = 0, data: bytes = WHOLE, **known: Any) -> Manifest:
    """Add a backup to the store of ``run``, dated ``hours`` ago."""
    source = put(run.path.parent / "source", data)
    known = {
        "taken": datetime.now(UTC) - timedelta(hours=hours),
        "members": verify_snapshot(source).members,
        **known,
    }
    backups = LocalStore(run.config.resolve(run.config.backup.dir))
    return backups.add(source, manifest(data, **known), lambda *bar: None)


def backups(run: Run, id_: str = "") -> Backups:
    directory = run.config.resolve("store")
    return Backups(Repository(run, id_), directory.parent)


def printed(capsys: pytest.CaptureFixture[str]) -> list[str]:
    return capsys.readouterr().out.splitlines()


def names(run: Run) -> list[str]:
    return sorted(path.name for path in run.config.resolve("store").glob("[!.]*"))


def test_list_shows_newest_first_and_warns_of_damaged(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    old, new = store(run, 50, keys=20), store(run, 2.5, cluster="other")
    (run.config.resolve("store") / "prod-20260101T000000Z-r1.db").write_bytes(b"")
    list_(run)
    out, err = capsys.readouterr()
    rows = [line.split() for line in out.splitlines() if "-r36" in line]
    assert rows == [
        [new.name, "2", "h", "36", "56", "KiB", "3.6.16", "etcd01", "no"],
        [old.name, "2", "d", "36", "20", "56", "KiB", "3.6.16", "etcd01", "no"],
    ]
    assert err.startswith("warning: prod-20260101T000000Z-r1.db: has no manifest")


def test_list_shows_how_to_fix_unreadable_manifests(
    run: Run, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run, 1)
    store(run, 2)
    denial = AccessDenied("cannot be read", hint="`sudo chown -hR 1000 /prod`")
    monkeypatch.setattr(LocalStore, "read", Mock(side_effect=denial))
    list_(run)
    assert capsys.readouterr().err.count("sudo chown") == 1


def test_list_shows_the_store_size_including_the_wal(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run, 1)
    directory = run.config.resolve("store")
    backup_size = sum(path.stat().st_size for path in directory.iterdir())
    list_(run)
    assert f"store size: {format_size(backup_size)}" in printed(capsys)

    for name, size in {"log": 2 * MIB, "timelines": 100, "folder": MIB}.items():
        (directory / name).mkdir()
        (directory / name / "file").write_bytes(bytes(size))
    list_(run)
    assert "store size: 3.1 MiB, including 2.0 MiB of WAL" in printed(capsys)

    run.json = True
    list_(run)
    listed = json.loads(capsys.readouterr().out)
    assert listed["store_size"] == backup_size + 3 * MIB + 100
    assert listed["wal_size"] == 2 * MIB


def test_list_reports_a_missing_or_empty_store(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    list_(run)
    assert "the directory does not exist" in printed(capsys)[0]
    run.config.resolve("store").mkdir()
    list_(run)
    assert printed(capsys) == [f"{run.config.resolve('store')}: no backup"]


def test_json_keys_are_documented(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = Run(config, json=True, _fleet=PresetFleet({}))
    new = store(run, 1)
    list_(run)
    listed = json.loads(capsys.readouterr().out)
    assert listed["backups"][0]["age_s"] // 60 == 60
    assert [backup["name"] for backup in listed["backups"]] == [new.name]
    verify(run, "latest")
    verified = json.loads(capsys.readouterr().out)
    assert (verified["name"], verified["keys"], verified["manifest"]["name"]) == (
        new.name,
        20,
        new.name,
    )
    manifest = (Path(__file__).parents[4] / "docs" / "store-format.md").read_text()
    page = manifest + documented("snapshot.list")
    rows = {key for row in listed["backups"] for key in row}
    assert [
        key
        for key in (*listed, "name", "file", "age_s")
        if f"`{key}`" not in documented("snapshot.list")
    ] == []
    assert [
        key for key in rows - {"name", "file", "age_s"} if f"`{key}`" not in page
    ] == []
    assert [
        key for key in verified if f"`{key}`" not in documented("snapshot.verify")
    ] == []


def test_latest_is_the_newest_of_this_cluster(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run, 30)
    new = store(run, 3, keys=20)
    store(run, 1, cluster="other")
    verify(run, "latest")
    assert printed(capsys) == [
        f"{new.name}: verified: revision 36, 20 keys, 56 KiB, 3 h old, from etcd01"
    ]
    assert not [name for name in names(run) if name.startswith(".")]


def test_two_clusters_with_one_name_are_told_apart(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    old, mine = (
        store(run, hours, cluster_id="a", members=at("192.0.2.1")) for hours in (5, 3)
    )
    newer = store(run, 1, cluster_id="b", members=at("198.51.100.1"))
    words = "from a different cluster with the same name (ID b, at 198.51.100.1)"
    verify(run, "latest")
    out, err = capsys.readouterr()
    assert out.startswith(f"{mine.name}: verified: ")
    assert f"warning: {newer.name} is newer, but is {words}; ignored" in err
    list_(run)
    rows = {
        line.split()[0]: line.rstrip() for line in printed(capsys) if "-r36" in line
    }
    assert [
        "another cluster, b" in rows[backup.name] for backup in (newer, mine, old)
    ] == [True, False, False]
    prune(run)
    assert printed(capsys) == [
        f"{old.name}  deleted",
        f"{newer.name}  kept: {words}",
        f"{mine.name}  kept: one of the newest 1",
    ]
    assert names(run) == sorted(
        f"{backup.name}.{kind}" for backup in (mine, newer) for kind in ("db", "json")
    )


def test_latest_is_refused_if_two_clusters_match(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = (
        store(run, hours, cluster_id=id_, members=at(f"198.51.100.{hours}"))
        for hours, id_ in ((5, "a"), (3, "b"))
    )
    with pytest.raises(
        OpsError,
        match="cannot determine which timeline you mean",
    ):
        verify(run, "latest")
    prune(run)
    assert [line.split("  ")[0] for line in printed(capsys)] == [
        second.name,
        first.name,
        "nothing to do",
    ]


def test_nothing_is_deleted_while_the_timeline_is_in_doubt(run: Run) -> None:
    """This happens when a restore was undone or old hosts have returned."""
    for hours, id_ in ((7, "a"), (5, "a"), (3, "b"), (1, "a")):
        store(run, hours, cluster_id=id_, members=at("192.0.2.1"))
    before = names(run)
    with pytest.raises(Refused, match="cannot determine which timeline you mean"):
        verify(run, "latest")
    prune(run, "a")
    assert names(run) == before


def test_nothing_is_deleted_if_the_backup_that_stays_is_damaged(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    _, newest = (store(run, hours, members=at("192.0.2.1")) for hours in (5, 1))
    put(run.config.resolve("store") / newest.file, WHOLE[::-1])
    before = names(run)
    prune(run)
    assert names(run) == before
    assert f"{newest.file}: damaged: SHA-256 is" in capsys.readouterr().err


def test_prune_deletes_no_backups_of_another_cluster_with_the_name(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    """`latest` accepts them, because a cluster that lost its hosts may have moved."""
    older, newer = (
        store(run, hours, cluster_id="a", members=at("198.51.100.1"))
        for hours in (5, 3)
    )
    verify(run, "latest")
    assert printed(capsys)[0].startswith(f"{newer.name}: verified: ")
    before = names(run)
    prune(run, "b")
    words = "kept: from a different cluster with the same name (ID a, at 198.51.100.1)"
    assert printed(capsys) == [
        f"{newer.name}  {words}",
        f"{older.name}  {words}",
        "nothing to do",
    ]
    assert names(run) == before


def test_prune_keeps_the_last_backup_of_each_cluster_id(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run, 50, cluster_id="a", members=at("192.0.2.1"))
    real = store(run, 40, cluster_id="a", members=at("192.0.2.1"))
    store(run, 2, cluster_id="b", revision=MIN_BUMPED_REVISION, members=at("192.0.2.1"))
    restored = store(
        run, 1, cluster_id="b", revision=MIN_BUMPED_REVISION, members=at("192.0.2.1")
    )
    prune(run)
    assert printed(capsys)[2:] == [
        f"{restored.name}  kept: one of the newest 1",
        f"{real.name}  kept: the newest of timeline a",
    ]
    assert names(run) == sorted(
        f"{backup.name}.{kind}"
        for backup in (restored, real)
        for kind in ("db", "json")
    )


def test_latest_skips_a_backup_with_a_wrong_date(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    ahead, good = store(run, -365 * 24 - 1, revision=30), store(run, 3)
    verify(run, "latest")
    out, err = capsys.readouterr()
    assert out.startswith(f"{good.name}: verified: ")
    assert f"warning: {ahead.name} is dated in the future; ignored" in err
    verify(run, ahead.name)
    assert ", dated 365 d ahead, from etcd01" in printed(capsys)[0]
    list_(run)
    assert "  dated 365 d ahead  " in capsys.readouterr().out


def test_latest_tolerates_a_small_clock_difference(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run, 3)
    new = store(run, -1 / 60)
    verify(run, "latest")
    assert printed(capsys)[0].startswith(
        f"{new.name}: verified: revision 36, 20 keys, 56 KiB, 0 s old"
    )


def test_latest_is_unchanged_if_the_local_clock_is_behind(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    """This happens in WSL after the laptop has been asleep.

    Only the oldest backup is not dated in the future.
    """
    store(run, 3, revision=30)
    store(run, -3, revision=35)
    new = store(run, -5)
    verify(run, "latest")
    out, err = capsys.readouterr()
    assert out.startswith(f"{new.name}: verified: ")
    assert f"warning: {new.name} is dated in the future; check the clocks" in err


def test_latest_in_an_empty_store_names_a_backup_on_a_host(run: Run) -> None:
    with pytest.raises(OpsError, match="the directory does not exist"):
        latest_in_store(backups(run), Latest())
    run.config.resolve("store").mkdir()
    run._fleet = PresetFleet({"etcd01": [manifest()]})
    with pytest.raises(OpsError, match="has no backup of 'prod'") as caught:
        latest_in_store(backups(run), Latest())
    assert manifest().name in caught.value.hint


@pytest.mark.parametrize(
    ("difference", "is_newer"),
    [
        ({}, False),
        ({"revision": 99}, True),
        ({"taken": datetime.now(UTC)}, True),
        ({"revision": 1}, False),
        ({"revision": 99, "cluster_id": "b"}, False),
    ],
)
def test_latest_warns_of_a_newer_backup_on_a_host(
    run: Run, capsys: pytest.CaptureFixture[str], difference: dict, is_newer: bool
) -> None:
    stored = store(run, 7, cluster_id="a")
    on_host = stored.model_copy(update=difference)
    run._fleet = PresetFleet({"etcd01": [on_host]})
    latest_in_store(backups(run), Latest())
    verify(run, "latest")
    verify(run, stored.name)
    warning = f"than the store; to use it, specify the backup {on_host.name}"
    assert capsys.readouterr().err.count(warning) == (2 if is_newer else 0)


def test_latest_works_without_the_hosts(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run, 7)
    run._fleet = PresetFleet({"etcd01": HostError("no answer")})
    verify(run, "latest")
    assert "is 7 h old, and etcd01 could not be checked" in capsys.readouterr().err


@pytest.mark.parametrize("setting", [None, 1, 10, 60])
def test_reading_the_store_never_prompts_and_waits_briefly_by_default(
    config, monkeypatch, setting: int | None
) -> None:
    timeouts = []

    def connect(fleet: Fleet, member: object) -> None:
        timeouts.append(fleet.ssh.connect_timeout)
        fleet.password.of("etcd01", "admin")  # raises HostError without a password

    prompt = Mock(return_value="")
    monkeypatch.setattr("etcdops.remote.runs.run.password_prompt", lambda: prompt)
    monkeypatch.setattr(Fleet, "connect", connect)
    ssh = f"ssh: {{connect_timeout: {setting}}}" if setting else "ssh: {user: ops}"
    config.write_text(CONFIG + "auth: {user: root}\n" + ssh)
    run = Run(config)
    run.config.resolve("store").mkdir()
    with pytest.raises(OpsError, match="there is no backup"):
        read_from(backups(run), None, b"/")
    store(run)
    verify(run, "latest")
    list_(run)
    prompt.assert_not_called()
    assert timeouts == [setting or 3] * 3


def test_list_reports_why_a_host_could_not_be_listed(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    store(run)
    run._fleet = PresetFleet({"etcd01": HostError("too slow", hint="wait longer")})
    list_(run)
    expected = "could not list the backups on etcd01: too slow; wait longer"
    assert expected in capsys.readouterr().err


def test_nothing_expires_while_the_newest_backup_is_disputed(run: Run) -> None:
    old = store(run, 3, cluster_id="a")
    store(run, 2, cluster_id="a", disputed=True)
    prune(run, "a")
    assert old.file in names(run)
    store(run, 1, cluster_id="a")
    prune(run, "a")
    assert old.file not in names(run)


def test_latest_names_the_clusters_that_the_store_has(run: Run) -> None:
    store(run, cluster="shop")
    store(run, cluster="blog")
    with pytest.raises(OpsError, match="of 'prod', only of blog, shop") as caught:
        latest_in_store(backups(run), Latest())
    assert "--of-cluster=" in caught.value.hint


def test_restore_warns_of_later_writes_that_only_a_rescue_has(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    def warnings() -> str:
        latest_in_store(backups(run), Latest())
        return capsys.readouterr().err

    latest = store(run, 4)
    store(run, 3, purpose="rescue", revision=latest.revision)
    assert "later writes" not in warnings()
    rescue = store(run, 2, purpose="rescue", revision=latest.revision + 502)
    assert f"{rescue.name} has later writes than {latest.name}" in warnings()
    store(run, 1)
    assert "later writes" not in warnings()


def test_restore_warns_if_latest_has_different_addresses(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    new = store(run, 1, members=at("198.51.100.1"))
    source = latest_in_store(backups(run), Latest())
    assert source.name == new.name
    words = (
        "was taken when the members' addresses differed from those in config.yaml: 198"
    )
    assert f"{new.name} {words}" in capsys.readouterr().err
    near = store(run, 0.5, members=at("192.0.2.1"))
    source = latest_in_store(backups(run), Latest())
    assert source.name == near.name
    assert "addresses differed" not in capsys.readouterr().err


# The workspace is outside the store once new backups are encrypted.
@pytest.mark.parametrize("at", ["store", "elsewhere"])
@pytest.mark.parametrize("has_links", [True, False])
@pytest.mark.parametrize(
    "which", ["{old}", "{old}.db", "store/{old}.db", "store/latest"]
)
def test_a_backup_in_use_stays_when_another_run_deletes_it(
    run: Run, monkeypatch: pytest.MonkeyPatch, which: str, has_links: bool, at: str
) -> None:
    """A restore may be waiting for confirmation while cron takes new backups."""
    old = store(run, 30)
    directory = run.config.resolve("store")
    (directory / "latest").symlink_to(old.file)
    monkeypatch.chdir(directory.parent)
    if not has_links:
        monkeypatch.setattr("os.link", Mock(side_effect=OSError(errno.EPERM, "")))
    with open_store(run.config) as store_, workspace(run.config.resolve(at)) as work:
        chosen = Backups(Repository(run, store=store_), work).find(
            parse_snapshot_ref(which.format(old=old.name))
        )
        store_.remove(old)
        assert chosen.path.read_bytes() == WHOLE


def test_a_run_can_fetch_a_backup_twice(run: Run, tmp_path: Path) -> None:
    old = store(run, 30)
    elsewhere = LocalStore(run.config.resolve("store").rename(tmp_path / "elsewhere"))
    with workspace(tmp_path / "work") as work:
        same = Backups(Repository(run, store=elsewhere), work)
        for _ in range(2):
            assert same.find(parse_snapshot_ref(old.name)).path.read_bytes() == WHOLE


def test_verify_takes_a_name_or_a_file(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    old = store(run, 30)
    store(run, 1)
    directory = run.config.resolve("store")
    for which in (old.name, old.file, str(directory / old.file)):
        verify(run, which)
        assert "verified: revision 36, 20 keys, 56 KiB, 30 h old" in printed(capsys)[0]


def test_verify_warns_about_a_file_without_a_manifest(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    verify(run, str(put(run.path.parent / "a.db", WHOLE)))
    out, err = capsys.readouterr()
    assert out == "a.db: verified: revision 36, 20 keys, 56 KiB\n"
    assert (
        "warning: a.db has no manifest, so its cluster and its age are unknown" in err
    )


def test_verify_accepts_a_manually_decrypted_backup(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    path = put(run.path.parent / "a.db", WHOLE)
    put(path.with_suffix(".json"), manifest(WHOLE, encrypted=True).dump())
    verify(run, str(path))
    assert capsys.readouterr().out.startswith("a.db: verified: revision 36, ")


def test_foreign_json_next_to_a_snapshot_is_ignored(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    """`etcdutl snapshot status -w json` produces such a file."""
    path = put(run.path.parent / "other.db", WHOLE)
    document = put(
        path.with_suffix(".json"),
        b'{"hash":1807636333,"revision":31,"totalKey":36,"totalSize":3694592}\n',
    )
    verify(run, str(path))
    out, err = capsys.readouterr()
    assert out == "other.db: verified: revision 36, 20 keys, 56 KiB\n"
    assert (
        f"warning: {document}: not a valid manifest: cluster: Field required; ignored"
        in err
    )


def test_a_damaged_manifest_of_a_backup_is_an_error(run: Run) -> None:
    stored = store(run)
    directory = run.config.resolve("store")
    put(directory / f"{stored.name}.json", b"{}")
    with pytest.raises(OpsError, match="not a valid manifest"):
        verify(run, str(directory / stored.file))


def test_verify_prints_the_test_restore_result(
    config: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    new = store(run := Run(config, json=True, _fleet=PresetFleet({})))
    monkeypatch.setattr(
        "etcdops.tasks.backup.verify_backup.drill",
        lambda sites, source, keys: {"path": source.path.name},
    )
    verify(run, "latest", with_drill=True)
    assert json.loads(capsys.readouterr().out)["drill"] == {"path": new.file}


def test_verify_finds_a_changed_file(run: Run) -> None:
    stored = store(run)
    path = run.config.resolve("store") / stored.file
    for data, said in {
        WHOLE[:-40]
        + b"x"
        + WHOLE[-39:]: "the SHA-256 at its end does not match its content",
        snapshots.signed(
            WHOLE[:-32].replace(b"compaction", b"compactiOn")
        ): "does not match its manifest",
    }.items():
        put(path, data)
        for which in ("latest", stored.name, str(path)):
            with pytest.raises(OpsError, match=said):
                verify(run, which)


def test_verify_compares_the_number_of_keys(run: Run) -> None:
    store(run, keys=21)
    with pytest.raises(
        OpsError, match="has 20 keys, but the cluster had 21 at that revision"
    ):
        verify(run, "latest")


def test_verify_finds_a_file_of_another_cluster(run: Run) -> None:
    stored = store(run)
    put(run.config.resolve("store") / stored.file, snapshots.content("other"))
    with pytest.raises(OpsError, match="does not match its manifest"):
        verify(run, str(run.config.resolve("store") / stored.file))
    # Its size does not match the manifest.
    with pytest.raises(OpsError, match="has no backup of 'prod'"):
        verify(run, "latest")
    with pytest.raises(
        OpsError, match=f"{stored.file}: size is 24608 bytes, expected 57376"
    ):
        verify(run, stored.name)
    # A word from that error does not name the backup.
    with pytest.raises(UsageError, match="is neither a local file nor a backup"):
        verify(run, "size")


@pytest.mark.parametrize("which", ["nothing", "lastest", "prod-20260101T000000Z-r1"])
def test_unknown_backup_name_suggests_snapshot_list(run: Run, which: str) -> None:
    run._fleet = PresetFleet({"etcd01": []})  # the host has no backups either
    with pytest.raises(
        UsageError, match=f"{which} is neither a local file nor a backup in "
    ) as caught:
        verify(run, which)
    # No other backup is suggested, because all backup names are similar.
    assert caught.value.hint == "`inv snapshot.list`"


def test_missing_file_suggests_restore_keys(run: Run) -> None:
    with pytest.raises(
        OpsError, match=r"/nowhere/a\.db: No such file or directory"
    ) as caught:
        verify(run, "/nowhere/a.db")
    assert "inv restore-keys PREFIX" in caught.value.hint  # for `inv restore /school/`


def test_prune_deletes_backups_outside_the_retention(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = Run(config)
    oldest, older, newest = (
        store(run, hours, members=at("192.0.2.1")) for hours in (50, 40, 1)
    )
    others = [store(run, hours, cluster="other") for hours in (200, 100)]
    put(run.config.resolve("store") / "prod-20260101T000000Z-r1.db", b"")
    before = names(run)
    said = [
        f"{oldest.name}  would be deleted",
        f"{older.name}  would be deleted",
        f"{newest.name}  kept: one of the newest 1",
    ]
    prune(Run(config, dry_run=True))
    assert printed(capsys) == said
    assert names(run) == before
    prune(run)
    assert printed(capsys) == [
        line.replace("would be deleted", "deleted") for line in said
    ]
    assert names(run) == sorted(
        [
            "prod-20260101T000000Z-r1.db",
            *(
                f"{backup.name}.{kind}"
                for backup in (newest, *others)
                for kind in ("db", "json")
            ),
        ]
    )
    prune(run)
    assert printed(capsys) == [
        f"{newest.name}  kept: one of the newest 1",
        "nothing to do",
    ]


def test_deleted_backups_are_reported_if_the_next_cannot_be_deleted(
    config: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def from_cluster(run: Run, views: object, path: Path) -> Manifest:
        put(path, WHOLE)
        return manifest(WHOLE, taken=datetime.now(UTC))

    def remove_each(store: LocalStore, backups: list[Manifest]):
        for old in backups:
            if old == older:
                raise OpsError("no permission", hint="look at the folder")
            yield old

    run = Run(config, json=True, _fleet=PresetFleet({}))
    oldest, older = (store(run, hours, members=at("192.0.2.1")) for hours in (50, 40))
    monkeypatch.setattr(new_backup, "snapshot_cluster", from_cluster)
    monkeypatch.setattr(LocalStore, "remove_each", remove_each)
    with pytest.raises(
        OpsError,
        match="the backup is complete, but old backups could not be deleted: no permission",
    ):
        back_up(run)
    assert json.loads(capsys.readouterr().out)["pruned"] == [oldest.name]
    with pytest.raises(OpsError, match="no permission"):
        prune(Run(config))
    assert printed(capsys) == [f"{oldest.name}  deleted"]


def test_prune_deletes_nothing_without_keep(
    config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    put(config, CONFIG.replace(", keep: {last: 1}", "").encode())
    run = Run(config)
    for hours in (5000, 4000, 1):
        store(run, hours)
    before = names(run)
    prune(run)
    assert names(run) == before
    assert printed(capsys)[-1] == "nothing to do"


def test_new_cluster_with_old_backups_suggests_a_restore(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    confirm_empty_cluster(run)
    assert "does not exist" in capsys.readouterr().err
    store(run, 3, cluster="other")
    confirm_empty_cluster(run)
    assert capsys.readouterr().err == ""
    store(run, 2)
    with pytest.raises(Refused, match="has backups of prod") as caught:
        confirm_empty_cluster(run)
    assert "`inv restore latest`" in caught.value.hint
    assert caught.value.kind == "store-has-data"


@pytest.mark.parametrize("has_terminal", [False, True])
def test_only_its_own_flag_allows_starting_over(run, monkeypatch, has_terminal):
    store(run, 2)
    run.yes = True
    monkeypatch.setattr("sys.stdin", Mock(isatty=lambda: has_terminal))
    with pytest.raises(Refused, match="has backups of prod"):
        confirm_empty_cluster(run)
    confirm_empty_cluster(run, start_over=True)


def test_deploy_asks_at_a_terminal_if_the_store_is_unreadable(run, monkeypatch, capsys):
    down = Mock(side_effect=OpsError("connection refused"))
    monkeypatch.setattr("etcdops.tasks.deploy.new_cluster.Repository", down)
    monkeypatch.setattr("sys.stdin", Mock(isatty=lambda: True))
    monkeypatch.setattr(run.ui, "ask", lambda _: "no")
    with pytest.raises(Refused, match="not confirmed"):
        confirm_empty_cluster(run)
    monkeypatch.setattr("sys.stdin", Mock(isatty=lambda: False))
    capsys.readouterr()
    confirm_empty_cluster(run)
    assert "could not check the store" in capsys.readouterr().err


@pytest.mark.parametrize("which", ["", "/", "."])
def test_empty_backup_name_is_rejected(run: Run, which: str) -> None:
    """A script with an unset variable can produce such a name."""
    store(run, 1)
    with pytest.raises(UsageError, match="is not a backup name"):
        backups(run).find(parse_snapshot_ref(which))
