"""What destroy removes, in which order, and when it refuses."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops import paths
from etcdops.errors import HostsFailed, LockLost, OpsError, Refused, Unreachable
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import apply, connected_clients
from etcdops.remote.hosts.facts import HostFacts, Listener
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, plan_lines
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.destroy import destroy as task
from etcdops.tasks.destroy import leftovers
from etcdops.tasks.destroy.destroy import DestroyPlan, belongs_to_other_tool, destroy
from etcdops.tasks.destroy.final_backup import FinalBackup
from etcdops.tasks.destroy.leftovers import Leftovers
from etcdops.tasks.members import clean_host
from etcdops.tasks.restore import late_rescue, restore_preflight
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    cut_short,
    fresh,
    identity,
    interrupted,
    path,
    serving,
    with_restore,
)
from tests.support.fakes.fleet import FakeFleet

pytestmark = pytest.mark.usefixtures("no_dependents")

OURS = replace(serving("etcd01"), unit_text="# Written by etcdops\n")
CASES = {
    "an empty host": (fresh("etcd01"), False),
    "our member": (OURS, False),
    "it runs without our variables": (replace(OURS, running={}), True),
    "another unit": (
        fresh("etcd01", paths={paths.UNIT: path()}, unit_text="[Unit]\n"),
        True,
    ),
    "a container": (fresh("etcd01", listeners=(Listener(2379, 77, "etcd"),)), True),
    "another program": (
        fresh("etcd01", listeners=(Listener(2379, 77, "nginx"),)),
        False,
    ),
    "another unit with our files": (
        fresh("etcd01", paths={paths.UNIT: path(), paths.TRUST: path()}),
        True,
    ),
    "only the certificates of another": (
        fresh("etcd01", paths={paths.CLIENT_CA: path()}),
        True,
    ),
    "only our certificates": (
        fresh("etcd01", paths={paths.CLIENT_CA: path(), paths.TRUST: path()}),
        False,
    ),
}


@pytest.mark.parametrize(("fact", "is_foreign"), CASES.values(), ids=CASES)
def test_the_etcd_of_another_tool_is_recognized(
    fact: HostFacts, is_foreign: bool
) -> None:
    assert belongs_to_other_tool(fact) == is_foreign


INSTALLED = {paths.IDENTITY: path()}
RELEASE, ASIDE = "/opt/etcd/3.6.16", "/var/lib/etcd/aside-1"


def running(name: str = "etcd01", **known) -> HostFacts:
    return serving(name, **{"paths": INSTALLED, **known})


def stopped(name: str = "etcd01", **known) -> HostFacts:
    return cut_short(name, **{"paths": INSTALLED, "identity": identity(name), **known})


class Cluster:
    """Hosts that consist only of their facts. ``actions`` records what is done."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.facts = {name: fresh(name) for name in NAMES}
        self.remains = dict.fromkeys(NAMES, Leftovers())
        self.local_units: list[Step] = []
        self.actions: list[str] = []
        self.effects: list[ClientImpact] = []
        self.run = Run(directory / "config.yaml", _fleet=FakeFleet())
        self.run.config = config()
        monkeypatch.chdir(directory)
        for owner, name, fake in (
            (self.run, "confirm", self._confirm),
            (self.run, "announce", self.effects.append),
            (task, "read_facts", self._read_facts),
            (leftovers, "read", self._read_leftovers),
            (leftovers, "uninstall", self._uninstall),
            (leftovers, "delete_data", self._delete_data),
            (clean_host, "remove_all", self._remove_member),
            (apply, "control_etcd", self._control_etcd),
            (LocalUnits, "of", self._units),
            (FinalBackup, "store_running", self._backup("back up")),
            (FinalBackup, "store_stopped", self._backup("back up stopped")),
            (connected_clients, "describe", lambda fleet: "no clients"),
        ):
            monkeypatch.setattr(owner, name, fake)

    def has(self, *facts: HostFacts, **remains: Leftovers) -> None:
        self.facts |= {fact.name: fact for fact in facts}
        self.remains |= remains

    def _confirm(self, question, facts, answer) -> None:
        assert (facts, answer) == (self.facts, "etcd-cluster")
        assert ", ".join(NAMES) in question
        self.actions.append("confirm")

    def _backup(self, action: str):
        def store(backup: FinalBackup) -> None:
            assert backup.run is self.run
            assert backup.old.facts.keys() == self.facts.keys()
            self.backup_is_required = backup.deletes_data
            self.actions.append(action)

        return store

    def _read_facts(self, host) -> HostFacts:
        if host.name not in self.facts:
            raise Unreachable("no response")
        return self.facts[host.name]

    def _read_leftovers(self, settings, host) -> Leftovers:
        assert settings is self.run.config
        return self.remains[host.name]

    def _units(self, settings):
        assert settings is self.run.config
        return SimpleNamespace(all_removal_steps=lambda: [*self.local_units])

    def _control_etcd(self, host, verb, seconds) -> None:
        self.actions.append(f"{verb} {host.name}")

    def _remove_member(self, run, name, fact) -> None:
        assert run is self.run and fact == self.facts[name]
        self.actions.append(f"remove {name}")
        self.facts[name] = fresh(name)

    def _uninstall(self, settings, host) -> None:
        remains = self._read_leftovers(settings, host)
        self.actions.append(f"uninstall {host.name}")
        self.remains[host.name] = replace(remains, installed=())

    def _delete_data(self, settings, host) -> None:
        remains = self._read_leftovers(settings, host)
        self.actions.append(f"delete {host.name}")
        self.remains[host.name] = replace(remains, data=(), backups="", account="")


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize("options", [{}, {"delete_data": True}])
def test_nothing_is_removed_before_the_confirmation_and_both_backups(
    cluster: Cluster, options: dict[str, bool]
) -> None:
    cluster.has(*map(running, NAMES), etcd02=Leftovers(installed=(RELEASE,)))
    destroy(cluster.run, **options)
    assert cluster.actions == [
        "confirm",
        "back up",
        *("stop etcd02", "stop etcd03", "stop etcd01"),
        "back up stopped",
        *(f"remove {name}" for name in NAMES),
        "uninstall etcd02",
        *(f"delete {name}" for name in NAMES if options),
    ]
    assert cluster.backup_is_required is bool(options)
    assert cluster.effects == [ClientImpact.OUTAGE]


