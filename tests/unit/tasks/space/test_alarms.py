"""Tasks during an alarm, when the cluster rejects writes but still has a quorum."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import HostError, OpsError, Refused, Unhealthy, Unreachable
from etcdops.formats.etcd import etcdctl_output, messages
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.host_results import HostResults
from etcdops.recovery.lost_writes.rollback import PROBES
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots import create
from etcdops.remote.cluster import compare_data, health_gate, host_changes
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import backup
from etcdops.tasks.members import add, member_list, move
from etcdops.tasks.members.join_state import JoinState
from etcdops.tasks.members.member_list import ClusterSurvey
from etcdops.tasks.restore import recover, rescue
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.space import defrag
from tests.support.builders.cluster_state import (
    NAMES,
    member,
    serving,
    status,
    three,
    view,
    with_restores,
)
from tests.support.builders.probes import asked
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings import snapshots

AWAY = Unreachable("no answer within 10 s", host="etcd03")
DOWN = View(healthy=False, error=messages.TIMED_OUT)


def alarmed(name: str, *kinds: str, old: bool = False) -> View:
    """Return a member with the given alarms.

    If ``old`` is set, they appear only in its status, as with etcd 3.4.
    """
    alarms = status(name, errors=tuple(f"alarm {kind}" for kind in kinds))
    words = f"Active Alarm(s): {' '.join(kinds)}"
    return view(
        name, status=alarms, **({} if old else {"healthy": False, "error": words})
    )


def full(name: str) -> View:
    return alarmed(name, etcdctl_output.NOSPACE)


def corrupt(name: str) -> View:
    return alarmed(name, etcdctl_output.CORRUPT)


def old_corrupt(name: str) -> View:
    return alarmed(name, etcdctl_output.CORRUPT, old=True)


class Fleet(PresetFleet):
    """Fake hosts that always give the same responses."""

    def try_all(
        self,
        work: Callable[..., Any],
        names: Sequence[str] | None = None,
        *_: Any,
        **__: Any,
    ) -> Any:
        forgiving = {
            health_gate.query_ignoring_nospace: View.without_nospace,
            health_gate.query_ignoring_alarms: View.without_alarms,
        }
        return (
            super().try_all(work, names).map(forgiving.get(work, lambda answer: answer))
        )


def run_of(answers: Mapping[str, Any]) -> Run:
    """Return a run on hosts that give these responses."""
    said: list[str] = []
    ui = SimpleNamespace(
        step=said.append,
        line=said.append,
        line_after=lambda seconds, text: nullcontext(),
        warn=said.append,
        said=said,
    )
    return build_run(
        without=",".join({*NAMES} - {*answers}),
        fleet=Fleet(answers),
        ui=ui,
        timeout=0.0,
    )


def holding(monkeypatch: pytest.MonkeyPatch, **hashes: int | None) -> None:
    """Set each member's data hash; ``e1`` stands for etcd01."""
    by_member = {
        f"etcd0{name[1:]}": MemberData(41, 3, hash_, 5)
        for name, hash_ in hashes.items()
    }
    monkeypatch.setattr(
        compare_data, "collect", lambda run: (41, HostResults(by_member))
    )


SEEN = {
    "healthy": (view("etcd01"), True, False),
    "down": (DOWN, False, False),
    "no etcd": (View(), False, False),
    "the quota is full": (full("etcd01"), True, False),
    "data differs": (corrupt("etcd01"), True, True),
    "both": (
        alarmed("etcd01", etcdctl_output.NOSPACE, etcdctl_output.CORRUPT),
        True,
        True,
    ),
    "data differs, on 3.4": (old_corrupt("etcd01"), True, True),
    "an old status, and no quorum": (
        view("etcd01", healthy=False, status=old_corrupt("etcd01").status),
        False,
        True,
    ),
}


@pytest.mark.parametrize(("seen", "quorum", "differs"), SEEN.values(), ids=SEEN)
def test_quorum_and_corruption_are_read_from_the_response(
    seen: View, quorum: bool, differs: bool
) -> None:
    assert (seen.has_quorum, seen.corrupt) == (quorum, differs)


