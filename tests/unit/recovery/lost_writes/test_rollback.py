"""Detecting that the cluster is missing writes that it once had."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.config.settings import KeepSection
from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.host_results import HostResults
from etcdops.output.markup import plain
from etcdops.recovery.lost_writes import last_copy, rollback
from etcdops.recovery.lost_writes.rollback import (
    PROBES,
    ClusterRollback,
    compare,
    find,
    mark_from_backup,
    marks_from_records,
    members_ahead,
)
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.repository.expire import effective_retention
from etcdops.recovery.repository.last_seen import FellBehind, LastBackup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.backup import backup as backup_task
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    hanging,
    silent,
    status,
    view,
)
from tests.support.builders.probes import asked
from tests.support.builders.wal_archives import catalog
from tests.support.fakes.fleet import FakeFleet, PresetFleet
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings.snapshots import NOW, config, manifest
from tests.unit.recovery.lost_writes.fake_cluster import FakeCluster

BEHIND_SINCE = f"{NOW:%Y-%m-%dT%H:%M:%SZ}"
COST = "to restore them and discard all writes since the rollback"


def at(*positions: tuple[int, int], reached: str = "") -> dict[str, View]:
    """Return a member view for each (revision, applied index) pair."""
    return {
        name: asked(
            view(name, status=status(name, revision=revision, applied=applied)),
            *PROBES,
            report=f"reached\t{reached}",
        )
        for name, (revision, applied) in zip(NAMES, positions, strict=False)
    }


def backup(revision: int, cluster: int = CLUSTER_ID, hours: int = 1) -> str:
    return f"{revision} {cluster:x} {hours}"


def found(views: dict[str, View], *backups: str) -> ClusterRollback | None:
    manifests = []
    for text in backups:
        revision, cluster, hours = text.split()
        age = timedelta(hours=int(hours))
        manifests.append(manifest(revision=int(revision), cluster_id=cluster, age=age))
    known = [
        *map(mark_from_backup, manifests),
        *marks_from_records(views),
        *members_ahead(views).values(),
    ]
    return compare(views, known)


SAME = [(100, 500)] * 3


@pytest.mark.parametrize(
    ("views", "backups"),
    [
        (at(*SAME), [backup(100), backup(90)]),
        # A backup from before a point-in-time restore has a different cluster ID.
        (at(*SAME), [backup(900, cluster=7)]),
        (at(*SAME, reached=f"{CLUSTER_ID} 100"), []),
        (at(*SAME, reached=f"7 900 {BEHIND_SINCE}"), []),
        (at(*SAME, reached=f"{CLUSTER_ID}"), []),  # truncated record
        (at(*SAME, reached=f"{CLUSTER_ID} 100 2026-1"), []),
        # Followers have not applied everything yet.
        (at((100, 500), (90, 480), (95, 495)), [backup(98)]),
        # The revisions of unreachable members are unknown.
        (
            {
                "etcd01": asked(
                    View(status=status("etcd01", revision=5), healthy=False), *PROBES
                )
            },
            [backup(100)],
        ),
    ],
)
def test_healthy_cluster_is_not_reported_as_rolled_back(
    views: dict[str, View], backups: list[str]
) -> None:
    assert found(views, *backups) is None


@pytest.mark.parametrize(
    ("views", "backups", "furthest", "way"),
    [
        (at(*SAME), [backup(200), backup(150)], 200, "-r200"),
        (at(*SAME, reached=f"{CLUSTER_ID} 200"), [backup(150)], 200, "-r150"),
        (at(*SAME, reached=f"{CLUSTER_ID} 200"), [], 200, "inv snapshot.list"),
        # Clients have continued writing, and new backups have been taken since.
        (
            at(*SAME, reached=f"{CLUSTER_ID} 90 {BEHIND_SINCE}"),
            [backup(80), backup(99, hours=-1)],
            90,
            "-r80",
        ),
        # One member had newer data and has rejoined the others.
        (at((100, 500), (100, 500), (200, 500)), [backup(200)], 200, "-r200"),
        (
            at((200, 501), (100, 500), (100, 500)),
            [],
            200,
            "inv restore --from-member=etcd01",
        ),
    ],
)
def test_rollback_is_detected_and_a_remedy_is_suggested(
    views: dict[str, View], backups: list[str], furthest: int, way: str
) -> None:
    missing = found(views, *backups)
    assert missing
    assert (missing.revision, missing.furthest.revision) == (100, furthest)
    assert plain(missing.reason.hint).endswith(way)


def test_write_during_a_query_is_not_mistaken_for_a_rollback() -> None:
    """A write arrived between reading its two values; soon all members have it."""
    first, later = at((101, 500), (100, 500), (100, 500)), at(*[(105, 505)] * 3)
    assert compare(later, [*members_ahead(first).values()]) is None


def run_with(directory: Path, views: dict[str, View]) -> Run:
    run = Run(directory / "config.yaml")
    run.config = config(directory)
    run._fleet = PresetFleet(views)
    return run


@pytest.mark.parametrize(
    ("positions", "ahead"),
    [
        ([(101, 500), (100, 500)], ["etcd01"]),
        ([(102, 502), (100, 500)], []),
        ([(103, 502), (100, 500)], ["etcd01"]),
        ([(100, 502), (101, 500)], ["etcd02"]),
    ],
)
def test_member_is_ahead_if_it_has_more_revisions_than_entries(positions, ahead):
    assert list(members_ahead(at(*positions))) == ahead


def test_member_of_another_cluster_is_not_ahead() -> None:
    other = view("etcd01", status=status("etcd01", cluster_id=7, revision=900))
    assert members_ahead({"etcd01": view("etcd01"), "etcd02": other}) == {}


@pytest.mark.parametrize(
    ("reached", "marks"),
    [
        ("7 200", [HighWaterMark(7, 200, "record of etcd01")]),
        (f"7 200 {BEHIND_SINCE}", [HighWaterMark(7, 200, "record of etcd01", NOW)]),
        ("7 x", []),
        ("x 200", []),
        ("", []),
    ],
)
def test_only_a_valid_record_is_a_mark(reached, marks) -> None:
    assert marks_from_records(at((1, 1), reached=reached)) == marks


def test_backup_without_a_cluster_id_matches_no_cluster() -> None:
    assert mark_from_backup(manifest()).cluster_id == 0


def mark(revision: int, command: str = "", **known: Any) -> HighWaterMark:
    return replace(HighWaterMark(CLUSTER_ID, revision, "", command=command), **known)


EARLIER = NOW - timedelta(hours=1)


@pytest.mark.parametrize(
    ("marks", "command"),
    [
        ([mark(200), mark(101, "a")], "a"),
        ([mark(200), mark(100, "a")], ""),
        ([mark(200), mark(150, "a", cluster_id=7)], ""),
        ([mark(90, behind_since=NOW), mark(90, "a")], "a"),
        ([mark(90, behind_since=NOW), mark(80, "a")], ""),
        ([mark(200, "data"), mark(200, "backup", taken=NOW)], "backup"),
        ([mark(200), mark(80, "a", taken=EARLIER)], ""),
        (
            [
                mark(95, behind_since=NOW),
                mark(90, behind_since=NOW, fell_to=80),
                mark(80, "a", taken=EARLIER),
            ],
            "",
        ),
    ],
)
def test_only_a_source_with_missing_writes_is_advised(marks, command) -> None:
    assert compare(at(*SAME), marks).command == command


@pytest.mark.parametrize(
    ("best", "others", "advised"),
    [
        (mark(200), [(201, 2, "b"), (202, 3, "b")], 0),
        (mark(200), [(200, 0, "b")], None),
        (mark(200), [(201, 0, "c1")], None),
        (mark(200, taken=EARLIER), [(900, 1, "b")], None),
    ],
)
def test_backup_with_another_id_is_advised_only_if_it_is_newer(best, others, advised):
    own = [
        manifest(revision=revision, age=timedelta(hours=hours), cluster_id=id_)
        for revision, hours, id_ in others
    ]
    expected = "" if advised is None else mark_from_backup(own[advised]).command
    assert compare(at(*SAME), [best], own).command == expected


def find_in(cluster: FakeCluster, *backups: Manifest) -> ClusterRollback | None:
    views = query_members(cluster.run, also=PROBES)
    return find(Repository(cluster.run), views, backups)


def test_last_backup_of_this_machine_is_evidence(cluster: FakeCluster) -> None:
    last = manifest(revision=42, cluster_id="c1")
    LastBackup(store="", manifest=last).try_write(cluster.run.config)
    assert find_in(cluster).furthest == mark_from_backup(last)


def test_scheduled_backup_is_evidence(cluster: FakeCluster) -> None:
    newest = manifest(revision=42, cluster_id="c1")
    for name, backup in (("etcd01", None), ("etcd02", newest)):
        schedule = SimpleNamespace(newest=backup)
        cluster.views[name] = view(name, probed={SCHEDULE: schedule})
    assert find_in(cluster).furthest == mark_from_backup(newest)


@pytest.mark.parametrize(
    ("others", "reads"),
    [
        (view("etcd01"), [("etcd03", rollback.QUICK_SECONDS)]),
        (view("etcd01", healthy=False), []),
    ],
)
def test_stopped_member_is_read_briefly_and_only_with_a_quorum(cluster, others, reads):
    cluster.views = {"etcd01": others, "etcd02": others, "etcd03": silent()}
    cluster.data["etcd03"] = (CLUSTER_ID, "1.2e+06")
    missing = find_in(cluster)
    assert cluster.reads == reads
    assert not reads or missing.furthest.revision == 1_200_000
    assert not reads or missing.command.endswith("`inv restore --from-member=etcd03`")


@pytest.mark.parametrize("is_down", [False, True])
def test_store_is_searched_for_the_missing_writes(cluster, is_down) -> None:
    stored = manifest(revision=150, cluster_id="c1")
    cluster.backups = OpsError("the store is down") if is_down else [stored]
    cluster.views = at(*SAME, reached=f"{CLUSTER_ID} 200")
    expected = "" if is_down else mark_from_backup(stored).command
    assert find_in(cluster).command == expected


def test_views_that_are_older_than_a_backup_are_not_a_rollback(cluster) -> None:
    stale = HostResults(at((40, 5)))
    backups = [manifest(revision=41, cluster_id="c1")]
    assert find(Repository(cluster.run), stale, backups) is None
    assert FellBehind.read(cluster.run.config) is None


def test_record_of_a_rollback_follows_the_highest_mark(cluster: FakeCluster) -> None:
    for revision in (50, 60):
        find_in(cluster, manifest(revision=revision, cluster_id="c1"))
        seen = FellBehind.read(cluster.run.config).furthest
        assert (seen.revision, seen.fell_to, seen.command) == (revision, 41, "")
        assert seen.behind_since


def test_rollback_is_still_reported_after_further_writes(tmp_path: Path) -> None:
    newer = [manifest(revision=200, cluster_id=f"{CLUSTER_ID:x}")]
    behind, further = HostResults(at(*SAME)), HostResults(at(*[(250, 900)] * 3))
    assert find(Repository(run_with(tmp_path, further)), further, newer) is None
    assert find(Repository(run_with(tmp_path, behind)), behind, newer)
    missing = find(Repository(run_with(tmp_path, further)), further, newer)
    assert missing
    assert (
        f"the cluster had reached revision 200 (backup {newer[0].name}), but was"
        " at a lower revision on 20"
    ) in missing.reason.message
    assert missing.reason.hint == f"{COST}: `inv restore {newer[0].name}`"


def test_backup_with_lost_writes_is_kept_and_no_older_one_advised(
    tmp_path: Path,
) -> None:
    older, good, later = (
        manifest(revision=revision, cluster_id=f"{CLUSTER_ID:x}", taken=taken)
        for revision, taken in (
            (100, datetime.now(UTC) - timedelta(hours=2)),
            (200, datetime.now(UTC) - timedelta(hours=1)),
            (400, datetime.now(UTC) + timedelta(minutes=1)),
        )
    )
    behind, further = HostResults(at(*SAME)), HostResults(at(*[(450, 900)] * 3))
    assert find(Repository(run_with(tmp_path, behind)), behind, [older, good])
    backups = [older, good, later]
    keep = KeepSection(last=1)
    store = catalog([], backups, ids=[later.cluster_id])
    health = StoreHealth(store, NO_DAMAGE, {}, later.taken)
    assert effective_retention(config(tmp_path), health, keep).expired_backups == [
        older
    ]
    missing = find(Repository(run_with(tmp_path, further)), further, [older, later])
    assert missing
    assert missing.reason.hint.endswith("`inv snapshot.list`")


@pytest.mark.parametrize(
    ("hours", "address", "is_advised"),
    [(1, "192.0.2.1", True), (9, "192.0.2.1", False), (1, "192.0.2.99", False)],
    ids=["after a restore", "before it", "of another cluster"],
)
def test_the_newest_backup_is_advised_whatever_id_the_cluster_had(
    tmp_path: Path, hours: int, address: str, is_advised: bool
) -> None:
    """The data was lost, and the empty cluster has its original ID again."""
    first = manifest(revision=583, cluster_id=f"{CLUSTER_ID:x}", age=timedelta(hours=5))
    other = manifest(
        revision=10**15,
        cluster_id="b",
        age=timedelta(hours=hours),
        members=[RecordedMember("1", "etcd01", (f"https://{address}:2380",))],
    )
    empty = HostResults(at(*[(12, 20)] * 3))
    for _ in ("seen first", "remembered"):
        missing = find(Repository(run_with(tmp_path, empty)), empty, [first, other])
        assert missing
        assert (
            missing.command
            == f"{COST}: `inv restore {(other if is_advised else first).name}`"
        )


def test_member_data_is_preferred_to_a_backup_with_another_id() -> None:
    views = at((200, 501), (100, 500), (100, 500))
    earlier_cluster = manifest(revision=900, cluster_id="b")
    missing = compare(views, [*members_ahead(views).values()], [earlier_cluster])
    assert missing
    assert missing.command == f"{COST}: `inv restore --from-member=etcd01`"


def test_unreadable_member_data_is_not_set_aside(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    views = {
        **at(*SAME, reached=f"{CLUSTER_ID} 200"),
        "etcd03": asked(hanging(), *PROBES),
    }
    run = run_with(tmp_path, views)
    run._fleet = FakeFleet()
    monkeypatch.setattr(
        "etcdops.remote.cluster.query_members.query_member",
        lambda host, *_: views[host.name],
    )
    monkeypatch.setattr(rollback, "read_data_mark", lambda *_: None)
    with pytest.raises(Refused, match="this member's data may be the only copy"):
        last_copy.refuse_if_last_copy(run, "etcd03")


@pytest.mark.parametrize("needs", [400, 9000])
def test_large_database_gets_a_longer_timeout_and_then_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, needs: int
) -> None:
    """Only the stopped member's 2 GiB database shows that writes are missing."""
    views = {**at(*SAME), "etcd03": asked(View(), *PROBES)}

    def read(script: object, seconds: str, **_: object) -> CommandResult:
        revision = 200 if needs < int(seconds) else ""
        said = f"cluster\t{CLUSTER_ID:x}\nrevision\t{revision}\n"
        return CommandResult(0, said, "", min(needs, int(seconds)))

    host = SimpleNamespace(
        name="etcd03",
        run=lambda script: CommandResult(0, str(2 << 30), "", 0),
        run_with_credentials=read,
    )
    read_data_mark = rollback.read_data_mark
    monkeypatch.setattr(
        rollback, "read_data_mark", lambda _, limit: read_data_mark(host, limit)
    )
    monkeypatch.setattr(
        "etcdops.remote.cluster.query_members.query_member",
        lambda host, *_: views[host.name],
    )
    run = run_with(tmp_path, views)
    run._fleet = FakeFleet()
    warnings: list[str] = []
    monkeypatch.setattr(run.ui, "warn", warnings.append)
    if needs == 400:
        with pytest.raises(Refused, match="this member's data may be the only copy"):
            last_copy.refuse_if_last_copy(run, "etcd03")
        assert not warnings
    else:
        assert not last_copy._after_rollback(Repository(run), "etcd03")
        (warning,) = warnings
        assert "timed out after 1124 s, so it is unknown" in warning


