"""restore and restore-undo on fake hosts, especially after an interruption."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from inspect import unwrap
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, call

import pytest

from etcdops import paths
from etcdops.cli.tasks import ns
from etcdops.errors import (
    ConnectionLost,
    HostError,
    HostsFailed,
    Refused,
    Unhealthy,
    UsageError,
)
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.host_results import HostResults
from etcdops.recovery.execution import executor, restored_snapshot
from etcdops.recovery.execution.restored_snapshot import snapshot_at
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.facts import HostFacts, PathFact
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import (
    interrupted,
    old_cluster,
    request,
    rescue,
    restore,
    summary,
    swap_data,
)
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.swap_data import DataSwap
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    serving,
    status,
    three,
    view,
    with_restores,
)
from tests.support.builders.host_wals import set_members
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings import snapshots
from tests.unit.tasks.restore.failing_hosts import Fleet
from tests.unit.tasks.restore.no_applications import NoApplications

pytestmark = pytest.mark.usefixtures("no_dependents")

restore_task = unwrap(ns["restore"].body)
SHA = "0badcafe"
ID = f"20261128T160450Z-{SHA}"


class Started(Exception):
    """Raised by a fake to signal that a new restore has started."""


@pytest.fixture
def output() -> list[str]:
    return []


@pytest.fixture
def run(output: list[str]) -> Run:
    ui: Any = SimpleNamespace(
        step=lambda text: None,
        line=output.append,
        result=output.append,
        warn=output.append,
    )
    run = Run(Path("config.yaml"), ui, yes=True)
    run.config = config()
    return run


@pytest.fixture
def restore_again(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[..., None]:
    """Return a function that runs restore on hosts in the given states.

    Its ``sha`` is the snapshot's checksum, and ``unhealthy`` is the reason why the
    members are not serving.
    """

    def restore_again(
        restores: Mapping[str, RestoreState],
        facts: Mapping[str, HostFacts] | None = None,
        sha: str = SHA,
        unhealthy: str = "",
        passes_check: bool = False,
        **source_flags: str,
    ) -> None:
        source = Snapshot("asked", Path(), SimpleNamespace(sha256=sha), None)

        def wait_for_quorum(run: Run, names: Sequence[str]) -> None:
            if unhealthy:
                raise Unhealthy(unhealthy)

        def check(*_: object) -> None:
            if not passes_check:
                raise Started

        def set_old_data_aside(run: Run, id_: str, names: Sequence[str], **_) -> None:
            output.append(f"{id_} set aside on {names}")

        monkeypatch.setattr(
            old_cluster,
            "read",
            lambda run: OldCluster(with_restores(facts or three(serving), restores)),
        )
        monkeypatch.setattr(swap_data, "set_old_data_aside", set_old_data_aside)
        monkeypatch.setattr(interrupted.late_rescue, "store_and_finish", Mock())
        backups = SimpleNamespace(
            run=run,
            repository=Repository(
                run, store=LocalStore(Path("/nowhere")), is_optional=True
            ),
            on_hosts={},
            work=Path(),
            find=lambda stored: source,
            identify=lambda snapshot: snapshot,
        )
        monkeypatch.setattr(request, "latest_in_store", lambda *_: source)
        monkeypatch.setattr(request, "without_wal", lambda *_: source)
        monkeypatch.setattr(interrupted, "start_timeline", lambda *_: None)
        monkeypatch.setattr(
            restore.post_restore,
            "finish_interrupted",
            lambda *_: output.append("the last steps"),
        )
        monkeypatch.setattr(
            restore, "open_backups", lambda *_, **__: nullcontext(backups)
        )
        monkeypatch.setattr(restore.restore_preflight, "check", check)
        monkeypatch.setattr(restore.ApplicationCutover, "plan", NoApplications)
        monkeypatch.setattr(swap_data, "wait_for_quorum", wait_for_quorum)
        restore_task(run, **source_flags or {"snapshot": "latest"})

    return restore_again


SWAPPED = RestoreState(swapped=(ID,))
SEALED = RestoreState(swapped=(ID,), sealed=(ID,))
BLOCKED = RestoreState(swapped=(ID,), blocked_by=ID)
FINISHED = [
    f"{ID} set aside on {list(NAMES)}",
    f"restore {ID} was interrupted in its last step and is now complete",
]
SUCCEEDED = {
    "sealed": dict.fromkeys(NAMES, SEALED),
    "sealed on one": {**dict.fromkeys(NAMES, SWAPPED), "etcd01": SEALED},
    "recorded": dict.fromkeys(NAMES, SWAPPED),
}
HAS_COMMITTED = {
    **dict.fromkeys(NAMES, SEALED),
    "etcd01": RestoreState(set_aside=(ID,)),
}


@pytest.mark.parametrize("case", SUCCEEDED)
def test_restore_that_had_succeeded_is_finished(
    restore_again: Callable[..., None], output: list[str], case: str
) -> None:
    restore_again(SUCCEEDED[case])
    assert output == [*FINISHED, "the last steps"]


def test_file_named_like_a_member_is_treated_as_a_snapshot(
    restore_again: Callable[..., None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("etcd01").touch()
    with pytest.raises(Started):
        restore_again({}, snapshot="etcd01")


def test_member_blocked_by_another_restore_is_not_restored(
    restore_again: Callable[..., None], output: list[str]
) -> None:
    with pytest.raises(Refused, match=f"restore {ID} was interrupted") as caught:
        restore_again({"etcd02": BLOCKED}, from_member="etcd02")
    assert caught.value.hint.startswith("`inv restore-undo`")
    assert output == []


@pytest.mark.parametrize("case", SUCCEEDED)
def test_different_snapshot_needs_a_second_run(
    restore_again: Callable[..., None], output: list[str], case: str
) -> None:
    with pytest.raises(
        Refused, match=r"asked was not restored, .* used a different snapshot"
    ) as caught:
        restore_again(SUCCEEDED[case], sha="ffffffff")
    assert output == FINISHED
    assert caught.value.hint.startswith("to restore it, run the same command again")


def test_slow_member_does_not_start_a_second_restore(
    restore_again: Callable[..., None], output: list[str]
) -> None:
    with pytest.raises(Unhealthy, match="etcd03: starts"):
        restore_again(HAS_COMMITTED, unhealthy="etcd03: starts")
    assert output == [FINISHED[0].replace("'etcd01', ", ""), FINISHED[1]]


def test_recorded_restore_is_kept_if_a_member_is_slow(
    restore_again: Callable[..., None], output: list[str]
) -> None:
    with pytest.raises(Unhealthy, match="etcd03: starts") as caught:
        restore_again(SUCCEEDED["recorded"], unhealthy="etcd03: starts")
    assert output == []
    assert (
        f"run the same command again to complete restore {ID}; or `inv restore-undo`"
    ) in caught.value.hint


NOT_SUCCEEDED = {
    "one was not recorded": ({}, serving("etcd02", identity={})),
    "one is kept from starting": ({"etcd02": BLOCKED}, serving("etcd02")),
    "one has its old data back": ({"etcd02": RestoreState()}, serving("etcd02")),
    "nothing was interrupted": (
        dict.fromkeys(NAMES, RestoreState()),
        serving("etcd02"),
    ),
}


@pytest.mark.parametrize("case", NOT_SUCCEEDED)
def test_restore_that_had_not_succeeded_starts_over(
    restore_again: Callable[..., None], output: list[str], case: str
) -> None:
    restores, fact = NOT_SUCCEEDED[case]
    with pytest.raises(Started):
        restore_again(
            {**dict.fromkeys(NAMES, SWAPPED), **restores}, three(serving, fact)
        )
    assert output == []


@pytest.mark.parametrize(
    ("at", "revision"),
    [("half past two", None), ("", None), (None, "x"), ("14:31", "4711")],
)
def test_invalid_target_is_refused_before_contacting_hosts(
    run: Run, at: str | None, revision: str | None
) -> None:
    run._fleet = None
    with pytest.raises(UsageError, match=r"--at|--revision"):
        restore_task(run, at=at, revision=revision)


def test_future_time_is_judged_by_the_hosts_clocks(run: Run) -> None:
    """The control machine's clock may be hours behind."""
    run._fleet = PresetFleet({})
    with pytest.raises(UsageError, match="in the future"):
        restore_task(run, at="2999-01-01 14:31")