# recover


@pytest.mark.parametrize("answer", [view, full, corrupt])
def test_recover_is_refused_if_a_member_has_a_quorum(
    answer: Callable[[str], View],
) -> None:
    facts = HostResults(
        {
            "etcd01": AWAY,
            "etcd02": serving("etcd02", view=answer("etcd02")),
            "etcd03": AWAY,
        }
    )
    hosts = recover.OldCluster(facts)
    (finding,) = recover.quorum_not_lost(run_of(dict.fromkeys(NAMES)), hosts)
    assert finding.message == "the cluster still has a quorum: etcd02 can commit"
    facts["etcd02"] = serving("etcd02", view=DOWN)
    assert not [*recover.quorum_not_lost(run_of(dict.fromkeys(NAMES)), hosts)]


def test_recover_is_refused_if_members_run_in_different_clusters() -> None:
    facts = three(
        serving,
        serving(
            "etcd02",
            view=view("etcd02", status=status("etcd02", cluster_id=0xBAD)),
            conf={"ETCD_INITIAL_CLUSTER_TOKEN": "another"},
        ),
    )
    (finding,) = recover.quorum_not_lost(
        run_of(dict.fromkeys(NAMES)), recover.OldCluster(facts)
    )
    assert (
        finding.message
        == "the members run in different clusters (etcd01: c1, etcd02: bad, etcd03: c1)"
    )


@pytest.mark.parametrize("answer", [view, full, corrupt])
def test_interrupted_recovery_is_completed_despite_an_alarm(
    answer: Callable[[str], View], monkeypatch: pytest.MonkeyPatch
) -> None:
    facts = three(lambda name: serving(name, view=answer(name)))
    done: list[str] = []
    part: Any = run_of({name: answer(name) for name in NAMES})
    run = build_run(yes=True)
    monkeypatch.setattr(
        host_changes, "record_joined", lambda *known: done.append("recorded")
    )
    monkeypatch.setattr(
        recover.swap_data,
        "set_old_data_aside",
        lambda part, id_, names: done.append("set aside"),
    )
    restores = {name: RestoreState(swapped=("A",)) for name in facts}
    monkeypatch.setattr(recover.post_restore, "finish_interrupted", lambda *_: None)
    monkeypatch.setattr(recover, "start_timeline", lambda *_: None)
    assert not recover._resolve_interrupted_swap(
        run, part, recover.OldCluster(with_restores(facts, restores))
    )
    assert done == ["recorded", "set aside"]


# membership changes


def survey_cluster(answer: Callable[[str], View]) -> ClusterSurvey:
    facts: dict[str, Any] = {name: serving(name, view=answer(name)) for name in NAMES}
    facts["etcd03"] = AWAY
    return member_list.survey_cluster(run_of(facts), "etcd03")


def test_lost_member_can_be_removed_while_the_quota_is_full() -> None:
    survey = survey_cluster(full)
    assert survey.healthy_ids == {1, 2}
    assert survey.others("etcd03") == ["etcd01", "etcd02"]
    with pytest.raises(Refused, match="no other member has a quorum"):
        survey_cluster(lambda name: DOWN)


OTHERS = "a CORRUPT alarm is active, and even without etcd03,"
DIFFER = {
    "the leaving member, stopped": ({"e1": 7, "e2": 7, "e3": None}, ""),
    "none differs": ({"e1": 7, "e2": 7, "e3": 7}, ""),
    "one that stays": (
        {"e1": 7, "e2": 8, "e3": 7},
        f"{OTHERS} etcd01, etcd02 hold different data",
    ),
    "each": (
        {"e1": 7, "e2": 8, "e3": 9},
        f"{OTHERS} etcd01, etcd02 hold different data",
    ),
    "one reports no hash": (
        {"e1": 7, "e2": None, "e3": None},
        f"{OTHERS} etcd02 reported no",
    ),
    "the leaving member, serving": (
        {"e1": 7, "e2": 7, "e3": 8},
        (
            "etcd03: a CORRUPT alarm is active, and this member's data differs from"
            " the data on etcd01, etcd02"
        ),
    ),
}


