"""recover on fake hosts: refusals, rollbacks, and resuming an interrupted run."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, call

import pytest

from etcdops.errors import DiskFull, HostError, OpsError, Refused, Unreachable
from etcdops.formats.etcd.messages import FORCED_ON_LEARNER
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files.wal import Position, Wal
from etcdops.host_results import HostResults
from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.remote.ssh import Fleet
from etcdops.tasks.restore import recover, search
from etcdops.tasks.restore import survivors as saving
from etcdops.tasks.restore.candidates import Candidate, newest
from etcdops.tasks.restore.choice import DataChoice
from etcdops.tasks.restore.member_copy import MemberCopy
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.verdict import Overrides
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    cut_short,
    fresh,
    member,
    serving,
    silent,
    status,
    three,
    view,
    with_restores,
)
from tests.support.builders.runs import build_run
from tests.support.recordings.snapshots import info, manifest
from tests.unit.tasks.restore.failing_hosts import Fleet as FakeFleet
from tests.unit.tasks.restore.no_applications import NoApplications

pytestmark = pytest.mark.usefixtures("no_dependents")


@pytest.fixture(autouse=True)
def same_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(search, "compare_keys", lambda *_: KeyComparison())


AWAY = Unreachable("no answer within 10 s", host="etcd01")


def reachable(*facts: HostFacts, **restores: RestoreState) -> OldCluster:
    """Return a three-member cluster in which only the given hosts respond.

    ``restores`` maps host names to the state that restores have left there.
    """
    by_name = {fact.name: fact for fact in facts}
    answers = HostResults({name: by_name.get(name, AWAY) for name in NAMES})
    return OldCluster(with_restores(answers, restores))


@pytest.fixture
def output() -> list[str]:
    return []


@pytest.fixture
def run(output: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Run:
    """Return a run that records its actions in ``output`` instead of using hosts."""

    @contextmanager
    def discard_on_error() -> Iterator[None]:
        try:
            yield
        except BaseException:
            output.append("discarded")
            raise

    ui: Any = SimpleNamespace(
        step=lambda text: None,
        line=output.append,
        result=output.append,
        warn=output.append,
    )
    run = Run(Path("config.yaml"), ui, yes=True)
    run.config = config(tls=False)
    swap = SimpleNamespace(
        prepare=lambda: output.append("prepared"),
        discard_on_error=discard_on_error,
        start_new_cluster=lambda: output.append("swapped"),
        commit=lambda repository, task: None,
        id="ID",
        result="",
    )
    repository = SimpleNamespace(manifests=list, catalog=lambda: None)
    backups = nullcontext(SimpleNamespace(work=tmp_path, repository=repository))
    monkeypatch.setattr(recover, "open_backups", lambda *_, **__: backups)
    stale = Mock(revocation=lambda: Step([], lambda: None))
    monkeypatch.setattr(recover.StaleDirectory, "find", lambda repository: stale)
    monkeypatch.setattr(recover.post_restore, "steps", lambda *_: [])
    monkeypatch.setattr(recover.post_restore, "finish_interrupted", lambda *_: None)
    monkeypatch.setattr(recover, "start_timeline", lambda *_: None)
    monkeypatch.setattr(recover.member_copy, "read_all", lambda *_: [])

    def save(*_: object):
        output.append("stopped")
        return Mock()

    snapshot = Snapshot("saved", Path(), Mock(size=20480, revision=7), manifest())
    saved = Candidate("etcd02", snapshot, Position(), "etcd02", "etcd02", 7)
    monkeypatch.setattr(recover, "save_stopped", save)
    monkeypatch.setattr(recover.Recovery, "_preview_survivors", lambda _: None)
    monkeypatch.setattr(recover.Recovery, "_settle", lambda _: DataChoice(saved))
    monkeypatch.setattr(
        recover.ApplicationCutover, "plan", lambda *args, **_: NoApplications(*args)
    )
    monkeypatch.setattr(recover.certificates, "issue", lambda *_, **__: None)
    monkeypatch.setattr(recover.DataSwap, "plan", lambda *_, **__: swap)
    monkeypatch.setattr(recover, "data_cannot_be_replaced", lambda part, state: [])
    monkeypatch.setattr(Fleet, "all", lambda self, work, names=(): HostResults({}))
    return run


def set_hosts(monkeypatch: pytest.MonkeyPatch, *clusters: OldCluster) -> None:
    """Make recover see ``clusters`` in turn, one each time it reads the hosts."""
    rest = list(clusters)
    monkeypatch.setattr(recover.old_cluster, "read_reachable", lambda run: rest.pop(0))


def set_answers(
    monkeypatch: pytest.MonkeyPatch, *errors: OpsError | None
) -> list[Sequence[str]]:
    """Set the responses of the hosts when they are retried.

    Return a list that records the names of the hosts in each retry.
    """
    asked: list[Sequence[str]] = []

    def answer(
        self: Fleet, work: Callable[[Any], Any], names: Sequence[str]
    ) -> HostResults[Any]:
        asked.append(list(names))
        return HostResults(dict(zip(names, errors, strict=True)))

    monkeypatch.setattr(Fleet, "try_all", answer)
    return asked


SURVIVOR = reachable(cut_short("etcd02"))


def test_confirmation_is_based_on_all_hosts(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """No member is stopped if a host has changed while the prompt was shown."""

    def confirm(what: str, facts: object, answer: str) -> None:
        assert facts is SURVIVOR.facts
        raise Refused(
            "the hosts have changed since you were asked", kind="hosts-changed"
        )

    set_hosts(monkeypatch, SURVIVOR)
    monkeypatch.setattr(run, "confirm", confirm)
    with pytest.raises(Refused, match="the hosts have changed since you were asked"):
        recover.recover(run, Overrides())
    assert "stopped" not in output


@pytest.mark.parametrize(
    "answer", [None, HostError("permission denied", host="etcd03")]
)
def test_survivors_restart_if_a_lost_host_returns_before_the_swap(
    run: Run,
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
    answer: OpsError | None,
) -> None:
    set_hosts(monkeypatch, SURVIVOR)
    asked = set_answers(monkeypatch, AWAY, answer)
    monkeypatch.setattr(
        recover, "restart_survivors", lambda part, hosts: output.append("restarted")
    )
    with pytest.raises(Refused, match="etcd03 can be reached again"):
        recover.recover(run, Overrides())
    assert asked == [["etcd01", "etcd03"]]
    assert output[-4:] == ["stopped", "prepared", "discarded", "restarted"]


def test_interrupt_before_the_swap_deletes_what_was_staged(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(
        self: Fleet, work: Callable[[Any], Any], names: Sequence[str]
    ) -> None:
        raise KeyboardInterrupt

    set_hosts(monkeypatch, SURVIVOR)
    monkeypatch.setattr(Fleet, "try_all", interrupted)
    monkeypatch.setattr(
        recover, "restart_survivors", lambda part, hosts: output.append("restarted")
    )
    with pytest.raises(KeyboardInterrupt):
        recover.recover(run, Overrides())
    assert output[-4:] == ["stopped", "prepared", "discarded", "restarted"]


@pytest.mark.parametrize(
    ("survivor", "done"),
    [
        (serving("etcd02", view=view("etcd02", healthy=False)), []),
        (cut_short("etcd02"), ["stopped", "restarted"]),
    ],
    ids=["it runs", "it does not run"],
)
def test_data_that_exceeds_the_quota_is_refused(
    run: Run,
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
    survivor: HostFacts,
    done: list[str],
) -> None:
    """If the survivor reports its database size, nothing is stopped first."""
    run.config = config(tls=False, settings={"quota-backend-bytes": 20480})
    set_hosts(monkeypatch, reachable(survivor), reachable(survivor))
    monkeypatch.setattr(
        recover, "restart_survivors", lambda part, hosts: output.append("restarted")
    )
    with pytest.raises(Refused, match="nothing was changed") as refused:
        recover.recover(run, Overrides())
    assert "etcd would reject every write" in refused.value.reasons[0].message
    assert output[-2:] == done


def test_data_is_swapped_if_the_hosts_have_not_changed(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    set_hosts(monkeypatch, SURVIVOR)
    set_answers(monkeypatch, AWAY, AWAY)
    recover.recover(run, Overrides())
    assert output[2:5] == [
        "survivors with data: etcd02; needed for a quorum: 2",
        "stopped",
        "prepared",
    ]
    assert "swapped" in output


ID = "20261128T160450Z-0badcafe"
STOPPED = RestoreState(blocked_by="recover")


@pytest.mark.parametrize("make", [cut_short, lambda name: serving(name, running={})])
def test_interrupted_recovery_is_canceled_if_a_quorum_is_back(
    run: Run,
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
    make: Callable[[str], HostFacts],
) -> None:
    hosts = reachable(
        cut_short("etcd01"), make("etcd02"), make("etcd03"), etcd01=STOPPED
    )
    set_hosts(monkeypatch, hosts, hosts)
    run.dry_run = True
    recover.recover(run, Overrides())
    assert (
        output.pop() == "etcd01  cancel the interrupted recovery; systemctl start etcd"
    )
    run.dry_run = False
    done: list[str] = []
    monkeypatch.setattr(
        saving, "query_member", lambda host, queries: hosts.facts[host.name].view
    )
    monkeypatch.setattr(
        recover.host_steps,
        "step",
        lambda host, *words: done.append(f"{host.name} {words}"),
    )

    def try_all(self: Fleet, work: Callable[[Any], Any]) -> HostResults[Any]:
        return HostResults({name: work(SimpleNamespace(name=name)) for name in NAMES})

    monkeypatch.setattr(Fleet, "try_all", try_all)
    recover.recover(run, Overrides())
    assert done[0] == "etcd01 ('resume', 'recover')"
    assert output[-1] == (
        "the interrupted recovery is canceled, and etcd is starting on etcd01: `inv"
        " status`"
    )
    assert "stopped" not in output


def test_recover_is_refused_if_a_quorum_still_has_its_data(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_hosts(monkeypatch, reachable(cut_short("etcd01"), cut_short("etcd02")))
    with pytest.raises(Refused) as caught:
        recover.recover(run, Overrides())
    words = (
        "nothing is lost: the data is still on etcd01, etcd02, and a quorum needs 2 of"
        " 3 members"
    )
    assert [reason.message for reason in caught.value.reasons] == [words]
    assert (
        "members that are missing from config.yaml, perhaps from an interrupted"
        " add-member"
    ) in caught.value.reasons[0].hint


def damaged(
    name: str, failure: str = "failed to open database: invalid database"
) -> HostFacts:
    return cut_short(name, view=silent(failure=failure))


def test_damaged_data_is_set_aside_and_not_used(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    set_hosts(
        monkeypatch,
        reachable(damaged("etcd01"), damaged("etcd02"), cut_short("etcd03")),
    )
    set_answers(monkeypatch)
    questions: list[str] = []
    monkeypatch.setattr(run, "confirm", lambda text, *_, **__: questions.append(text))
    recover.recover(run, Overrides())
    assert questions == [
        "Abandon the data of etcd01, the data of etcd02, and create a new cluster"
        " etcd-cluster from the data of etcd03"
    ]
    why = (
        "its data is damaged (failed to open database: invalid database) and will be"
        " set aside"
    )
    assert output[:3] == [
        f"etcd01: {why}",
        f"etcd02: {why}",
        "survivors with data: etcd03; needed for a quorum: 2",
    ]
    assert "swapped" in output


def test_recover_is_refused_if_the_start_failure_is_fixable(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    full = [damaged(name, "no space left on device") for name in NAMES[:2]]
    set_hosts(monkeypatch, reachable(*full, cut_short("etcd03")))
    with pytest.raises(Refused) as caught:
        recover.recover(run, Overrides())
    (reason,) = caught.value.reasons
    assert (
        reason.message
        == "etcd fails to start on etcd01 (no space left on device), etcd02 (no space"
        " left on device), but the data there may be intact"
    )
    assert "fix the cause, then `inv start`" in reason.hint


def test_successful_recovery_is_finished_without_the_lost_host(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lost host is still in the member list, but not among the reachable hosts."""
    swapped = RestoreState(swapped=(ID,))
    set_hosts(
        monkeypatch,
        reachable(serving("etcd01"), serving("etcd02"), etcd01=swapped, etcd02=swapped),
    )
    monkeypatch.setattr(
        recover.swap_data.host_changes,
        "record_joined",
        lambda *known: output.append(f"recorded {known[4]}"),
    )
    monkeypatch.setattr(
        recover.swap_data,
        "set_old_data_aside",
        lambda part, id_, names: output.append(f"{id_} set aside on {names}"),
    )
    views = {name: view(name) for name in ("etcd01", "etcd02")}
    monkeypatch.setattr(
        Fleet,
        "try_all",
        lambda self, work, names: HostResults({name: views[name] for name in names}),
    )
    recover.recover(run, Overrides())
    names = ["etcd01", "etcd02"]
    assert output[:2] == [f"recorded {names}", f"{ID} set aside on {names}"]


