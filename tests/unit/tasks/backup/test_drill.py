"""The test restore: choosing an etcd release, and checking the restored data.

The data is compared with the snapshot file, the manifest, and the live cluster.
"""

from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.host_results import HostResults
from etcdops.recovery.replay.etcd_locator import EtcdFailed, EtcdLocator, ReplaySite
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import drill
from tests.support.builders import cluster_state
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet, PresetFleet
from tests.support.recordings import snapshots

WHOLE = snapshots.content("3.6.16")
ID = f"{cluster_state.CLUSTER_ID:x}"


def answer(revision: int = 36, hash_: int = 7, compacted: int = 33) -> SimpleNamespace:
    """Return a stub for the temporary etcd."""
    return SimpleNamespace(revision=revision, hash=lambda: hash_, compacted=compacted)


def drilled(
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    said: SimpleNamespace,
    manifest: Manifest | None = None,
    views: dict[str, View | OpsError] | None = None,
    live: MemberData | OpsError | None = None,
) -> dict[str, Any]:
    monkeypatch.setattr(
        EtcdLocator, "find", lambda _, version: ReplaySite(version, "", "")
    )
    monkeypatch.setattr(drill, "etcd_replayer", lambda *_: nullcontext(said))
    monkeypatch.setattr(drill, "query_members", lambda run: HostResults(views or {}))
    run = Run(
        directory / "config.yaml", _fleet=PresetFleet(dict.fromkeys(views or {}, live))
    )
    run.config = snapshots.config(directory, dir="store")
    path = snapshots.put(directory / "a.db", WHOLE)
    snapshot = Snapshot("a", path, verify_snapshot(path), manifest)
    return drill.drill(EtcdLocator(run, directory), snapshot, keys=20)


def of(**known: Any) -> Manifest:
    return snapshots.manifest(
        WHOLE,
        **{"keys": 20, "hash": 7, "compact_revision": 33, "cluster_id": ID, **known},
    )


def test_drill_succeeds_without_a_manifest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reasons = drilled(tmp_path, monkeypatch, answer())
    assert reasons == {"on": "this machine", "revision": 36, "keys": 20, "hash": 7}


def test_drill_compares_with_manifest_and_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    views: dict[str, View | OpsError] = {
        "etcd01": OpsError("away"),
        "etcd02": cluster_state.view("etcd02"),
    }
    reasons = drilled(
        tmp_path, monkeypatch, answer(), of(), views, MemberData(40, 20, 7, 33)
    )
    assert (reasons["hash_as_in_manifest"], reasons["hash_as_in_cluster"]) == (
        True,
        True,
    )


@pytest.mark.parametrize(
    ("said", "manifest", "words"),
    [
        (
            answer(revision=35),
            None,
            "this machine: at revision 35, expected 36",
        ),
        (
            answer(hash_=8),
            of(),
            "the restored data differs from the data that the cluster had when prod-",
        ),
        (answer(), of(keys=21), "has 20 keys, but the manifest records 21"),
    ],
)
def test_drill_fails_if_file_or_manifest_differ(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    said: SimpleNamespace,
    manifest: Manifest | None,
    words: str,
) -> None:
    with pytest.raises(OpsError) as caught:
        drilled(tmp_path, monkeypatch, said, manifest)
    assert words in caught.value.message


def test_drill_fails_if_the_cluster_data_differs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    views: dict[str, View | OpsError] = {"etcd01": cluster_state.view("etcd01")}
    with pytest.raises(OpsError) as caught:
        drilled(tmp_path, monkeypatch, answer(), of(), views, MemberData(40, 20, 8, 33))
    assert caught.value.exit_code == 5
    assert (
        "the data on etcd01 differs from the snapshot at revision 36: hash 8, not 7"
        in caught.value.message
    )