@pytest.mark.parametrize("answer", [corrupt, old_corrupt])
@pytest.mark.parametrize("case", DIFFER)
def test_removal_under_corrupt_needs_the_others_to_agree(
    case: str, answer: Callable[[str], View], monkeypatch: pytest.MonkeyPatch
) -> None:
    hashes, words = DIFFER[case]
    holding(monkeypatch, **hashes)
    if words:
        with pytest.raises(Refused) as refused:
            survey_cluster(answer)
        assert str(refused.value).removeprefix("refused: ").startswith(words)
    else:
        assert survey_cluster(answer).healthy_ids == {1, 2}


@pytest.mark.parametrize("answer", [view, full, corrupt])
def test_member_list_change_completes_under_any_alarm(
    answer: Callable[[str], View],
) -> None:
    run = run_of({name: answer(name) for name in NAMES})
    members = member_list.change(
        run, NAMES, ("remove", "9"), lambda members: len(members) == 3, "does not"
    )
    assert members == tuple(map(member, NAMES))
    member_list.wait_until_known(
        run, NAMES, lambda members: len(members) == 3, "it has left"
    )
    with pytest.raises(Unhealthy):
        member_list.wait_until_known(
            run_of({"etcd01": answer("etcd01"), "etcd02": DOWN}),
            NAMES[:2],
            bool,
            "it has left",
        )


@pytest.mark.parametrize("answer", [view, full])
def test_move_sees_the_quorum_while_the_quota_is_full(
    answer: Callable[[str], View],
) -> None:
    facts = three(
        lambda name: serving(name, view=answer(name)), serving("etcd03", view=DOWN)
    )
    run: Any = run_of(facts)
    there = run.config.member("etcd03")
    assert move._find_listed(run, there, facts) == (member("etcd03"), False)


def test_member_can_be_added_only_to_a_healthy_cluster() -> None:
    base: Any = run_of(dict.fromkeys(NAMES))

    def said(answer: Callable[[str], View | OpsError]) -> str:
        views = HostResults({name: answer(name) for name in NAMES})
        survey = ClusterSurvey(views.map(lambda view: serving("etcd01", view=view)), ())
        join: Any = SimpleNamespace(
            entry=JoinState(), name="etcd04", run=base, survey=survey
        )
        try:
            add._require_healthy(join, [])
        except Refused as refused:
            return str(refused.hint)
        return ""

    assert said(full) == ""
    assert said(corrupt) == STATUS_HINT
    assert said(lambda name: full(name) if name != "etcd03" else AWAY) == (
        f"{STATUS_HINT}; if etcd03 is lost: `inv replace-member etcd03`"
    )


# space


def test_space_is_refused_until_a_lost_member_is_replaced_or_removed() -> None:
    def hint(facts: Mapping[str, HostFacts | OpsError]) -> str:
        with pytest.raises(Refused) as refused:
            defrag.read_databases(run_of(facts))
        return str(refused.value.hint)

    assert (
        hint({"etcd01": serving("etcd01"), "etcd02": serving("etcd02"), "etcd03": AWAY})
        == STATUS_HINT
    )
    without_quorum = serving("etcd02", view=DOWN)
    assert (
        hint({"etcd01": serving("etcd01"), "etcd02": without_quorum, "etcd03": AWAY})
        == STATUS_HINT
    )


# backup