# The facts and leftovers of etcd01, and the actions with --delete-data.
ACTIONS = {
    "stopped member": (
        stopped(),
        Leftovers(),
        ["back up stopped", "remove etcd01", "delete etcd01"],
    ),
    "interrupted recovery": (
        interrupted(stopped(), paths.RECOVERY),
        Leftovers(),
        ["back up stopped", "remove etcd01", "delete etcd01"],
    ),
    "member without data": (stopped(data=""), Leftovers(), ["remove etcd01"]),
    "data without our files": (fresh("etcd01", data="wal"), Leftovers(), []),
    "empty host": (fresh("etcd01"), Leftovers(), []),
    "release": (fresh("etcd01"), Leftovers(installed=(RELEASE,)), ["uninstall etcd01"]),
    "set-aside data": (fresh("etcd01"), Leftovers(data=(ASIDE,)), ["delete etcd01"]),
    "scheduled backups": (
        fresh("etcd01"),
        Leftovers(backups="/srv"),
        ["delete etcd01"],
    ),
    "account": (fresh("etcd01"), Leftovers(account="etcd"), ["delete etcd01"]),
    "files of others": (
        fresh("etcd01"),
        Leftovers(of_others=(ASIDE,), other="/etc/etcd"),
        [],
    ),
}


@pytest.mark.parametrize("delete_data", [False, True])
@pytest.mark.parametrize(("fact", "remains", "actions"), ACTIONS.values(), ids=ACTIONS)
def test_only_what_etcdops_put_on_a_host_is_removed(
    cluster: Cluster, fact, remains, actions: list[str], delete_data: bool
) -> None:
    cluster.has(fact, etcd01=remains)
    destroy(cluster.run, delete_data=delete_data)
    expected = [action for action in actions if delete_data or "delete" not in action]
    assert cluster.actions == (["confirm", *expected] if expected else [])
    assert cluster.effects == []