@pytest.mark.parametrize(
    ("view", "live"),
    [
        (OpsError("away"), None),
        (View(), None),
        (cluster_state.view("etcd01"), HostError("it has just gone")),
        (cluster_state.view("etcd01", healthy=False), None),
        # The cluster has been restored since the backup.
        (
            cluster_state.view(
                "etcd01", status=cluster_state.status("etcd01", cluster_id=0xC2)
            ),
            None,
        ),
        (
            cluster_state.view("etcd01"),
            MemberData(40, 20, None, None),
        ),  # compacted since
        (cluster_state.view("etcd01"), MemberData(40, 20, 8, 36)),
    ],
)
def test_drill_skips_the_cluster_if_no_member_is_comparable(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    view: View | OpsError,
    live: MemberData | OpsError | None,
) -> None:
    reasons = drilled(tmp_path, monkeypatch, answer(), of(), {"etcd01": view}, live)
    assert (reasons["hash_as_in_manifest"], reasons["hash_as_in_cluster"]) == (
        True,
        False,
    )


def test_a_cluster_that_was_never_compacted_is_compared(tmp_path, monkeypatch) -> None:
    views = {"etcd01": cluster_state.view("etcd01")}
    manifest = of(compact_revision=-1)
    live = MemberData(40, 20, 7, -1)
    found = drilled(tmp_path, monkeypatch, answer(compacted=0), manifest, views, live)
    assert found["hash_as_in_manifest"] and found["hash_as_in_cluster"]


@pytest.mark.parametrize(("compacted", "then"), [(33, -1), (0, 33)])
def test_hashes_after_different_compactions_are_not_compared(
    tmp_path, monkeypatch, compacted, then
) -> None:
    views = {"etcd02": cluster_state.view("etcd02")}
    manifest = of(hash=8, compact_revision=then)
    live = MemberData(40, 20, 8, then)
    etcd = answer(compacted=compacted)
    found = drilled(tmp_path, monkeypatch, etcd, manifest, views, live)
    assert (found["hash_as_in_manifest"], found["hash_as_in_cluster"]) == (False, False)


@pytest.mark.parametrize(
    ("in_manifest", "in_database", "release"),
    [
        ("3.5.9", "", "3.5.9"),
        ("3.8.1", "3.8.0", "3.8.1"),
        ("", "3.5.0", "3.6.14"),
        ("", "", "3.6.14"),
        ("", "3.7.0", "3.7.3"),
        ("", "3.99.0", "3.99.0"),
    ],
)
def test_drill_uses_the_release_of_the_backup(
    in_manifest, in_database, release
) -> None:
    info = replace(snapshots.info(), storage_version=in_database, cluster_version="")
    manifest = of(etcd_version=in_manifest) if in_manifest else None
    snapshot = Snapshot("a", Path(), info, manifest)
    assert drill.release_for(snapshot, "3.6.14") == release


@pytest.mark.parametrize(
    ("configured", "in_database", "release"),
    [("3.6.14", "3.5.0", "3.6.14"), (None, "3.5.0", "3.5.35"), (None, "", "3.7.3")],
)
def test_file_without_a_manifest_is_restored_where_its_release_runs(
    tmp_path, monkeypatch, configured, in_database, release
) -> None:
    """Only ``release`` is available, and only on etcd02."""
    run = Run(tmp_path / "config.yaml")
    if configured:
        run.config = cluster_state.config(configured)
    sites = {release: ReplaySite(release, "", "", FakeFleet()["etcd02"])}
    monkeypatch.setattr(EtcdLocator, "find", lambda _, version: sites[version])

    def start(locator: EtcdLocator, base: Snapshot, version: str):
        locator.find(version)
        return nullcontext(answer(base.info.revision))

    monkeypatch.setattr(drill, "etcd_replayer", start)
    info = replace(snapshots.info(), storage_version=in_database, cluster_version="")
    snapshot = Snapshot("a", Path(), info, None)
    assert drill.drill(EtcdLocator(run, tmp_path), snapshot, 20)["on"] == "etcd02"