def test_relative_time_is_refused_when_resuming(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the command is repeated, the time may fall after the unwanted change."""
    run._fleet = PresetFleet({})
    old = OldCluster(with_restores(three(serving), dict.fromkeys(NAMES, BLOCKED)))
    monkeypatch.setattr(old_cluster, "read", lambda run: old)
    with pytest.raises(UsageError, match="--at=10m now refers to a later time"):
        restore_task(run, at="10m")


def test_dry_run_finishes_nothing(
    run: Run, restore_again: Callable[..., None], output: list[str]
) -> None:
    run.dry_run = True
    restore_again(SUCCEEDED["sealed"])
    assert "\n".join(output).splitlines() == [
        f"{name}  set aside the old data that restore {ID} replaced" for name in NAMES
    ]


# restore-undo


@pytest.fixture
def undo(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[..., None]:
    """Return a function that runs restore-undo while the given hosts fail."""

    def undo(*broken: str) -> None:
        def start_members(
            run: Run, facts: object, verbs: Mapping[str, str], size: int
        ) -> None:
            assert size == 8 << 30
            output.append(f"started {list(verbs)}")

        run._fleet = Fleet(*broken)  # type: ignore[assignment]
        restores = dict.fromkeys(NAMES, SWAPPED)
        monkeypatch.setattr(
            old_cluster,
            "read",
            lambda run: OldCluster(with_restores(three(serving), restores)),
        )
        monkeypatch.setattr(
            swap_data.host_steps,
            "step",
            lambda host, name, id_: output.append(f"{host.name} {name}"),
        )
        monkeypatch.setattr(
            interrupted,
            "read_facts",
            lambda host: serving(host.name, database_size=8 << 30, running={}),
        )
        monkeypatch.setattr(swap_data, "start_members", start_members)
        monkeypatch.setattr(
            swap_data,
            "wait_for_quorum",
            lambda run, names: output.append(f"healthy {names}"),
        )
        interrupted.undo(run)

    return undo


def test_undo_puts_the_old_data_back_and_starts_its_members(
    undo: Callable[..., None], output: list[str]
) -> None:
    undo()
    names = list(NAMES)
    assert output[3:] == [
        f"started {names}",
        f"healthy {names}",
        "the old data is back: 3 members healthy",
    ]


def test_undo_starts_the_other_members_if_a_host_fails(
    undo: Callable[..., None], output: list[str]
) -> None:
    with pytest.raises(HostsFailed) as caught:
        undo("etcd03")
    others = ["etcd01", "etcd02"]
    assert output == [
        "etcd01 undo",
        "etcd02 undo",
        f"started {others}",
        f"healthy {others}",
    ]
    assert [str(error) for error in caught.value.reasons] == [
        "etcd03: No space left on device"
    ]
    assert caught.value.hint.startswith(
        "etcd01, etcd02: the old data is back, and etcd was started; fix the error,"
        " then finish with `inv restore-undo`"
    )


@pytest.mark.parametrize("state", [RestoreState(), BLOCKED])
def test_failure_before_the_stop_reports_that_nothing_changed(
    run: Run,
    restore_again: Callable[..., None],
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
    state: RestoreState,
) -> None:
    def plan(*_: object) -> DataSwap:
        nothing: Any = None
        with DataSwap(run, nothing, nothing, ID, "", 0, {}).discard_on_error():
            raise Started

    run._fleet = Fleet()  # type: ignore[assignment]
    monkeypatch.setattr(Run, "reconnect", lambda run: None)
    monkeypatch.setattr(swap_data.host_steps, "step", lambda *_: None)
    monkeypatch.setattr(restore, "show_summary", lambda *_: None)
    monkeypatch.setattr(interrupted, "_undo", lambda run, id_: ([], None))
    monkeypatch.setattr(restore.certificates, "issue", lambda *_, **__: None)
    monkeypatch.setattr(restore, "swap_plan_lines", lambda *_: [])
    monkeypatch.setattr(restore.DataSwap, "plan", plan)
    with pytest.raises(Started):
        restore_again(dict.fromkeys(NAMES, state), passes_check=True)
    assert output == ["deleted the staged files; nothing was restored"]


@pytest.mark.parametrize(
    ("states", "saved"),
    [
        ((SWAPPED, SWAPPED, SWAPPED), True),
        # Killed after two hosts were unblocked; those hosts then boot.
        ((SWAPPED, SWAPPED, BLOCKED), True),
        ((BLOCKED, BLOCKED, BLOCKED), False),
        # Killed while the members were being stopped.
        ((BLOCKED, RestoreState(), RestoreState()), False),
    ],
)
def test_data_that_may_have_been_served_is_saved_before_undo(
    run: Run,
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
    states: Sequence[RestoreState],
    saved: bool,
) -> None:
    old = OldCluster(
        with_restores(three(serving), dict(zip(NAMES, states, strict=True)))
    )
    monkeypatch.setattr(
        interrupted, "save_last_snapshot", lambda *_: output.append("saved")
    )
    monkeypatch.setattr(interrupted, "_undo", lambda run, id_: ([], None))
    interrupted.undo_before_restore(Backups(Repository(run), Path()), old)
    assert output == (["saved"] if saved else [])


def test_pki_directory_is_checked_again_after_the_prompt(
    run: Run,
    restore_again: Callable[..., None],
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It may have been replaced, and new certificates would lock out all clients."""
    other = Refused(
        "ca.pem does not contain the CA in pki.dir", kind="pki-of-other-cluster"
    )
    monkeypatch.setattr(restore, "show_summary", lambda *_: None)
    monkeypatch.setattr(
        restore.restore_preflight, "data_cannot_be_replaced", lambda *_: [other]
    )
    monkeypatch.setattr(restore, "swap_plan_lines", lambda *_: [])
    monkeypatch.setattr(
        restore.certificates, "issue", lambda *_, **__: output.append("issued")
    )
    with pytest.raises(Refused) as caught:
        restore_again(dict.fromkeys(NAMES, RestoreState()), passes_check=True)
    assert list(caught.value.reasons) == [other]
    assert output == []


NAME = snapshots.NAMES[-1]
NOW = 1_795_381_801_482_113  # a revision after a restore


@pytest.fixture
def chosen(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that chooses the source of a revision.

    It returns the backup's name ('' for the running cluster) and the snapshot.
    """

    def choose(
        wanted: int, present: int, *backups: tuple[str, int], raw: bool = False
    ) -> tuple[str, Snapshot]:
        manifests = [
            # Use rescue backups, so that no WAL is tried.
            snapshots.manifest(
                cluster="etcd-cluster",
                cluster_id=id_,
                revision=revision,
                purpose="rescue",
            )
            for id_, revision in backups
        ]
        path = snapshots.put(tmp_path / "source.db", snapshots.content(NAME))
        source = Snapshot("source", path, verify_snapshot(path, raw=raw), None)
        asked = [""]

        def find(backups: Backups, stored: Backup) -> Snapshot:
            asked[0] = stored.word
            return source

        def take(run: Run, views: object, target: Path) -> Manifest:
            snapshots.put(target, path.read_bytes())
            return snapshots.manifest()

        def rewind(sites: object, later: Snapshot, revision: int) -> object:
            info = replace(snapshots.info(NAME), revision=revision)
            return SavedData(path, info, 1, "3.6.16"), 0

        monkeypatch.setattr(restored_snapshot, "rewind", rewind)
        monkeypatch.setattr(Backups, "find", find)
        monkeypatch.setattr(executor.create, "snapshot_best_effort", take)
        answer = view(status=status(cluster_id=0xB, revision=present))
        set_members(monkeypatch, *[answer] * bool(present))
        run = Run(tmp_path / "config.yaml", _fleet=PresetFleet({}))
        run.config = config()
        store: Any = SimpleNamespace(
            manifests=lambda: manifests,
            add=lambda _, added, __: added,
            where="store",
            files=lambda directory: {},
            damaged=[],
            skipped={},
            denied={},
            protected=set(),
            archived={},
            batch_size=32,
        )
        (tmp_path / "work").mkdir()
        chosen = Backups(Repository(run, "b", store), tmp_path / "work")
        moment = AtRevision(wanted, Backup("source") if raw else None)
        snapshot = snapshot_at(chosen, moment)
        return asked[0], snapshot

    return choose


def test_raw_database_is_still_marked_raw_after_a_rewind(chosen: Any) -> None:
    """Some damage cannot be detected in a raw database, so the user is warned."""
    assert chosen(5, 99, raw=True)[1].info.raw


# Each case has the revision of the running cluster b, the backups as (cluster ID,
# revision), and the revision of the chosen backup.
CASES = {
    "the first after it": (99, [("b", 60), ("b", 40)], 40),
    "only in the running cluster": (99, [("b", 4)], None),
    "from before a restore": (NOW + 9, [("b", NOW + 5), ("a", 50)], 50),
    "from before a redeploy": (99, [("a", 50)], None),
    "from before a redeploy, not reached since": (4, [("a", 50)], 50),
    "no member runs": (0, [("a", 50)], 50),
}


@pytest.mark.parametrize(("present", "backups", "expected"), CASES.values(), ids=CASES)
def test_source_that_contains_the_revision_is_chosen(
    chosen: Any, present: int, backups: list[tuple[str, int]], expected: int | None
) -> None:
    name, snapshot = chosen(5, present, *backups)
    assert name.endswith(f"-r{expected}-rescue" if expected else "")
    assert bool(name) == bool(expected)
    assert snapshot.info.revision == 5


def test_revision_on_an_earlier_timeline_gives_a_warning(
    chosen: Any, capsys: Any
) -> None:
    chosen(5, 4, ("a", 50))
    assert (
        "warning: that point is on timeline a, which is not the current one"
        in capsys.readouterr().err
    )


def test_rewind_without_a_wal_warns_that_users_are_not_reverted(
    chosen: Any, capsys: Any
) -> None:
    chosen(5, 99)
    said = capsys.readouterr().err
    assert "warning: only the keys are reverted; users, roles" in said
    assert "-rescue.db in store" in said  # saved before the history is compacted


def test_plan_is_deterministic(run: Run, tmp_path: Path) -> None:
    """A dry run must print the same plan as the restore, despite the random token."""
    run.config = config(tls=False)
    path = snapshots.put(tmp_path / "a.db", snapshots.content("3.6.16"))
    snapshot = Snapshot("a", path, verify_snapshot(path), None)
    conf = {paths.CONF: PathFact("file", 0o640, "root:etcd")}
    old = OldCluster(three(lambda name: serving(name, paths=conf)))
    lines = summary.swap_plan_lines(run, old, snapshot)
    assert any("cluster-token" in line for line in lines), lines
    assert lines == summary.swap_plan_lines(run, old, snapshot)


def test_latest_fails_without_a_warning_if_the_store_is_down(
    restore_again: Callable[..., None],
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def files(*_: object) -> None:
        raise HostError("the store is away")

    monkeypatch.setattr(LocalStore, "files", files)
    with pytest.raises(HostError, match="the store is away"):
        restore_again({})
    assert output == []


@pytest.mark.parametrize(
    ("failure", "stops"),
    [(ConnectionLost("is gone"), True), (HostError("has damaged pages"), False)],
)
def test_final_snapshot_is_skipped_only_on_a_permanent_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failure: HostError, stops: bool
) -> None:
    run = Run(tmp_path / "config.yaml")
    backups = SimpleNamespace(run=run, work=tmp_path)
    failing = Mock(side_effect=HostsFailed([failure]))
    monkeypatch.setattr(create, "snapshot_best_effort", failing)
    with pytest.raises(HostsFailed) if stops else nullcontext():
        rescue.save_last_snapshot(backups, OldCluster(HostResults(three(serving))))
    unsaved = [", ".join(NAMES) in todo.message for todo in run.left_to_do]
    assert unsaved == ([] if stops else [True])


def test_failed_post_restore_backup_reports_its_cause(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    afterwards = restore.post_restore
    failure = HostsFailed([HostError("etcd does not tell its status", host="etcd01")])
    monkeypatch.setattr(afterwards, "query_members", Mock(side_effect=failure))
    stored = Mock(own_backups=[], followed=[])
    _, back_up, *_ = afterwards.steps(Mock(run=run), three(serving), stored, list)
    afterwards.run_steps([back_up])
    assert output == ["etcd01: etcd does not tell its status"]
    assert run.left_to_do == [afterwards.NO_BACKUP]


def test_final_snapshot_is_saved_for_each_separate_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Run(tmp_path / "config.yaml")
    rescues = []

    def take(*args: Any) -> list[str]:
        given, views, path = args
        assert given is run and not path.exists()
        path.touch()
        return list(views)

    def add_rescue(path: Path, names: list[str]) -> None:
        assert path.exists()
        rescues.append(names)

    own = view(
        "etcd03",
        status=status("etcd03", leader="etcd03", cluster_id=0xC2),
        members=view().members[2:],
    )
    monkeypatch.setattr(create, "snapshot_best_effort", take)
    backups = Mock(run=run, work=tmp_path, repository=Mock(add_rescue=add_rescue))
    old = OldCluster(three(serving, serving("etcd03", view=own)))
    rescue.save_last_snapshot(backups, old)
    assert sorted(rescues) == [["etcd01", "etcd02"], ["etcd03"]]


def test_undo_before_a_restore_saves_first(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = Mock(**{"undo.return_value": ([], None)})
    monkeypatch.setattr(interrupted, "save_last_snapshot", steps.save)
    monkeypatch.setattr(interrupted, "_undo", steps.undo)
    backups = Mock()
    old = OldCluster(with_restores(three(serving), SUCCEEDED["recorded"]))
    interrupted.undo_before_restore(backups, old)
    assert steps.mock_calls == [call.save(backups, old), call.undo(backups.run, ID)]


@pytest.mark.parametrize(
    ("state", "is_sealed"),
    [
        (SWAPPED, False),
        (SEALED, True),
        (RestoreState(set_aside=(ID,)), True),
        (RestoreState(swapped=(ID,), set_aside=("earlier",)), False),
    ],
)
def test_one_sealed_host_rules_out_an_undo(
    state: RestoreState, is_sealed: bool
) -> None:
    restores = {**SUCCEEDED["recorded"], "etcd02": state}
    old = OldCluster(with_restores(three(serving), restores))
    assert interrupted._is_sealed(old) == is_sealed


@pytest.mark.parametrize(
    ("continuous", "source", "cluster_id", "is_accepted"),
    [
        (True, Latest(), "c1", True),
        (True, Latest(), "c0", False),
        (True, Backup("name"), "c1", False),
        (False, Latest(), "c1", False),
    ],
)
def test_latest_archive_of_the_restored_cluster_counts_as_restored(
    continuous: bool, source: Any, cluster_id: str, is_accepted: bool
) -> None:
    cutover = Mock(old=OldCluster(with_restores(three(serving), SUCCEEDED["sealed"])))
    cutover.run.config.backup.continuous = continuous
    cutover.snapshot = Mock(fingerprint="ff", manifest=Mock(cluster_id=cluster_id))
    if is_accepted:
        interrupted._require_restored(cutover, source)
        return
    with pytest.raises(Refused) as caught:
        interrupted._require_restored(cutover, source)
    assert caught.value.kind == "other-snapshot"


@pytest.mark.parametrize(
    ("state", "typed"), [(BLOCKED, "2026-11-28 14:31"), (RestoreState(), "10m")]
)
def test_time_is_accepted_if_its_meaning_has_not_changed(
    state: RestoreState, typed: str
) -> None:
    old = OldCluster(with_restores(three(serving), {"etcd01": state}))
    interrupted.refuse_relative_time(old, Mock(spec=AtTime, typed=typed))