def test_confirmation_lists_the_deleted_data_but_not_the_uninstalled_files(
    cluster: Cluster, capsys
) -> None:
    remains = Leftovers((RELEASE,), (ASIDE,), "/srv/backups", account="etcd")
    cluster.has(running(), etcd02=remains)
    plan = DestroyPlan.plan(cluster.run, True)
    plan.ask(plan.steps())
    shown = capsys.readouterr().err
    lines = [line.split("  ") for line in plan_lines(plan.steps())]
    deletions = [change for _, change in lines if change.startswith("delete ")]
    assert len(deletions) == 3
    assert all(change in shown for change in [*deletions, "store a final backup"])
    assert RELEASE not in shown
    assert "inv destroy --delete-data --dry-run" in shown
    assert {host for host, _ in lines} == {"here", "etcd01", "etcd02"}
    assert [change.split()[-1] for host, change in lines if host == "etcd02"] == [
        RELEASE,
        ASIDE,
        "/srv/backups",
        "etcd",
    ]


@pytest.mark.parametrize("delete_data", [False, True])
def test_confirmation_states_whether_the_data_is_deleted(
    cluster: Cluster, delete_data: bool
) -> None:
    questions = []
    cluster.run.confirm = lambda question, *_, **__: questions.append(question)
    DestroyPlan.plan(cluster.run, delete_data).ask([])
    assert ("delete" in questions[0]) is delete_data
    assert ("aside" in questions[0]) is not delete_data


@pytest.mark.parametrize(
    ("delete_data", "command"),
    [(False, "inv destroy --dry-run"), (True, "inv destroy --delete-data --dry-run")],
)
def test_confirmation_mentions_the_removal_and_the_matching_dry_run(
    cluster: Cluster, capsys, delete_data: bool, command: str
) -> None:
    cluster.has(running("etcd02"))
    destroy(cluster.run, delete_data=delete_data)
    shown = capsys.readouterr().err
    assert "stop etcd, and remove its files" in shown
    assert command in shown


def with_old_data(*, is_saved: bool) -> HostFacts:
    """Return a running etcd02 on which a restore has set data aside."""
    state = RestoreState(set_aside=("1",), unsaved=() if is_saved else ("1",))
    return with_restore(running("etcd02"), state)


@pytest.mark.parametrize("delete_data", [False, True])
@pytest.mark.parametrize("is_saved", [False, True], ids=["unsaved", "saved"])
def test_old_data_without_a_rescue_backup_is_stored_even_if_it_is_kept(
    cluster: Cluster, monkeypatch, is_saved: bool, delete_data: bool
) -> None:
    is_stored = not is_saved
    stored = []

    def store_unsaved(run: Run) -> None:
        assert run is cluster.run
        stored.extend(cluster.remains["etcd02"].data)

    monkeypatch.setattr(late_rescue, "store_unsaved", store_unsaved)
    cluster.has(with_old_data(is_saved=is_saved), etcd02=Leftovers(data=(ASIDE,)))
    planned = plan_lines(DestroyPlan.plan(cluster.run, delete_data).steps())
    assert (f"here  {late_rescue.STORE_OLD_DATA}" in planned) is is_stored
    destroy(cluster.run, delete_data=delete_data)
    assert stored == ([ASIDE] if is_stored else [])
    assert cluster.remains["etcd02"].data == (() if delete_data else (ASIDE,))


@pytest.mark.parametrize(
    ("delete_data", "error", "stops"),
    [(True, OpsError, True), (False, LockLost, True), (False, OpsError, False)],
)
def test_old_data_that_cannot_be_stored_prevents_only_a_deletion(
    cluster: Cluster, monkeypatch, capsys, delete_data, error, stops
) -> None:
    def store_unsaved(run: Run) -> None:
        raise error("no luck")

    monkeypatch.setattr(late_rescue, "store_unsaved", store_unsaved)
    cluster.has(with_old_data(is_saved=False), etcd02=Leftovers(data=(ASIDE,)))
    if stops:
        with pytest.raises(error, match="no luck"):
            destroy(cluster.run, delete_data=delete_data)
        assert {*cluster.actions} <= {"confirm", "back up"}
    else:
        destroy(cluster.run, delete_data=delete_data)
        assert "no luck; the hosts keep it" in capsys.readouterr().err