def test_older_etcd_is_not_used_for_an_unknown_release(tmp_path, monkeypatch) -> None:
    run = Run(tmp_path / "config.yaml", _fleet=PresetFleet({}))
    run.config = snapshots.config(tmp_path)
    sites = {run.config.cluster.version: ReplaySite(run.config.cluster.version, "", "")}
    monkeypatch.setattr(
        EtcdLocator, "_find_local", lambda _, version: sites.get(version)
    )
    with pytest.raises(
        EtcdFailed, match=r"cannot restore backups of etcd 3\.99"
    ) as why:
        EtcdLocator(run, tmp_path)._nearest("3.99.0")
    assert why.value.hint == "update etcdops"


@pytest.mark.parametrize(
    ("source", "responding", "compared"),
    [
        ("etcd02", ["etcd01", "etcd02", "etcd03"], "etcd03"),
        ("etcd03", ["etcd01", "etcd02", "etcd03"], "etcd02"),
        ("etcd02", ["etcd01", "etcd02"], "etcd01"),
        ("etcd02", ["etcd02"], None),
    ],
)
def test_backup_is_compared_with_a_member_other_than_its_source(
    tmp_path, monkeypatch, source, responding, compared
) -> None:
    """The leader, etcd01, is paused only if no other member will do."""
    monkeypatch.setattr(Run, "names", ["etcd01", "etcd02", "etcd03"])
    views = {name: cluster_state.view(name) for name in responding}
    arguments = answer(), of(member=source), views, MemberData(40, 20, 8, 33)
    if compared:
        with pytest.raises(OpsError, match=f"the data on {compared} differs"):
            drilled(tmp_path, monkeypatch, *arguments)
    else:
        assert not drilled(tmp_path, monkeypatch, *arguments)["hash_as_in_cluster"]


class Cluster:
    """Members that report ``hashes`` at the backup's revision.

    Attributes:
        paused: The members that had to compute a hash.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **hashes: int) -> None:
        self.paused: list[str] = []
        self._hashes = hashes
        config = cluster_state.config(members=tuple(hashes), name="prod")
        self._run = build_run(config=config, fleet=FakeFleet(self._host))
        monkeypatch.setattr(EtcdLocator, "find", lambda *_: ReplaySite("", "", ""))
        monkeypatch.setattr(drill, "etcd_replayer", lambda *_: nullcontext(answer()))
        monkeypatch.setattr(drill, "query_members", self._views)
        monkeypatch.setattr(compare_data, "query_member_data", self._member_data)

    def drill(self, manifest: Manifest) -> dict[str, Any]:
        snapshot = Snapshot("a", Path(), snapshots.info(), manifest)
        return drill.drill(EtcdLocator(self._run, Path()), snapshot, keys=20)

    def _host(self, name: str) -> SimpleNamespace:
        return SimpleNamespace(name=name)

    def _views(self, run: Run) -> HostResults[View]:
        return HostResults({name: cluster_state.view(name) for name in run.names})

    def _member_data(self, host: Any, revision: int, size: int) -> MemberData:
        assert (revision, size) == (36, len(WHOLE))
        self.paused.append(host.name)
        return MemberData(40, 20, self._hashes[host.name], 33)


@pytest.mark.parametrize(
    ("hashes", "source", "paused"),
    [
        ({"etcd02": 7}, {"member": "etcd02"}, "etcd02"),
        ({"etcd01": 7, "etcd02": 7}, {"member": "etcd02"}, "etcd01"),
        ({"etcd01": 7, "etcd02": 7, "etcd03": 7}, {"member": "etcd02"}, "etcd03"),
        ({"etcd01": 7, "etcd02": 7}, {"member": "old", "member_id": "2"}, "etcd01"),
    ],
)
def test_drill_pauses_one_member_and_the_source_only_if_it_is_alone(
    monkeypatch, hashes, source, paused
) -> None:
    cluster = Cluster(monkeypatch, **hashes)
    assert cluster.drill(of(**source))["hash_as_in_cluster"]
    assert cluster.paused == [paused]
