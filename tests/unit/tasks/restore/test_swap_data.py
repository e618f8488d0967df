"""The steps that replace a cluster's data, on fake hosts."""

import time
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import ANY, Mock, call, patch

import pytest

from etcdops.errors import HostError, HostsFailed, OpsError
from etcdops.formats.etcd.credentials import Denied
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.releases import BUMP
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.cluster.host_changes import ADOPTED_MARK
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.resources import Enabled, User, WalDir
from etcdops.remote.hosts.tls_stage import TlsStage
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import host_steps, swap_data
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.swap_data import DataSwap
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    peer_url,
    prepared,
    serving,
    status,
    three,
    view,
)
from tests.support.fakes.task_steps import given_run
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import info
from tests.unit.tasks.restore.failing_hosts import Fleet

pytestmark = pytest.mark.usefixtures("no_dependents")

ID = "20261128T160450Z-0badcafe"


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the list that records the actions on the hosts, in order."""
    calls: list[str] = []

    def step(host: Any, name: str, *_: str) -> str:
        calls.append(f"{name} {host.name}")
        return ""

    monkeypatch.setattr(host_steps, "step", step)
    return calls


@pytest.fixture
def swap(calls: list[str], monkeypatch: pytest.MonkeyPatch) -> DataSwap:
    """Return a swap whose new cluster starts healthy and has a new ID."""
    new = HostResults(
        {name: view(name, status=status(name, cluster_id=0xC2)) for name in NAMES}
    )

    def start(run: Run, verbs: Mapping[str, str], *_: object) -> None:
        calls.append(f"start {','.join(verbs)}")

    ui: Any = SimpleNamespace(
        step=lambda text: None, line=lambda text: None, warn=lambda text: None
    )
    run = Run(Path("config.yaml"), ui)
    run.config = config()
    run._fleet = Fleet()  # type: ignore[assignment]
    monkeypatch.setattr(Run, "reconnect", lambda run: None)
    monkeypatch.setattr(swap_data, "start_without_rollback", start)
    monkeypatch.setattr(
        swap_data, "start_members", lambda run, facts, verbs, size: start(run, verbs)
    )
    monkeypatch.setattr(swap_data, "wait_for_quorum", lambda run, names: None)
    monkeypatch.setattr(swap_data, "wait_for_ids", lambda run: new)
    monkeypatch.setattr(swap_data.health_gate, "wait_healthy", lambda run, poll: new)
    monkeypatch.setattr(
        swap_data.compare_data, "query_member_data", lambda *_: SimpleNamespace(hash=1)
    )
    monkeypatch.setattr(swap_data, "check_restored_data", lambda *_, **__: None)
    monkeypatch.setattr(swap_data.host_changes, "push", lambda *_: calls.append("push"))
    monkeypatch.setattr(
        swap_data.host_changes, "record_joined", lambda *_: calls.append("record")
    )
    snapshot = Snapshot("a", Path("a.db"), info(), None)
    return DataSwap(run, OldCluster(three(serving)), snapshot, ID, "token", 5, {})


def on_each(step: str, *names: str) -> list[str]:
    return [f"{step} {name}" for name in names or NAMES]


def test_leader_is_stopped_last_and_the_new_cluster_recorded(
    swap: DataSwap, calls: list[str]
) -> None:
    swap.start_new_cluster()
    assert calls == [
        *on_each("halt", "etcd02", "etcd03", "etcd01"),
        *on_each("swap"),
        "push",
        *on_each("release"),
        f"start {','.join(NAMES)}",
        "record",
    ]


def test_members_start_together_and_only_clean_stops_are_returned(swap, monkeypatch):
    pids = {"etcd01": 701, "etcd02": 702, "etcd03": 0}
    waited = []
    noted = []

    def start(run: Run, verbs: Mapping[str, str], awaited, size: int) -> None:
        waited.append([*awaited])

    monkeypatch.setattr(host_steps, "halt", lambda host, id_: id_ and pids[host.name])
    monkeypatch.setattr(swap_data, "start_without_rollback", start)
    monkeypatch.setattr(
        swap_data, "wait_for_quorum", lambda run, names: waited.append(run and names)
    )
    swap.run.note_dependents = noted.extend
    assert swap.start_new_cluster() == {"etcd01": 701, "etcd02": 702}
    assert waited == [noted, noted] and noted == [*NAMES]


@pytest.mark.parametrize("kept", [(), (7,)])
@pytest.mark.parametrize("has_served", [False, True])
def test_rollback_asks_for_a_restart_if_locks_may_have_changed_since(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch, kept, has_served: bool
) -> None:
    step = (
        (swap_data, "wait_for_ids") if has_served else (swap_data.host_changes, "push")
    )
    monkeypatch.setattr(*step, Mock(side_effect=HostError("down")))
    swap = replace(swap, leases=Mock(kept=kept, catch_up=lambda: False))
    with pytest.raises(OpsError):
        swap.start_new_cluster()
    assert len(swap.run.left_to_do) == bool(kept and has_served)


def test_old_data_is_put_back_if_the_new_cluster_fails(
    swap: DataSwap, calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise HostsFailed([HostError("disk is full", host="etcd02")])

    monkeypatch.setattr(swap_data.host_changes, "push", fail)
    with pytest.raises(HostsFailed) as caught:
        swap.start_new_cluster()
    assert calls[-4:] == [
        *on_each("undo"),
        f"start {','.join(sorted(NAMES, key=lambda name: name == 'etcd01'))}",
    ]
    assert (
        caught.value.hint == "the old data is back, and the old cluster (c1) is serving"
    )


def test_rollback_timeout_depends_on_the_old_data_size(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = []
    monkeypatch.setattr(swap_data, "start_members", lambda *_, size: sizes.append(size))
    old = three(
        lambda name: serving(
            name, view=view(name, status=status(name, db_size=8 << 30))
        )
    )
    replace(swap, old=OldCluster(old))._roll_back()
    assert sizes == [8 << 30]


def test_members_that_still_run_in_the_old_cluster_are_an_error(swap: DataSwap) -> None:
    old = three(
        lambda name: serving(
            name, view=view(name, status=status(name, cluster_id=0xC2))
        )
    )
    with pytest.raises(
        OpsError,
        match=r"nothing was restored: the members are still running in the old cluster"
        r" \(c2\)",
    ):
        replace(swap, old=OldCluster(old)).start_new_cluster()


def test_every_host_is_sealed_before_the_first_commit(
    swap: DataSwap, calls: list[str]
) -> None:
    with patch("etcdops.tasks.restore.swap_data.start_timeline"):
        swap.commit(None, "restore")
    assert calls == [*on_each("seal"), *on_each("commit")]


def test_first_revision_uses_the_hosts_clocks(swap: DataSwap) -> None:
    """The time is the restored cluster's first revision; the local clock is wrong."""
    swap.run.config = config(tls=False)
    for name in NAMES:
        swap.run._clock.record_offset(name, 7200.0)
    new = DataSwap.plan(swap.run, swap.old, swap.snapshot)
    assert ADOPTED_MARK not in new.token  # as the file has no manifest
    ahead = new.revision / 1_000_000 - time.time()
    assert 7190 < ahead < 7201