def test_dry_run_removes_nothing(cluster: Cluster) -> None:
    cluster.has(*map(running, NAMES))
    cluster.run.dry_run = True
    destroy(cluster.run, delete_data=True)
    assert cluster.actions == []


REFUSED = {
    "other-cluster": stopped(identity=identity("etcd01") | {"cluster": "other"}),
    "other-member": stopped(identity=identity("etcd02")),
    "foreign-etcd": running(running={}),
    "restore-cut-short": interrupted(stopped(), "20260101T000000Z-1f3c9a02"),
    "data-is-mount-point": stopped(mounted=True),
}


@pytest.mark.parametrize("kind", REFUSED)
def test_one_refused_host_prevents_any_removal(cluster: Cluster, kind: str) -> None:
    cluster.has(REFUSED[kind], stopped("etcd03"))
    with pytest.raises(Refused) as refused:
        destroy(cluster.run, delete_data=True)
    assert [reason.kind for reason in refused.value.reasons or [refused.value]] == [
        kind
    ]
    assert cluster.actions == []


def test_unreachable_host_prevents_any_removal(cluster: Cluster) -> None:
    cluster.has(*map(running, NAMES))
    del cluster.facts["etcd03"]
    with pytest.raises(HostsFailed) as failed:
        destroy(cluster.run)
    assert failed.value.hint == task.LOST_HOSTS_HINT
    assert cluster.actions == []


def test_running_member_missing_from_config_is_refused(
    cluster: Cluster, monkeypatch
) -> None:
    """It would keep serving, and no backup would contain its later writes."""
    cluster.has(*map(running, NAMES[:2]))
    cluster.run.config = config(members=NAMES[:2])
    # A member without a quorum responds only to this query.
    monkeypatch.setattr(
        restore_preflight,
        "probe_members",
        lambda run, facts, members, query: ([*members] * (query == "status"), [], []),
    )
    with pytest.raises(Refused) as refused:
        destroy(cluster.run, delete_data=True)
    assert [reason.kind for reason in refused.value.reasons] == ["not-in-config"]


def test_data_that_survives_its_deletion_is_an_error(
    cluster: Cluster, monkeypatch
) -> None:
    cluster.has(etcd01=Leftovers(data=(ASIDE,)))
    monkeypatch.setattr(leftovers, "delete_data", lambda *_: None)
    with pytest.raises(OpsError, match=ASIDE):
        destroy(cluster.run, delete_data=True)


@pytest.mark.parametrize("installed", [(), (RELEASE,)])
def test_data_that_is_kept_is_reported(cluster: Cluster, installed, capsys) -> None:
    cluster.has(etcd01=Leftovers(installed, (ASIDE,), "/srv/backups"))
    destroy(cluster.run)
    assert f"{ASIDE}, /srv/backups" in capsys.readouterr().err


def test_firewall_rules_of_each_host_are_removed(cluster: Cluster, monkeypatch) -> None:
    def removal(run: Run, name: str) -> Step:
        assert run is cluster.run
        return Step([name], lambda: None)

    monkeypatch.setattr(ports, "remove_all_rules", removal)
    assert plan_lines(DestroyPlan.plan(cluster.run, False).steps()) == [*NAMES]


def test_upkeep_is_removed_and_not_expected_to_run_again(cluster: Cluster) -> None:
    now = datetime.now(UTC)
    settings = cluster.run.config
    UpkeepRecord(began=now, ended=now, exit_code=0, next_by=now).write(settings)
    cluster.local_units.append(Step(["here  timer"], cluster.local_units.clear))
    destroy(cluster.run)
    assert cluster.local_units == []
    assert UpkeepRecord.read(settings).next_by is None