@pytest.mark.usefixtures("open_ports")
def test_recovery_after_an_address_change_abandons_nothing(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """All data is intact, but the members cannot find each other."""
    conf = {"ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://198.18.0.9:2380"}
    hosts = reachable(*(cut_short(name, conf=conf) for name in NAMES))
    set_hosts(monkeypatch, hosts, hosts)
    set_answers(monkeypatch)
    questions: list[str] = []
    monkeypatch.setattr(run, "confirm", lambda text, *_, **__: questions.append(text))
    recover.recover(run, Overrides())
    what = "Create a new cluster etcd-cluster from the data of etcd01, etcd02, etcd03"
    assert questions == [what]
    assert output[:3] == [
        "survivors with data: etcd01, etcd02, etcd03; needed for a quorum: 2",
        "stopped",
        "prepared",
    ]


def test_partial_swap_takes_precedence_over_a_blocked_recovery() -> None:
    """Undoing only the recovery would let etcd start on half-swapped data."""
    restores = {
        "etcd01": RestoreState(blocked_by="recover"),
        "etcd02": RestoreState(swapped=("ID",), blocked_by="ID"),
    }
    assert OldCluster(with_restores(three(serving), restores)).unfinished == "ID"
    del restores["etcd02"]
    assert OldCluster(with_restores(three(serving), restores)).unfinished == "recover"


def test_only_the_newest_survivor_needs_local_disk_space(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def save(host: Any, cluster: str, directory: str, path: Path, *_: Any) -> Any:
        path.touch()
        if host.name != "etcd01":
            raise DiskFull("No space left on device")
        return manifest(), False

    run = Run(tmp_path / "config.yaml")
    run.config = config()
    run._fleet = FakeFleet()
    log = Wal(Position(), 0, 0, 0, 0, 0, 0)
    monkeypatch.setattr(recover.host_steps, "step", lambda *_: None)
    monkeypatch.setattr(saving, "_read_wal", lambda *_: (log, 0))
    monkeypatch.setattr(saving, "save_stopped_member", save)
    monkeypatch.setattr(saving, "verify_snapshot", lambda path: info())
    repository = SimpleNamespace(add_rescue=lambda path, saved: saved)
    backups: Any = SimpleNamespace(work=tmp_path, repository=repository)
    snapshot = saving.save_stopped(run, NAMES[:2], backups).saved[0].snapshot
    assert [*tmp_path.glob("*.db")] == [snapshot.path]
    assert "old data of etcd02" in run.left_to_do[0].message


def test_survivor_that_skipped_writes_loses_a_tie(monkeypatch, tmp_path) -> None:
    revisions = {"etcd01": 7, "etcd02": 9}
    run = Run(tmp_path / "config.yaml")
    run.config = config()
    run._fleet = FakeFleet()
    log = Wal(Position(), 0, 0, 0, 0, 0, 0)
    monkeypatch.setattr(recover.host_steps, "step", lambda *_: None)
    monkeypatch.setattr(saving, "_read_wal", lambda *_: (log, 0))
    monkeypatch.setattr(saving, "save_stopped_member", lambda *_: (manifest(), False))
    monkeypatch.setattr(
        saving,
        "verify_snapshot",
        lambda path: SimpleNamespace(revision=revisions[path.stem]),
    )
    backups = SimpleNamespace(work=tmp_path)
    assert saving.save_newest(run, NAMES[:2], backups).source == "etcd02"


def test_etcd_is_not_started_on_a_damaged_wal_or_a_learner(monkeypatch, tmp_path):
    run = Run(tmp_path / "config.yaml")
    run.config = config()
    run._fleet = FakeFleet()
    log = Wal(Position(), 0, 0, 0, 0, 0, 0)
    logs = {"etcd01": replace(log, is_damaged=True), "etcd02": log}

    def save(host, *_):
        assert host.name == "etcd02"
        raise HostError("panic: removed all voters", host=host.name)

    monkeypatch.setattr(recover.host_steps, "step", lambda *_: None)
    monkeypatch.setattr(saving, "_read_wal", lambda host, *_: (logs[host.name], 0))
    monkeypatch.setattr(saving, "save_stopped_member", save)
    monkeypatch.setattr(saving.member_copy, "read_all", lambda _, names, __: names)
    saved = saving.save_stopped(run, [*logs], SimpleNamespace(work=tmp_path))
    assert saved == saving.Survivors([], [*logs])


def no_leader(name: str, **known: Any) -> HostFacts:
    reported = status(name, leader="", **known)
    return serving(name, view=view(name, healthy=False, status=reported))


def with_token(name: str, token: str) -> HostFacts:
    return cut_short(name, conf={"ETCD_INITIAL_CLUSTER_TOKEN": token})


def alone(name: str) -> HostFacts:
    """Return a member that was restored by hand as a cluster of its own."""
    reported = status(name, leader=name, cluster_id=0xC2)
    return serving(name, view=view(name, status=reported, members=(member(name),)))


FIVE = ",".join(f"etcd0{n}=http://{n}:2380" for n in range(1, 6))
OF_FIVE = RestartState(settings=EffectiveSettings({"initial-cluster": FIVE}))
CRASHING = silent(result="exit-code", exit_status="1")
WITHOUT_WAL = replace(silent(lost_log=True), restore=STOPPED)
SPLIT = [alone("etcd01"), serving("etcd02"), serving("etcd03")]
QUORUMS = {
    "serving": ([serving("etcd01"), serving("etcd02")], ["has-quorum"]),
    "split brain": (SPLIT, []),
    "one of three": ([cut_short("etcd01"), fresh("etcd02")], []),
    "two of three": ([cut_short("etcd01"), no_leader("etcd02")], ["nothing-lost"]),
    "two of five": ([cut_short(name, next_start=OF_FIVE) for name in NAMES[:2]], []),
    "one is damaged": ([cut_short("etcd01"), damaged("etcd02")], []),
    "one has no WAL": (
        [cut_short("etcd01"), cut_short("etcd02", view=silent(lost_log=True))],
        [],
    ),
    "one has no WAL, and recover has stopped it": (
        [cut_short("etcd01"), cut_short("etcd02", view=WITHOUT_WAL)],
        [],
    ),
    "one is a learner": (
        [no_leader("etcd01", learner=True), damaged("etcd02"), no_leader("etcd03")],
        [],
    ),
    "a needed one fails without a message": (
        [cut_short("etcd01"), cut_short("etcd02", view=CRASHING)],
        ["data-may-be-good"],
    ),
    "a needed one fails": (
        [cut_short("etcd01"), damaged("etcd02", "no space left on device")],
        ["data-may-be-good"],
    ),
    "a spare one fails": (
        [*map(cut_short, NAMES[:2]), damaged("etcd03", "no space left on device")],
        ["nothing-lost"],
    ),
}


@pytest.mark.parametrize(("facts", "kinds"), QUORUMS.values(), ids=QUORUMS)
def test_quorum_is_lost_only_if_too_few_members_can_start(
    run: Run, facts: list[HostFacts], kinds: list[str]
) -> None:
    refusals = recover.quorum_not_lost(run, reachable(*facts))
    assert [refusal.kind for refusal in refusals] == kinds


@pytest.mark.parametrize(
    ("facts", "kinds"),
    [
        ([fresh("etcd01")], ["no-data"]),
        ([damaged("etcd01")], []),
        ([cut_short("etcd01", stray_data=("/srv/etcd",))], []),
        ([replace(damaged("etcd01"), data="")], []),
        ([replace(damaged("etcd01"), data="", stray_data=("/srv/etcd",))], ["no-data"]),
        ([with_token("etcd01", "a"), with_token("etcd02", "a")], []),
        ([with_token("etcd01", "a"), with_token("etcd02", "b")], ["mixed-tokens"]),
    ],
)
def test_recovery_needs_data_from_a_single_cluster(
    facts: list[HostFacts], kinds: list[str]
) -> None:
    refusals = recover.no_data_to_recover(reachable(*facts))
    assert [refusal.kind for refusal in refusals] == kinds


SWAPPED = RestoreState(swapped=(ID,))
BLOCKED = RestoreState(swapped=(ID,), blocked_by=ID)
UNDONE = [(name, "undo", ID) for name in NAMES]


@pytest.mark.parametrize(
    ("make", "third", "dry_run", "expected", "continues"),
    [
        (cut_short, BLOCKED, False, UNDONE, True),
        (cut_short, BLOCKED, True, [], False),
        (cut_short, SWAPPED, False, ["kept"], True),
        (serving, SWAPPED, False, ["kept"], False),
    ],
)
def test_interrupted_swap_is_undone_only_if_a_host_is_still_blocked(
    run: Run,
    output: list[str],
    monkeypatch: pytest.MonkeyPatch,
    make: Callable[[str], HostFacts],
    third: RestoreState,
    dry_run: bool,
    expected: list[object],
    continues: bool,
) -> None:
    hosts = reachable(*map(make, NAMES), etcd01=SWAPPED, etcd02=SWAPPED, etcd03=third)
    done: list[object] = []
    reachable_run = build_run(fleet=Mock(all=lambda work: [*map(work, NAMES)]))

    def confirm(question: str, facts: object, answer: str) -> None:
        assert (facts, answer) == (hosts.facts, "etcd-cluster")
        assert ("put back" in question) == (third == BLOCKED)
        assert ("later writes" in question) == (third == BLOCKED)
        done.append("confirmed")

    def keep(*args: object) -> bool:
        assert args == (run, reachable_run, hosts)
        done.append("kept")
        return bool(hosts.with_quorum)

    run.dry_run = dry_run
    monkeypatch.setattr(run, "confirm", confirm)
    monkeypatch.setattr(recover, "_keep_restored_data", keep)
    monkeypatch.setattr(recover.host_steps, "step", lambda *args: done.append(args))
    assert recover._resolve_interrupted_swap(run, reachable_run, hosts) == continues
    assert done == ([] if dry_run else ["confirmed", *expected])
    if dry_run:
        assert "put back the data that it replaced" in output[0]


@pytest.mark.parametrize(
    ("second", "started"), [(cut_short, ["etcd01", "etcd02"]), (damaged, [])]
)
def test_intact_quorum_is_started_after_an_undo(
    run: Run, output: list[str], monkeypatch: pytest.MonkeyPatch, second, started
) -> None:
    facts = cut_short("etcd01"), second("etcd02")
    set_hosts(monkeypatch, reachable(*facts, etcd01=BLOCKED), reachable(*facts))
    set_answers(monkeypatch, AWAY)
    start = Mock()
    monkeypatch.setattr(recover.swap_data, "start_old_members", start)
    recover.recover(run, Overrides())
    assert [name for call in start.call_args_list for name in call.args[2]] == started
    assert ("swapped" in output) == (not started)


@pytest.mark.parametrize("restore", [RestoreState(), BLOCKED])
@pytest.mark.parametrize("probes_before", [0, 1])
def test_member_that_serves_without_ssh_is_not_abandoned(
    run: Run, output: list[str], monkeypatch, restore, probes_before
) -> None:
    """The members are probed before each step that could not be taken back."""
    set_hosts(monkeypatch, reachable(cut_short("etcd02"), etcd02=restore), SURVIVOR)
    set_answers(monkeypatch, AWAY, AWAY)
    refusal = Refused("serves", kind="lost-member-serves")
    probe = Mock(side_effect=[*[[]] * probes_before, [refusal]])
    monkeypatch.setattr(recover, "serving_without_ssh", probe)
    monkeypatch.setattr(recover, "restart_survivors", Mock())
    with pytest.raises(Refused) as caught:
        recover.recover(run, Overrides())
    assert caught.value.reasons == (refusal,)
    assert "swapped" not in output


def test_interrupted_swap_is_not_undone_while_a_lost_member_serves(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusal = Refused("serves", kind="lost-member-serves")
    monkeypatch.setattr(recover, "serving_without_ssh", lambda *_: [refusal])
    hosts = reachable(cut_short("etcd02"), etcd02=BLOCKED)
    with pytest.raises(Refused) as caught:
        recover._resolve_interrupted_swap(run, run, hosts)
    assert caught.value.reasons == (refusal,)


def test_interrupted_swap_is_not_undone_under_a_quorum(run: Run) -> None:
    hosts = reachable(serving("etcd01"), cut_short("etcd02"), etcd02=BLOCKED)
    with pytest.raises(Refused) as caught:
        recover._resolve_interrupted_swap(run, run, hosts)
    assert caught.value.kind == "restore-cut-short"


def test_lost_hosts_are_retried_before_the_swap() -> None:
    run = build_run(fleet=FakeFleet())
    host = run.fleet.host = Mock()
    with pytest.raises(Refused) as caught:
        recover._refuse_if_any_reachable(run, ["etcd03"])
    assert caught.value.kind == "lost-host-is-back"
    assert host.mock_calls == [call("etcd03"), call().retry_open()]


class Survivors:
    """Stopped members, where etcd02 has the newest WAL and etcd01 the longest."""

    def __init__(self, work: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.positions = dict(
            zip(NAMES, [Position(2, 90), Position(3, 80), Position(3, 70)], strict=True)
        )
        self.revisions = dict(zip(NAMES, [45, 40, 35], strict=True))
        self.truncated: list[str] = []
        self.with_damaged_wal: list[str] = []
        monkeypatch.setattr(saving.member_copy, "read_all", self.read_copies)
        self.errors: dict[str, OpsError] = {}
        self.halted: list[str] = []
        self.rescued: list[str] = []
        self.run = Run(work / "config.yaml")
        self.run.config = config()
        self.run._fleet = FakeFleet()
        self.backups = Mock(
            run=self.run, work=work, repository=Mock(add_rescue=self.add_rescue)
        )
        monkeypatch.setattr(recover.host_steps, "step", self.step)
        monkeypatch.setattr(saving, "_read_wal", self.read_wal)
        monkeypatch.setattr(search.Search, "choose", search.Search.choice_so_far)
        monkeypatch.setattr(saving, "save_stopped_member", self.save)
        monkeypatch.setattr(
            saving,
            "verify_snapshot",
            lambda path: SimpleNamespace(revision=self.revisions[path.stem]),
        )

    def step(self, host: Any, *args: str) -> None:
        assert args == ("halt", "recover")
        self.halted.append(host.name)

    def read_wal(self, host: Any, path: Path, progress: Any) -> tuple[Wal, int]:
        assert host.name in self.halted
        assert path.name == f"{host.name}.wal" and callable(progress)
        is_damaged = host.name in self.with_damaged_wal
        return Wal(self.positions[host.name], 0, 0, 0, 0, 0, 0, is_damaged), 64

    def read_copies(self, run: Run, names: Sequence[str], work: Path) -> list[Any]:
        """Return copies whose databases are unusable."""
        assert (run, work) == (self.run, self.backups.work)
        return [
            MemberCopy(
                run,
                name,
                work,
                wal=ScannedWal([], tail_problem="", last_write=self.positions[name]),
                error="bad",
            )
            for name in names
        ]

    def save(self, host: Any, cluster: str, binaries: str, path: Path, *rest: Any):
        log, end, progress = rest
        assert (cluster, binaries) == ("etcd-cluster", "/opt/etcd/current")
        assert (path.stem, end) == (host.name, 64) and callable(progress)
        assert log.position == self.positions[host.name]
        if host.name in self.errors:
            raise self.errors[host.name]
        return manifest(member=host.name, keys=1), host.name in self.truncated

    def add_rescue(self, path: Path, saved: Any) -> Any:
        assert path.stem == saved.member
        self.rescued.append(saved.member)
        return saved

    def recovery(self, hosts: OldCluster) -> recover.Recovery:
        return recover.Recovery(self.run, self.run, hosts, self.backups, Overrides())

    def newest(self, names: Sequence[str] = NAMES, **options: bool) -> str:
        best = newest(
            saving.save_stopped(self.run, names, self.backups, **options).saved
        )
        name, snapshot, position = best.source, best.snapshot, best.position
        assert snapshot.path.stem == snapshot.manifest.member == name
        assert snapshot.name == snapshot.manifest.name
        assert position == self.positions[name]
        return name


@pytest.fixture
def survivors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Survivors:
    return Survivors(tmp_path, monkeypatch)


def test_survivor_with_the_highest_term_and_index_wins(survivors: Survivors) -> None:
    assert survivors.newest() == "etcd02"
    assert survivors.rescued == ["etcd02", "etcd03", "etcd01"]


def test_survivor_with_a_truncated_wal_can_win(survivors: Survivors) -> None:
    survivors.truncated = ["etcd01"]
    assert survivors.newest() == "etcd01"


def test_only_the_given_survivors_are_stopped(survivors: Survivors) -> None:
    noted: list[str] = []
    survivors.run.note_dependents = noted.extend
    assert survivors.newest(["etcd03"], stores_rescues=False) == "etcd03"
    assert noted == ["etcd03"]
    assert (survivors.halted, survivors.rescued) == (["etcd03"], [])


@pytest.mark.parametrize(
    "error", [HostError("damaged"), DiskFull("full"), HostError(FORCED_ON_LEARNER)]
)
def test_older_survivor_that_cannot_be_saved_is_skipped(
    survivors: Survivors, error: OpsError
) -> None:
    survivors.errors["etcd03"] = error
    assert survivors.newest() == "etcd02"
    assert survivors.rescued == ["etcd02", "etcd01"]


@pytest.mark.parametrize("error", [HostError("damaged"), DiskFull("full")])
def test_older_survivor_never_stands_in_for_the_newest(
    survivors: Survivors, error: OpsError
) -> None:
    survivors.errors["etcd02"] = error
    with pytest.raises(OpsError) as caught:
        survivors.newest()
    assert [*caught.value.failures] == [error]
    assert isinstance(error, DiskFull) or caught.value.hint.startswith("etcd02")
    assert survivors.rescued == []


@pytest.mark.parametrize("where", ["WAL", "start"])
@pytest.mark.parametrize("name", ["etcd02", "etcd03"])
def test_damage_that_is_found_late_is_fatal_only_if_writes_would_be_lost(
    survivors: Survivors, where: str, name: str
) -> None:
    if where == "WAL":
        survivors.with_damaged_wal = [name]
    else:
        survivors.errors[name] = HostError("does not start: wal: file not found")
    save = partial(saving.save_newest, survivors.run, NAMES, survivors.backups)
    if name == "etcd03":
        assert save().source == "etcd02"
        return
    with pytest.raises(OpsError) as caught:
        save()
    assert "snapshot.rebuild" in caught.value.hint


@pytest.mark.parametrize("is_full", [False, True])
def test_largest_cluster_wins_after_a_split_brain(
    survivors: Survivors, is_full: bool
) -> None:
    survivors.positions["etcd01"] = Position(9, 900)
    if is_full:
        survivors.errors["etcd01"] = DiskFull("full")
    run = survivors.run
    recovery = survivors.recovery(reachable(*SPLIT))
    assert recovery._newest_data().path.stem == "etcd02"
    assert survivors.rescued == ["etcd01", "etcd02", "etcd03"][is_full:]
    assert ["etcd01" in todo.message for todo in run.left_to_do] == [True] * is_full


@pytest.mark.parametrize(
    ("doubts", "answer", "rescued"),
    [((), None, ["wal"]), (("x",), None, ["wal"]), (("x",), "no", [])],
)
def test_replayed_data_is_stored_and_a_new_doubt_is_confirmed_first(
    survivors: Survivors, monkeypatch, doubts, answer, rescued
) -> None:
    snapshot = Snapshot(
        "wal", Path("wal.db"), info(), manifest(member="wal", keys=1), (9, 1)
    )
    replayed = Candidate(
        "the WAL", snapshot, Position(), "b", "etcd01", 1, doubts=doubts
    )
    monkeypatch.setattr(search.Search, "choose", lambda _: DataChoice(replayed))
    confirm = Mock(side_effect=answer and Refused("no", kind="not-confirmed"))
    monkeypatch.setattr(survivors.run, "confirm", confirm)
    recovery = survivors.recovery(reachable(cut_short("etcd03")))
    with pytest.raises(Refused) if answer else nullcontext():
        assert recovery._newest_data() is snapshot
    assert confirm.called == bool(doubts)
    assert survivors.rescued == ["etcd03", *rescued]


def test_search_is_for_the_cluster_of_the_saved_data(survivors: Survivors, monkeypatch):
    monkeypatch.setattr(search.Search, "choose", lambda s: DataChoice(s.candidates[0]))
    recovery = survivors.recovery(reachable(cut_short("etcd03")))
    recovery._newest_data()
    assert recovery.search.cluster_id == manifest().cluster_id


def test_announced_data_is_used_if_there_is_no_survivor(survivors: Survivors) -> None:
    snapshot = Snapshot("stored", Path("stored.db"), info(), manifest())
    recovery = survivors.recovery(reachable(damaged("etcd03")))
    chosen = Candidate("a backup", snapshot, Position(), "stored", "etcd01", 1)
    recovery.announced = DataChoice(chosen)
    assert recovery._newest_data() is snapshot and not survivors.halted


def test_members_of_different_clusters_take_precedence_over_a_quorum(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = Mock()
    monkeypatch.setattr(
        recover.preflight.data, "members_in_different_clusters", lambda facts: [other]
    )
    assert [*recover.quorum_not_lost(run, reachable(serving("etcd01")))] == [other]


def test_survivor_is_saved_with_the_binaries_of_its_runtime(
    survivors: Survivors,
) -> None:
    runtime = Mock(bin_dir={"3.6.16": "/opt/etcd/current"}.get)
    saving.save_stopped(survivors.run, ["etcd01"], survivors.backups, runtime)
    assert survivors.rescued == ["etcd01"]