def test_newest_revision_comes_from_a_backup_or_stopped_member(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        host_steps,
        "stored_revision",
        lambda host, size: size + {"etcd02": 90}.get(host.name, 0),
    )
    stored = [
        snapshots.manifest(cluster=name, revision=revision)
        for name, revision in (("etcd-cluster", 70), ("b", 99))
    ]
    assert swap_data.newest_revision(swap.run, stored, {}) == 70
    assert swap_data.newest_revision(swap.run, stored, swap.old.facts) == 90


def test_restore_command_has_the_member_and_revision_flags(swap: DataSwap) -> None:
    urls = ",".join(f"{name}={peer_url(name)}" for name in NAMES)
    assert swap._restore_command("etcd02") == [
        "/opt/etcd/3.6.16/etcdutl",
        "--name=etcd02",
        f"--initial-cluster={urls}",
        "--initial-cluster-token=token",
        "--initial-advertise-peer-urls=https://192.0.2.12:2480",
        "--bump-revision=5",
        "--mark-compacted",
    ]


def test_timeline_is_recorded_between_the_seals_and_the_commits(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch
) -> None:
    done: list[object] = []
    monkeypatch.setattr(
        host_steps, "step", lambda host, *args: done.append((host.name, *args))
    )
    swap_data.set_old_data_aside(swap.run, ID, ["etcd02"], lambda: done.append("hook"))
    assert done == [("etcd02", "seal", ID), "hook", ("etcd02", "commit", ID)]
    done.clear()
    swap_data.roll_back_data(swap.run, ID)
    assert done == [(name, "undo", ID) for name in NAMES]