@pytest.mark.parametrize("answer", [corrupt, old_corrupt])
@pytest.mark.parametrize(
    ("hashes", "taken"),
    [
        ({"e1": 7, "e2": 8, "e3": 7}, "etcd03"),
        ({"e1": 8, "e2": 7, "e3": 7}, "etcd02"),
        ({"e1": 7, "e2": 7, "e3": None}, "etcd02"),
        ({"e1": 7, "e2": None, "e3": None}, ""),  # etcd01 may be the bad one
        ({"e1": 7, "e2": 8, "e3": 9}, ""),
    ],
)
def test_backup_under_corrupt_is_taken_from_the_majority(
    hashes: dict[str, int | None],
    taken: str,
    answer: Callable[[str], View],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    holding(monkeypatch, **hashes)
    monkeypatch.setattr(
        create,
        "snapshot_member",
        lambda run, views, name, path, quorum: SimpleNamespace(
            cluster_id="c1", model_copy=lambda update: name
        ),
    )
    monkeypatch.setattr(create, "_recorded_times", lambda *_: [])
    monkeypatch.setattr(create.revision_times, "merge_member_records", lambda *_: ())
    views = HostResults({name: answer(name) for name in NAMES})
    run = run_of(views)
    if taken:
        # As usual, a follower is preferred.
        assert create.snapshot_cluster(run, views, Path("x")) == taken
        assert (
            "the CORRUPT alarm is raised and will be in the backup, which has the data"
            " from " in run.ui.said[0]
        )
    else:
        with pytest.raises(Unhealthy, match="no majority of members has the same data"):
            create.snapshot_cluster(run, views, Path("x"))


@pytest.mark.parametrize(
    ("answer", "pruned"),
    [(view, ["old"]), (full, ["old"]), (corrupt, []), (old_corrupt, [])],
)
def test_backup_under_corrupt_deletes_no_old_backups(
    answer: Callable[[str], View],
    pruned: list[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    document: dict[str, Any] = {}
    run: Any = run_of({name: asked(answer(name), *PROBES) for name in NAMES})
    run.ui.transfer = lambda what: nullcontext(snapshots.no_progress)
    run.emit = lambda shown, text: document.update(shown)
    run.config = snapshots.config(tmp_path)

    def take(run, views, path):
        return snapshots.make(path, cluster_id="c1")

    monkeypatch.setattr(new_backup, "read_trust", lambda *_: None)
    monkeypatch.setattr(new_backup, "snapshot_cluster", take)
    monkeypatch.setattr(backup, "expire", lambda *_: iter(["old"]))
    run.now = lambda: snapshots.NOW
    backup.backup(run)
    assert document["pruned"] == pruned


def test_a_backup_of_an_unknown_release_advises_an_update(monkeypatch, tmp_path):
    run: Any = run_of({name: asked(view(name), *PROBES) for name in NAMES})
    run.ui.transfer = lambda what: nullcontext(snapshots.no_progress)
    run.emit = lambda shown, text: None
    run.config = snapshots.config(tmp_path)
    run.now = lambda: snapshots.NOW

    def take(run, views, path):
        return snapshots.make(path, cluster_id="c1", etcd_version="3.99.0")

    monkeypatch.setattr(new_backup, "read_trust", lambda *_: None)
    monkeypatch.setattr(new_backup, "snapshot_cluster", take)
    backup.backup(run)
    assert run.ui.said[-1].endswith("; update etcdops")


@pytest.mark.parametrize("answer", [view, full, corrupt, old_corrupt])
def test_restore_continues_if_the_final_snapshot_fails(
    answer: Callable[[str], View],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    path = tmp_path / "last-snapshot.db"

    def fails(*known: Any, **words: Any) -> None:
        path.touch()
        raise HostError("no room", host="etcd02")

    monkeypatch.setattr(create, "snapshot_cluster", fails)
    monkeypatch.setattr(create, "snapshot_member", fails)
    views = {name: answer(name) for name in NAMES}
    state = OldCluster(
        HostResults({name: serving(name, view=view) for name, view in views.items()})
    )
    run = run_of(views)
    backups = Backups(Repository(run), tmp_path)
    left: list[tuple[str, Any]] = []
    run.warn_and_continue = lambda *words: left.append(words)
    rescue.save_last_snapshot(backups, state)
    ((warning, to_do),) = left
    assert warning.startswith("could not save a final snapshot: etcd02: no room")
    assert "--set-aside" in to_do.hint
    # The path must be free: the snapshot is taken again after an undo.
    assert not path.exists()