def test_records_that_were_not_queried_are_not_treated_as_empty(tmp_path: Path) -> None:
    views = HostResults({name: view(name) for name in NAMES})
    with pytest.raises(KeyError):
        find(Repository(run_with(tmp_path, views)), views)


def test_backup_detects_a_rollback_from_a_host_record(
    tmp_path: Path, fake_hosts: FakeHosts
) -> None:
    header = {"cluster_id": CLUSTER_ID, "member_id": 1, "revision": 100}
    etcdctl = f"""case "$*" in
        *'endpoint health') echo '[{{"health":true}}]' ;;
        *'endpoint status') echo '{json.dumps([{"Status": {"header": header}}])}' ;;
        *) exit 1 ;;
    esac"""
    host = fake_hosts["etcd01"]
    host.program("etcdctl", etcdctl)
    host.program("systemctl", f"echo {host.process('/opt/etcd/3.6.16/etcd', ['etcd'])}")
    host.put("/var/lib/etcdops/times.reached", f"{CLUSTER_ID} 200\n")
    for name in NAMES[1:]:
        fake_hosts[name].is_reachable = False
    run = fake_hosts.run(config(tmp_path))
    with pytest.raises(OpsError):  # this etcdctl cannot take a snapshot
        backup_task.backup(run)
    seen = FellBehind.read(run.config)
    assert seen
    assert (seen.furthest.revision, seen.furthest.source) == (200, "record of etcd01")