@pytest.mark.parametrize(("ended", "expected"), [(set(), 7), ({1}, None)])
def test_manifests_hash_is_ignored_only_if_leases_were_ended(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch, ended: set[int], expected
) -> None:
    manifest = snapshots.manifest(hash=7, keys=3)
    snapshot = replace(swap.snapshot, manifest=manifest)
    compared = []
    monkeypatch.setattr(
        swap_data,
        "check_restored_data",
        lambda _, used, *__, **___: compared.append(used),
    )
    replace(swap, snapshot=snapshot, leases=Mock(ended=ended))._check(swap.run, {})
    assert [(used.hash, used.keys) for used in compared] == [(expected, 3)]


@pytest.mark.parametrize("bump", [0, 5])
def test_restored_data_is_compared_with_the_manifest(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch, bump: int
) -> None:
    manifest = snapshots.manifest()
    swap = replace(swap, bump=bump, snapshot=replace(swap.snapshot, manifest=manifest))
    checks = Mock()
    monkeypatch.setattr(swap_data.health_gate, "wait_healthy", checks.health)
    monkeypatch.setattr(swap_data, "check_restored_data", checks.data)
    monkeypatch.setattr(
        swap_data.compare_data,
        "query_member_data",
        lambda host, *args: SimpleNamespace(hash=(host.name, *args)),
    )
    monkeypatch.setattr(swap.run.ui, "warn", checks.warn)
    swap.start_new_cluster()
    checks.warn.assert_not_called()
    (run,), options = checks.health.call_args
    assert run.names == [*NAMES]
    assert options == {"poll": swap_data.health_gate.query_ignoring_alarms}
    (by_member, *expected), options = checks.data.call_args
    assert (expected, options) == ([manifest, swap.revision], {"bumped": bump > 0})
    assert [data.hash for data in by_member.values()] == [
        (name, swap.revision, swap.snapshot.info.size) for name in NAMES
    ]


def test_newest_revision_is_zero_without_any_data(swap: DataSwap) -> None:
    assert swap_data.newest_revision(swap.run, [], {}) == 0


@pytest.fixture
def done(swap: DataSwap, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Record the actions of ``swap`` with their arguments. Hosts appear as names."""
    done = Mock()
    done.step.return_value = ""
    monkeypatch.setattr(swap_data, "OutgoingFile", str)

    def by_name(action: Mock):
        return lambda host, *args: action(host.name, *args)

    swap.run.fleet.host = lambda name: SimpleNamespace(name=name, member=f"[{name}]")
    swap.run.ui.transfer = lambda label: nullcontext("progress")
    swap.run.ui.warn = done.warn
    monkeypatch.setattr(Run, "reconnect", lambda run: done.reconnect())
    monkeypatch.setattr(host_steps, "step", by_name(done.step))
    monkeypatch.setattr(host_steps, "stage", by_name(done.stage))
    monkeypatch.setattr(swap_data, "raise_raft_index", by_name(done.raise_index))
    monkeypatch.setattr(swap_data.host_changes, "push", done.push)
    monkeypatch.setattr(swap_data.host_changes, "test_config", done.test_config)
    monkeypatch.setattr(swap_data.desired, "wal_path", lambda *args: args)
    monkeypatch.setattr(DataSwap, "_check", done.check)
    monkeypatch.setattr(DataSwap, "_record_pods", done.record_pods)
    monkeypatch.setattr(swap_data, "start_without_rollback", done.start_new)
    monkeypatch.setattr(swap_data, "start_old_members", done.start)
    for name in ("wait_for_ids", "record_joined", "start_timeline"):
        monkeypatch.setattr(swap_data, name, getattr(done, name))
    return done


def steps(*args: str, names: Sequence[str] = NAMES) -> list[object]:
    return [call.step(name, *args) for name in names]


EARLY, LATE = Mock(resource=User()), Mock(resource=Enabled())


@pytest.mark.parametrize(
    ("has_users", "has_quorum", "auth_is_on", "raises_index"),
    [
        (False, True, False, False),
        (False, True, True, True),
        (False, False, True, False),
        (True, False, False, True),
    ],
)
def test_snapshot_is_staged_without_stopping_the_old_cluster(
    swap, done, monkeypatch, has_users, has_quorum, auth_is_on, raises_index
) -> None:
    """The Raft index is raised if a client may still have an authentication token."""
    run, old = swap.run, swap.old if has_quorum else OldCluster(three(prepared))
    swap = replace(swap, old=old, changes={"etcd02": [EARLY, LATE]})
    users = {swap.snapshot.path: Mock(users=["root"] * has_users)}
    monkeypatch.setattr(swap_data, "users_in", users.get)
    monkeypatch.setattr(
        swap_data.auth_state, "is_known_to_be_on", given_run(run, lambda: auth_is_on)
    )
    monkeypatch.setattr(Run, "now", lambda run: datetime.fromtimestamp(7, UTC))
    swap.prepare()
    assert done.mock_calls == [
        call.push(run, {"etcd02": [EARLY]}, old.facts),
        call.test_config(run, swap.changes),
        *(
            call.stage(
                name,
                ID,
                swap.snapshot.info,
                str(swap.snapshot.path),
                (f"[{name}]", old.facts[name]),
                swap._restore_command(name),
                "progress",
            )
            for name in NAMES
        ),
        *(call.raise_index(name, ID, 7_000_000) for name in NAMES if raises_index),
    ]


@pytest.mark.parametrize("broken", [(), ("etcd01",)])
def test_staged_data_is_deleted_after_ctrl_c(swap, done, broken) -> None:
    swap.run.fleet.broken = broken
    done.stage.side_effect = KeyboardInterrupt
    with pytest.raises(KeyboardInterrupt):
        swap.prepare()
    assert done.mock_calls[3:] == [
        call.reconnect(),
        *steps("undo", ID, names=NAMES[len(broken) :]),
        *[call.warn(ANY)] * len(broken),
    ]


@pytest.mark.parametrize("is_kubeadm", [False, True])
def test_new_cluster_is_recorded_only_after_it_is_verified(
    swap, done, monkeypatch, is_kubeadm: bool
) -> None:
    monkeypatch.setattr(OldCluster, "is_kubeadm", is_kubeadm)
    monkeypatch.setattr(Run, "without_password", lambda run: "by certificate")
    replace(swap, changes={"etcd02": [EARLY, LATE]}).start_new_cluster()
    views = done.wait_for_ids.return_value
    assert done.mock_calls == [
        *steps("halt", ID, names=["etcd02", "etcd03", "etcd01"]),
        *steps("swap", ID),
        call.push(swap.run, {"etcd02": [LATE]}),
        *steps("release"),
        call.start_new(
            "by certificate",
            dict.fromkeys(NAMES, "start"),
            ANY,
            swap.snapshot.info.size,
        ),
        call.wait_for_ids("by certificate"),
        call.check("by certificate", views),
        call.record_pods(views)
        if is_kubeadm
        else call.record_joined(swap.run, swap.old.facts, views, "token"),
    ]


FAILURE = HostsFailed([HostError("disk is full", host="etcd02")])


@pytest.mark.parametrize(
    "error", [FAILURE, Denied("rejected"), OpsError("differs"), KeyboardInterrupt()]
)
def test_any_error_in_the_new_cluster_puts_the_old_data_back(swap, done, error) -> None:
    done.check.side_effect = error
    with pytest.raises(
        OpsError if isinstance(error, Denied) else type(error)
    ) as caught:
        swap.start_new_cluster()
    assert done.mock_calls[-5:] == [
        call.reconnect(),
        *steps("undo", ID),
        call.start(swap.run, swap.old, swap.old.running),
    ]
    if isinstance(error, OpsError):
        assert caught.value.reasons == error.reasons
        assert caught.value.hint.startswith("the old data is back")
        assert ("password" in caught.value.hint) is isinstance(error, Denied)


@pytest.mark.parametrize(
    ("host", "broken", "start_error", "started", "outcome"),
    [
        (serving, ("etcd02",), None, ["etcd03", "etcd01"], "`inv restore-undo`"),
        (serving, (), FAILURE, ["etcd02", "etcd03", "etcd01"], "`inv status`"),
        (prepared, (), None, [], "no member is running"),
    ],
)
def test_rollback_starts_only_members_that_ran_and_have_their_data_back(
    swap, done, host, broken, start_error, started: list[str], outcome: str
) -> None:
    swap.run.fleet.broken = broken
    done.start.side_effect = start_error
    assert outcome in replace(swap, old=OldCluster(three(host)))._roll_back()
    done.start.assert_called_once_with(swap.run, ANY, started)
    assert done.warn.called is bool(broken or start_error)


@pytest.mark.parametrize("edit", ["", "keys", "leases"])
def test_commit_records_the_timeline_of_the_unedited_snapshot(swap, done, edit) -> None:
    """The new timeline's WAL continues that snapshot only if nothing was edited."""
    source = Mock(sha256="edited" if edit == "keys" else swap.snapshot.info.sha256)
    leases = Mock(ended={7} if edit == "leases" else set())
    swap = replace(swap, source=source, last_entry=9, leases=leases)
    swap.commit("repository", "recover")
    assert swap.run.restored_file == swap.snapshot.path
    first_revision = 0 if edit else swap.revision
    assert done.mock_calls == [
        *steps("seal", ID),
        call.start_timeline("repository", "recover", source, 9, first_revision),
        *steps("commit", ID),
    ]


def test_restore_stays_unfinished_while_the_old_data_is_unsaved(swap, done) -> None:
    swap = replace(swap, is_unsaved=True)
    swap.start_new_cluster()
    assert done.mock_calls[3:6] == steps("swap", ID, "unsaved")
    swap.commit("repository", "restore")
    assert done.mock_calls[-3:] == steps("set_aside", ID)


def test_failed_seal_neither_commits_nor_rolls_back(swap, done) -> None:
    swap.run.fleet.broken = ("etcd03",)
    with pytest.raises(HostsFailed) as caught:
        swap.commit("repository", "restore")
    assert done.mock_calls == steps("seal", ID, names=NAMES[:2])
    assert [reason.host for reason in caught.value.reasons] == ["etcd03"]
    assert caught.value.hint


@pytest.mark.parametrize(("raw", "flags"), [(False, []), (True, ["--skip-hash-check"])])
def test_hash_check_is_skipped_only_for_a_raw_database(swap, raw, flags) -> None:
    swap.run.config = config(tls=False)
    swap = replace(swap, bump=0, snapshot=Mock(info=Mock(raw=raw)))
    assert swap._restore_command("etcd02")[4:] == [
        "--initial-advertise-peer-urls=http://192.0.2.12:2480",
        *flags,
    ]


FUTURE = 1 << 60  # a revision that exceeds the time in microseconds


@pytest.mark.parametrize("highest", ["cluster", "known", "snapshot"])
@pytest.mark.parametrize("version", ["3.4.23", "3.6.16"])
def test_first_revision_exceeds_every_known_one_if_etcd_can_bump_it(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch, highest: str, version: str
) -> None:
    revisions = {"cluster": 1, "known": 1, "snapshot": 1, highest: FUTURE}
    swap.run.config = config(version)
    monkeypatch.setattr(OldCluster, "revision", revisions["cluster"])
    monkeypatch.setattr(swap_data.host_changes, "desired_states", lambda *_: {})
    data = Mock(info=Mock(revision=revisions["snapshot"], stored_revision=1))
    new = DataSwap.plan(swap.run, swap.old, swap.snapshot, revisions["known"], data)
    assert new.bump == (FUTURE + BUMP - 1 if version == "3.6.16" else 0)


@pytest.mark.parametrize("in_container", [False, True])
def test_hosts_are_planned_as_new_members_without_a_wal_directory(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch, in_container: bool
) -> None:
    run = swap.run
    fact = serving(runtime=Mock(in_container=in_container))
    old = OldCluster(HostResults({"etcd01": fact}))
    stopped = replace(fact.unit, active="inactive", pid=0)
    new_host = replace(fact, identity={}, view=View(), unit=stopped)
    want = DesiredHost(run.config, run.config.members[0], new_host, "new")
    parts = Mock()
    parts.token.return_value = "new"
    parts.states.return_value = {"etcd01": want}
    parts.stage.return_value = TlsStage.BOTH
    parts.resources.return_value = [User(), WalDir("/wal")]
    monkeypatch.setattr(swap_data.host_changes, "new_token", parts.token)
    monkeypatch.setattr(swap_data.host_changes, "desired_states", parts.states)
    monkeypatch.setattr(swap_data.tls_stage, "after_restore", parts.stage)
    monkeypatch.setattr(swap_data.desired, "resources", parts.resources)
    monkeypatch.setattr(swap_data, "diff", lambda *args: args)
    source = replace(
        swap.snapshot, manifest=snapshots.manifest(token="old"), last_entry=9
    )
    new = DataSwap.plan(run, old, source, data=swap.snapshot, leases=parts.leases)
    groups = [swap_data.desired.release] * in_container
    assert parts.mock_calls == [
        call.token(run.config, old.facts, source.manifest.token),
        call.states(run, {"etcd01": new_host}, "new"),
        call.stage(new_host, True),
        call.resources(replace(want, stage=TlsStage.BOTH), *groups),
    ]
    changes = {"etcd01": ([User()], fact)}
    assert new == DataSwap(
        run,
        old,
        swap.snapshot,
        new.id,
        "new",
        new.bump,
        changes,
        source.manifest,
        9,
        parts.leases,
    )


def test_leader_is_stopped_only_once_all_followers_have_stopped(swap) -> None:
    swap.run._fleet = fleet = Mock(**{"all.return_value": {}})
    swap._stop_old_cluster()
    rounds = [names for (_, names), _ in fleet.all.call_args_list]
    assert rounds == [["etcd02", "etcd03"], ["etcd01"]]


def test_restore_id_has_the_time_in_utc(swap, monkeypatch) -> None:
    now = {UTC: datetime(2026, 11, 28, 16, 4, 50, tzinfo=UTC)}
    monkeypatch.setattr(swap_data, "datetime", Mock(now=now.get))
    monkeypatch.setattr(swap_data.host_changes, "desired_states", lambda *_: {})
    new = DataSwap.plan(swap.run, swap.old, swap.snapshot)
    assert new.id == f"20261128T160450Z-{swap.snapshot.fingerprint}"