def test_only_the_given_members_are_queried_again(cluster: FakeCluster) -> None:
    del cluster.views["etcd03"]
    backups = [manifest(revision=42, cluster_id="c1")]
    views = query_members(cluster.run, NAMES[:2], also=PROBES)
    assert find(Repository(cluster.run), views, backups)


def test_revision_that_arrives_at_the_timeout_is_used() -> None:
    results = [
        CommandResult(0, f"cluster\tc1\nrevision\t{revision}\n", "", 5)
        for revision in ("", "200")
    ]
    host = SimpleNamespace(
        name="etcd03", run_with_credentials=lambda *_, **__: results.pop()
    )
    assert rollback.read_data_mark(host, 5).revision == 200
    with pytest.raises(OpsError) as failed:
        rollback.read_data_mark(host, 5)
    assert failed.value.host == "etcd03"


def test_database_is_read_with_the_long_timeout_by_default(cluster) -> None:
    assert cluster.run.fleet.on("etcd03", rollback.read_data_mark) is None
    ((_, seconds),) = cluster.reads
    assert seconds >= rollback.READ_SECONDS


@pytest.mark.parametrize(
    ("ahead", "subject"),
    [(("etcd02",), "etcd02 holds"), (("etcd02", "etcd03"), "etcd02, etcd03 hold")],
)
def test_members_that_alone_are_ahead_get_a_conditional_restore_hint(ahead, subject):
    mark = HighWaterMark(1, 50, "etcd02")
    reason = ClusterRollback(41, mark, "`inv restore`", only_on=ahead).reason
    assert reason.message.startswith(f"{subject} different data")
    assert reason.hint.endswith("and writes are missing, `inv restore`")
