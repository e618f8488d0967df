"""Plans and failure handling of add-member, replace-member and move-member."""

from contextlib import nullcontext
from dataclasses import replace
from itertools import cycle
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import ANY, Mock, call

import pytest

from etcdops import paths
from etcdops.config.edit_config import Edit
from etcdops.config.settings import Member, PkiSection
from etcdops.errors import HostError, HostsFailed, OpsError, Refused, Unreachable
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.etcdctl_output import ClusterMember, View
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, plan_lines
from etcdops.tasks.members import add
from etcdops.tasks.members.join import Join, Learner, _read_learner_host
from etcdops.tasks.members.join_state import JoinState
from etcdops.tasks.members.member_list import ClusterSurvey
from etcdops.tasks.members.move import Move
from etcdops.tasks.members.replace import Replacement, _replace, replace_member
from tests.support import golden_files
from tests.support.builders.cluster_state import (
    NAMES,
    address,
    client_url,
    config,
    cut_short,
    fresh,
    identity,
    interrupted,
    member,
    path,
    peer_url,
    serving,
    status,
    unstarted,
    view,
)
from tests.support.builders.keystore import make_ca, make_leaves
from tests.support.builders.runs import build_run
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import PresetFleet
from tests.unit.tasks.members.runs import run_of

pytestmark = pytest.mark.usefixtures("open_ports")

NEW = Member(name="etcd04", address=address("etcd04"))
EDIT = Edit(Path("config.yaml"), b"", b"", config())
FULL = view(
    "etcd01",
    healthy=False,
    error="Active Alarm(s): NOSPACE",
    members=view("etcd01").members,
)


def plain(name: str) -> ClusterMember:
    return member(
        name,
        peer_urls=(peer_url(name, "http"),),
        client_urls=(client_url(name, "http"),),
    )


def runs(name: str, **known: Any) -> HostFacts:
    """Return a deployed member without TLS whose initial-cluster setting differs."""
    urls = client_url(name, "http"), client_url(name, "http", "127.0.0.1")
    running = {
        "ETCD_LISTEN_CLIENT_URLS": ",".join(urls),
        "ETCDOPS_STARTED_WITH": "0",
    }
    answer = view(name, members=tuple(plain(peer) for peer in NAMES))
    return serving(name, **{"running": running, "view": answer, **known})


def survey_of(*facts: HostFacts, half: tuple[ClusterMember, ...] = ()) -> ClusterSurvey:
    cluster = tuple(plain(name) for name in NAMES)
    return ClusterSurvey(
        HostResults({fact.name: fact for fact in facts}), (*cluster, *half)
    )


def shown(name: str, lines: list[str]) -> None:
    golden_files.check(
        f"membership/{name}.txt", "".join(f"{line}\n" for line in lines).encode()
    )


def test_plan_to_add_a_new_member() -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"))
    join = Join.plan(run_of(), NEW, survey, survey.members, EDIT)
    assert not join.is_done
    shown("add", plan_lines(join.steps("")))


def test_add_ignores_another_pending_member_in_config_yaml(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"), fresh("etcd05"))
    planned: list[Join] = []
    monkeypatch.setattr(add.member_list, "survey_cluster", lambda run, name: survey)
    monkeypatch.setattr(add, "_add", planned.append)
    add.add_member(run_of(*NAMES, "etcd04", "etcd05"), "etcd04", "", "")
    (join,) = planned
    assert join.run.names == [*NAMES, "etcd04"]
    assert list(join.survey.facts) == [*NAMES, "etcd04"]


def test_replace_ignores_another_pending_member_in_config_yaml(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"), fresh("etcd05"))
    planned: list[Replacement] = []
    monkeypatch.setattr(
        "etcdops.tasks.members.member_list.survey_cluster", lambda run, name: survey
    )
    monkeypatch.setattr(Run, "fleet", PresetFleet({"etcd03": Unreachable("no route")}))
    monkeypatch.setattr("etcdops.tasks.members.replace._replace", planned.append)
    edit = replace(EDIT, config=run_of("etcd01", "etcd02", "etcd05", "etcd04").config)
    monkeypatch.setattr(
        "etcdops.config.edit_config.replace_member", lambda config, old, new: edit
    )
    replace_member(run_of(*NAMES, "etcd05"), "etcd03", "etcd04", address("etcd04"), "")
    (plan,) = planned
    assert plan.join.run.names == ["etcd01", "etcd02", "etcd04"]
    assert not any("etcd05" in line for line in plan_lines(plan.steps()))


@pytest.mark.parametrize(
    ("others_know", "was_member"),
    [((), False), (("etcd04",), True), (("big-etcd04",), False)],
)
def test_new_member_does_not_reuse_a_former_members_keys(
    tmp_path: Path, others_know: tuple[str, ...], was_member: bool
) -> None:
    """The former member was removed with etcdctl.

    Keys that were merely generated by an interrupted add-member can be reused.
    """
    run = Run(Path("config.yaml"))
    run.config = config(members=(*NAMES, "etcd04")).model_copy(
        update={"pki": PkiSection(dir=str(tmp_path))}
    )
    make_ca(run.keystore, run.now())
    make_leaves(run.keystore, [NEW], run.now())
    known = (*NAMES, *others_know)
    listed = ",".join(f"{name}=https://10.0.0.4:2380" for name in known)
    others = [serving(name, conf={"ETCD_INITIAL_CLUSTER": listed}) for name in NAMES]
    survey = survey_of(*others, fresh("etcd04"))
    new = Join(run, NEW, survey, JoinState(), "token", EDIT)
    assert new.has_keys_of_former_member == was_member
    lines = plan_lines(add._steps(new))
    made = f"here  make {tmp_path}/members/etcd04/peer.pem  (there is none yet)"
    assert (made in lines) == was_member
    revoked = [line for line in lines if "here  revoke the certificates" in line]
    assert len(revoked) == was_member


def test_plan_to_re_add_a_member_listed_with_a_wrong_url() -> None:
    half = unstarted("etcd04", peer_urls=("https://192.0.2.14:2380",))
    survey = survey_of(
        *map(runs, NAMES),
        cut_short("etcd04", identity=identity("etcd09")),
        half=(half,),
    )
    join = Join.plan(run_of(), NEW, survey, survey.members, EDIT)
    shown("add-anew", plan_lines(join.steps("")))


def test_voter_needs_only_its_identity_file() -> None:
    known = plain("etcd04")
    fact = runs("etcd04", identity={})
    survey = survey_of(*map(runs, NAMES), fact, half=(known,))
    join = Join.plan(run_of(), NEW, survey, survey.members, None)
    assert not join.is_done  # it has no identity file yet
    shown("guard", plan_lines(join.steps("")))
    survey = survey_of(*map(runs, NAMES), runs("etcd04"), half=(known,))
    assert [
        str(change.resource)
        for change in Join.plan(run_of(), NEW, survey, survey.members, None).changes()
    ] == [
        "/etc/etcd/identity.json"  # these facts lack file contents
    ]


def test_plan_to_replace_a_member_whose_host_responds() -> None:
    host = cut_short("etcd03", identity=identity("etcd03"))
    survey = survey_of(runs("etcd01"), runs("etcd02"), fresh("etcd04"))
    voters = tuple(voter for voter in survey.members if voter.name != "etcd03")
    join = Join.plan(run_of("etcd01", "etcd02", "etcd04"), NEW, survey, voters, EDIT)
    old = Member(name="etcd03", address=address("etcd03"))
    plan = Replacement(join.run, old, plain("etcd03"), host, join)
    shown("replace", plan_lines(plan.steps()))


def on_release(name: str, version: str) -> HostFacts:
    return runs(name, executable=f"/opt/etcd/{version}/etcd")


OTHERS = "{}: runs etcd {}, but config.yaml specifies 3.6.16"
RELEASES = {
    "an upgrade has brought one further": (("3.7.3", "3.6.16", "3.6.16"), []),
    "and all but one": (("3.7.3", "3.7.3", "3.6.16"), []),
    "all that are left run the new one": (
        ("3.7.3", "3.7.3"),
        [OTHERS.format(name, "3.7.3") for name in NAMES[:2]],
    ),
    "one is a minor behind": (
        ("3.5.30", "3.6.16", "3.6.16"),
        [OTHERS.format("etcd01", "3.5.30")],
    ),
}


@pytest.mark.parametrize(("versions", "wanted"), RELEASES.values(), ids=RELEASES.keys())
def test_new_member_must_have_the_minor_of_the_oldest_member(
    versions: tuple[str, ...], wanted: list[str]
) -> None:
    """The oldest member sets the cluster version, which a new member must match."""
    survey = survey_of(*map(on_release, NAMES, versions, strict=False), fresh("etcd04"))
    said = []
    try:
        Join.plan(run_of(), NEW, survey, survey.members, EDIT)
    except Refused as refused:
        said = [str(reason).partition(";")[0] for reason in refused.reasons]
    assert said == wanted


# The new etcd03 is a voter at etcd04's address.
THERE = runs(
    "etcd03",
    addresses=fresh("etcd04").addresses,
    boot_id="boot-of-new",
    paths={paths.IDENTITY: path()},
)
HOSTS: dict[str, tuple[HostFacts, str]] = {
    "the old one's": (
        cut_short(
            "etcd03",
            identity={**identity("etcd03"), "member_id": "33"},
            paths=THERE.paths,
        ),
        "",
    ),
    "the new one's": (THERE, "its address now points to the new member's host"),
    "the new one's, before it was known": (
        replace(THERE, identity={}),
        "its address now points to the new member's host",
    ),
    "a member's, which has started anew": (
        replace(THERE, boot_id="b"),
        "its address now points to the host of member 3",
    ),
}


@pytest.mark.parametrize("host", HOSTS)
def test_replace_does_not_clean_another_members_host(
    host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    fact, why = HOSTS[host]
    member = Member(name="etcd03", address=address("etcd04"))
    run = run_of("etcd01", "etcd02", member.model_dump())
    survey = survey_of(runs("etcd01"), runs("etcd02"), THERE)
    join = Join(run, member, survey, JoinState(listed=plain("etcd03")), "", EDIT)
    old = Member(name="etcd03", address=address("etcd03"))
    plan = Replacement(run, old, None, fact, join)
    cleaned: list[str] = []
    monkeypatch.setattr(
        "etcdops.tasks.members.clean_host.clean",
        lambda run, name, fact: cleaned.append(name),
    )
    monkeypatch.setattr(Run, "fleet", PresetFleet({"etcd03": fact}))
    plan.clean()
    assert plan.cleanup_skip_reason(fact) == why
    assert cleaned == ([] if why else ["etcd03"])
    monkeypatch.setattr(Join, "steps", lambda self, undone: [])
    where = "etcd03 (192.0.2.13)"
    cleaning = [
        f"{where}  stop and disable etcd and its timers",
        f"{where}  set {paths.DATA_DIR} aside",
        f"{where}  remove {paths.IDENTITY}",
    ]
    assert plan_lines(plan.steps()) == ([] if why else cleaning)


@pytest.mark.parametrize("away", [False, True])
def test_config_yaml_is_changed_last(away: bool) -> None:
    """Otherwise, repeating the command would not finish an interrupted replacement.

    Only the cleanup of an unreachable host has to come later.
    """
    known = runs("etcd01")
    makes_backups = {**known.paths, paths.BACKUP_SERVICE: path()}
    survey = survey_of(
        replace(known, paths=makes_backups), runs("etcd02"), fresh("etcd04")
    )
    voters = tuple(voter for voter in survey.members if voter.name != "etcd03")
    run = run_of("etcd01", "etcd02", "etcd04")
    join = Join.plan(run, NEW, survey, voters, EDIT)
    own = None if away else HOSTS["the old one's"][0]
    old = Member(name="etcd03", address=address("etcd03"))
    plan = Replacement(run, old, plain("etcd03"), own, join)
    lines = plan_lines(plan.steps())
    assert f"etcd04  {paths.BACKUP_TIMER}" in lines
    written = lines.index("here  config.yaml: etcd04 at 192.0.2.14")
    rest = [line.partition("  ")[0] for line in lines[written + 1 :]]
    assert rest == ["etcd03 (192.0.2.13)"] * away


@pytest.mark.parametrize("alone", [False, True], ids=["others", "alone"])
def test_plan_to_move_a_member(alone: bool) -> None:
    there = Member(name="etcd03", address="192.0.2.33")
    run = run_of("etcd01", "etcd02", {"name": "etcd03", "address": "192.0.2.33"})
    facts = {name: runs(name) for name in NAMES[:2]} | {
        "etcd03": cut_short("etcd03", identity=identity("etcd03"))
    }
    move = Move(run, there, HostResults(facts), plain("etcd03"), alone, EDIT)
    shown(f"move-{'alone' if alone else 'others'}", plan_lines(move.steps()))


@pytest.mark.parametrize(
    ("host", "words"),
    [
        (
            fresh("etcd04", data="files"),
            "/var/lib/etcd/default.etcd contains files that do not belong to etcd",
        ),
        (
            cut_short("etcd04", conf={"ETCD_INITIAL_CLUSTER_TOKEN": "x"}),
            "/var/lib/etcd/default.etcd holds data from a different cluster",
        ),
        (
            cut_short("etcd04", identity={**identity("etcd04"), "cluster": "b"}),
            "is a member of another cluster, b",
        ),
        (
            # Not a copy of etcd02's disk, because the cluster ID differs.
            cut_short("etcd04", identity={**identity("etcd02"), "cluster_id": "c2"}),
            "already belongs to member etcd02 of this cluster",
        ),
        (
            interrupted(fresh("etcd04"), "20260101T000000Z-ab"),
            "restore 20260101T000000Z-ab was interrupted on this host",
        ),
        (
            fresh(
                "etcd04", boot_id="boot-of-etcd01", addresses=runs("etcd01").addresses
            ),
            "192.0.2.14 is not an address",
        ),
    ],
)
def test_host_with_other_data_or_another_member_is_refused(
    host: HostFacts, words: str
) -> None:
    survey = survey_of(*map(runs, NAMES), host)
    with pytest.raises(Refused) as refused:
        Join.plan(run_of(), NEW, survey, survey.members, EDIT)
    assert any(
        str(reason).startswith(f"etcd04: {words}") for reason in refused.value.reasons
    )


HIDDEN = "etcdserver: user name is empty"
APPLIED = {
    "in sync": (view("etcd04", status=status("etcd04", applied=95)), True),
    "it still copies": (view("etcd04", status=status("etcd04", applied=50)), False),
    "it does not answer yet": (View(), False),
    "it times out": (View(error="context deadline exceeded"), False),
    "with authentication on it says nothing": (View(error=HIDDEN), True),
}


@pytest.mark.parametrize(("says", "in_sync"), APPLIED.values(), ids=APPLIED)
def test_a_learner_in_sync_is_promoted(says: View, in_sync: bool) -> None:
    fact = runs("etcd04", view=says)
    furthest = status("etcd01", index=100)
    learner = Learner(fact, 20, plain("etcd04"), furthest)
    assert learner.is_in_sync == in_sync
    if in_sync:
        known = learner.fact_with_status.view.status
        assert known
        assert known.member_id == plain("etcd04").id
    assert not replace(learner, listed=None).is_in_sync
    # The leader has just been killed.
    assert not replace(learner, furthest=replace(furthest, leader=0)).is_in_sync


def test_learner_is_queried_only_for_its_status_and_without_a_login() -> None:
    host = Mock(member=NEW, dns_names=())
    host.run.return_value.stdout = ""
    host.run_with_credentials.side_effect = Unreachable("no route")
    with pytest.raises(Unreachable):
        _read_learner_host(host)
    (script, *_), options = host.run_with_credentials.call_args
    assert "QUERIES=status" in script.variables
    assert options["user"] == Credentials()


def test_repeatedly_restarted_copy_does_not_count_as_progress(
    monkeypatch: pytest.MonkeyPatch, clock: FakeClock
) -> None:
    sizes = cycle([0, 10, 20])
    monkeypatch.setattr(Run, "fleet", PresetFleet({"etcd04": None}))
    for name in ("_add", "_require_reachable", "_require_start"):
        monkeypatch.setattr(Join, name, lambda *_: None)
    monkeypatch.setattr(
        Join,
        "_poll_learner",
        lambda join: Learner(runs("etcd04"), next(sizes), None, None),
    )
    run = run_of()
    join = Join(run, NEW, survey_of(*map(runs, NAMES)), JoinState(), "", EDIT)
    with pytest.raises(OpsError, match="is not in sync after"):
        join._start_and_promote()
    assert sum(clock.sleeps) < run.timeout + 10


def test_survey_lists_members_with_a_quorum_leader_first() -> None:
    survey = survey_of(
        runs("etcd02"),
        runs("etcd01"),
        replace(runs("etcd03"), view=view("etcd03", healthy=False)),
    )
    assert survey.others("etcd02") == ["etcd01"]
    assert survey.others("") == ["etcd01", "etcd02"]  # the leader first
    assert survey.healthy_ids == {1, 2}


def test_renamed_member_is_not_among_those_that_remain() -> None:
    survey = survey_of(*map(runs, NAMES))
    assert survey.remaining_without(survey.members[0], "old") == ["etcd02", "etcd03"]


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        (Unreachable("no route"), "no other member reported"),
        # Without a quorum, its member list may be stale.
        (view("etcd01", healthy=False), "no other member reported"),
        (view("etcd01", members=None), "no other member reported"),
        (
            view("etcd01", members=(*map(plain, NAMES), plain("etcd04"))),
            "etcd04 is already a voter",
        ),
        (view("etcd01", members=tuple(map(plain, NAMES))), "cleaned"),
        (FULL, "cleaned"),
        (replace(FULL, error="Active Alarm(s): CORRUPT"), "cleaned"),
    ],
)
def test_failed_join_cleans_the_host_only_of_a_non_voter(
    answer: View | OpsError,
    outcome: str,
    monkeypatch: pytest.MonkeyPatch,
    clock: FakeClock,
) -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"))
    run = run_of()
    join = Join.plan(run, NEW, survey, survey.members, EDIT)
    run._fleet = PresetFleet(dict.fromkeys(NAMES, answer))
    cleaned: list[str] = []
    monkeypatch.setattr(
        "etcdops.tasks.members.clean_host.remove_member",
        lambda run, name: cleaned.append(name),
    )
    try:
        said = join._remove()
    except OpsError as error:
        said = error.message
    assert (said or "cleaned").startswith(outcome)
    assert cleaned == (["etcd04"] if outcome == "cleaned" else [])


@pytest.mark.parametrize("dry_run", [False, True])
def test_old_member_is_not_removed_if_the_download_fails(
    monkeypatch: pytest.MonkeyPatch, dry_run: bool
) -> None:
    """A dry run also reports the error."""
    survey = survey_of(runs("etcd01"), runs("etcd02"), fresh("etcd04"))
    voters = tuple(voter for voter in survey.members if voter.name != "etcd03")
    run = run_of("etcd01", "etcd02", "etcd04")
    run.yes = True
    run.dry_run = dry_run
    join = Join.plan(run, NEW, survey, voters, EDIT)
    old = Member(name="etcd03", address=address("etcd03"))
    plan = Replacement(run, old, plain("etcd03"), None, join)
    done: list[str] = []

    def remove(*_: object) -> None:
        done.append("left")

    def fetch(*_: object) -> None:
        raise OpsError("no route to the mirror")

    monkeypatch.setattr("etcdops.tasks.members.member_list.change", remove)
    monkeypatch.setattr("etcdops.remote.cluster.host_changes.fetch_archives", fetch)
    with pytest.raises(OpsError, match="no route to the mirror"):
        _replace(plan)
    assert done == []


@pytest.mark.parametrize(
    ("clean_first", "host", "is_checked"),
    [
        ("its data", cut_short("etcd04"), True),
        ("its files", fresh("etcd04"), False),
        ("", cut_short("etcd04"), False),
    ],
)
def test_data_is_checked_for_last_copies_before_it_is_set_aside(
    monkeypatch: pytest.MonkeyPatch, clean_first: str, host: HostFacts, is_checked: bool
) -> None:
    run = run_of()
    monkeypatch.setattr(
        "etcdops.recovery.lost_writes.last_copy.refuse_if_last_copy", lambda *args: args
    )
    join = Join(run, NEW, survey_of(host), JoinState(clean_first=clean_first), "", EDIT)
    assert join.check_old_data() == ((run, "etcd04") if is_checked else "")


LEARNER = replace(plain("etcd04"), learner=True)


@pytest.mark.parametrize(
    ("listed", "is_voter"),
    [((), False), ((LEARNER,), False), ((plain("etcd04"),), True)],
)
def test_new_member_is_a_voter_only_once_promoted(
    listed: tuple[ClusterMember, ...], is_voter: bool
) -> None:
    join = Join(run_of(), NEW, survey_of(), JoinState(), "", EDIT)
    assert join._is_voter((plain("etcd01"), *listed)) == is_voter


@pytest.mark.parametrize("delay", [0, 1])
def test_failed_join_removes_its_learner_and_then_cleans_its_host(
    monkeypatch: pytest.MonkeyPatch, delay: int, clock: FakeClock
) -> None:
    """The learner may only show up in the second poll."""
    run = run_of()
    join = Join(run, NEW, survey_of(*map(runs, NAMES)), JoinState(), "", EDIT)
    voters = tuple(map(plain, NAMES))
    polls = [voters] * delay + [(*voters, LEARNER)]

    def query(*args: object) -> HostResults[View]:
        assert args == (run, [*NAMES])
        return HostResults(
            {"etcd01": View(), "etcd02": view("etcd01", members=polls.pop(0))}
        )

    done = Mock()
    module = "etcdops.tasks.members.join"
    monkeypatch.setattr(f"{module}.query_members", query)
    clock.on_sleep = done.sleep
    monkeypatch.setattr(f"{module}.member_list.removal", done.removal)
    monkeypatch.setattr(f"{module}.clean_host.remove_member", done.clean)
    monkeypatch.setattr(f"{module}.ports", done.ports)
    unsafe = done.ports.plan_rules.return_value.without_unsafe_removals.return_value
    unsafe.remove.do.side_effect = HostsFailed([Unreachable("no route")])
    assert join._remove() == ""
    remaining, others = done.ports.plan_rules.call_args.args
    assert remaining.names == others == [*NAMES]
    rules = call.ports.plan_rules(remaining, others)
    assert done.mock_calls == [
        *[call.sleep(1.0)] * delay,
        *call.removal(run, ["etcd02"], LEARNER, "etcd04").do().call_list(),
        call.clean(run, "etcd04"),
        *call.ports.remove_all_rules(run, "etcd04").do().call_list(),
        *rules.without_unsafe_removals(remaining.config, (*voters, LEARNER), LEARNER)
        .remove.do()
        .call_list(),
    ]


def test_learner_needs_a_running_etcd_with_nine_tenths_of_the_log() -> None:
    fact = runs("etcd04", view=view("etcd04", status=status("etcd04", applied=90)))
    learner = Learner(fact, 20, LEARNER, status("etcd01", index=100))
    assert learner.is_in_sync
    assert not replace(learner, furthest=status("etcd01", index=101)).is_in_sync
    starting = replace(fact, unit=replace(fact.unit, active="activating"))
    assert not replace(learner, fact=starting).is_in_sync


@pytest.mark.parametrize(
    ("tls", "listed", "action", "has_keys", "can_issue", "expected"),
    [
        (True, None, "renew", True, True, True),
        (True, None, "keep", True, True, False),
        (True, None, "renew", False, True, False),
        (True, None, "renew", True, False, False),
        (True, LEARNER, "renew", True, True, False),
        (False, None, "renew", True, True, False),
    ],
)
def test_keys_for_another_address_belong_to_a_former_member(
    monkeypatch: pytest.MonkeyPatch,
    tls: bool,
    listed: ClusterMember | None,
    action: str,
    has_keys: bool,
    can_issue: bool,
    expected: bool,
) -> None:
    run = build_run(config=config(tls=tls), keystore=Mock(), now=Mock())
    run.keystore.update.return_value = [Mock(action=action)]
    keys = SimpleNamespace(
        has_keys=lambda run, name: has_keys, can_issue=lambda run: can_issue
    )
    monkeypatch.setattr("etcdops.tasks.members.join.revoke_member", keys)
    join = Join(run, NEW, survey_of(), JoinState(listed=listed), "", EDIT)
    assert join.has_keys_of_former_member == expected
    check = call(run.now(), run.keystore.requests(), dry_run=True)
    assert run.keystore.update.call_args_list in ([], [check])


JOIN = "etcdops.tasks.members.join"


def join_from(entry: JoinState, edit: Edit | None = EDIT) -> Join:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"))
    return Join(run_of(), NEW, survey, entry, "token", edit)


def recorded(monkeypatch: pytest.MonkeyPatch, *names: str) -> Mock:
    """Replace these functions of join.py with mocks named for their last component."""
    done = Mock()
    for name in names:
        mock = getattr(done, name.rpartition(".")[2].lstrip("_"))
        monkeypatch.setattr(f"{JOIN}.{name}", mock)
    return done


def test_join_is_checked_against_the_members_that_stay(monkeypatch) -> None:
    done = recorded(
        monkeypatch,
        "host_changes.find_token",
        "preflight.for_new_member",
        "member_list.pki_mismatches",
        "find_join_state",
    )
    done.for_new_member.return_value = done.pki_mismatches.return_value = []
    expected = join_from(done.find_join_state.return_value)
    run, survey = expected.run, expected.survey
    done.find_token.return_value = "token"
    assert Join.plan(run, NEW, survey, survey.members[:2], EDIT) == expected
    assert done.mock_calls == [
        call.find_token(run.config, survey.facts.without(["etcd04"])),
        call.for_new_member(run.config, "etcd04", survey.facts, {1, 2}, "token"),
        call.pki_mismatches(run, NEW, survey.facts),
        call.find_join_state(run.config, survey.members[:2], NEW, fresh("etcd04")),
    ]


@pytest.mark.parametrize("pending", ["", "promotion", "host", "others", "config"])
def test_join_is_done_only_if_nothing_is_pending(monkeypatch, pending: str) -> None:
    listed = LEARNER if pending == "promotion" else plain("etcd04")
    join = join_from(JoinState(listed), EDIT if pending == "config" else None)
    done = recorded(monkeypatch, "Join.changes", "member_list.initial_cluster_changes")
    done.changes.return_value = ["change"] * (pending == "host")
    others = done.initial_cluster_changes
    others.return_value = ["change"] * (pending == "others")
    assert join.is_done is (not pending)
    assert others.call_args in (None, call(join.run, join.other_hosts))


@pytest.mark.parametrize("replaces_keys", [False, True])
def test_certificates_are_issued_only_for_the_new_member(
    monkeypatch: pytest.MonkeyPatch, replaces_keys: bool
) -> None:
    step = recorded(monkeypatch, "certificates.step").step
    join = join_from(JoinState())
    assert join.certificates(replaces_keys=replaces_keys) is step.return_value
    step.assert_called_once_with(
        ANY, join.survey.facts, without=["etcd04"] * replaces_keys
    )
    assert step.call_args.args[0].names == ["etcd04"]


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (JoinState(), "prepare start"),
        (JoinState(LEARNER), "prepare start"),
        (JoinState(plain("etcd04")), "prepare"),
        (JoinState(clean_first="its data"), "note clean prepare start"),
        (JoinState(remove_first=LEARNER), "note remove prepare start"),
        (JoinState(None, LEARNER, "", "its data"), "note remove clean prepare start"),
    ],
)
def test_host_is_cleaned_and_learner_removed_only_if_planned(
    monkeypatch: pytest.MonkeyPatch, entry: JoinState, expected: str
) -> None:
    join = join_from(entry)
    run, done = join.run, Mock()

    def change_hosts(run: Run, title: str, changes, facts) -> Step:
        return Step([], lambda: done.prepare(run, changes(), facts))

    monkeypatch.setattr(f"{JOIN}.member_list.change_hosts", change_hosts)
    monkeypatch.setattr(
        f"{JOIN}.member_list.removal",
        lambda *args: Step([], lambda: done.remove(*args)),
    )
    monkeypatch.setattr(f"{JOIN}.clean_host.remove_member", done.clean)
    monkeypatch.setattr(Join, "changes", lambda join: ["change"])
    monkeypatch.setattr(Join, "_start_and_promote", done.start)
    monkeypatch.setattr(run, "note_dependents", done.note)
    join._run_or_roll_back(join._join_steps(), "")
    calls = {
        "note": call.note(["etcd04"]),
        "remove": call.remove(run, [*NAMES], LEARNER, "etcd04"),
        "clean": call.clean(run, "etcd04"),
        "prepare": call.prepare(run, {"etcd04": ["change"]}, join.survey.facts),
        "start": call.start(),
    }
    assert done.mock_calls == [calls[name] for name in expected.split()]
    adds = any("member add" in line for line in plan_lines(join._join_steps()))
    assert adds is (entry.listed is None)


@pytest.mark.parametrize(
    ("removal", "edit", "hint"),
    [
        ("", EDIT, "rolled back"),
        ("already a voter", EDIT, "already a voter"),
        (OpsError("no quorum"), EDIT, "`inv remove-member 192.0.2.14`"),
        (OpsError("no quorum"), None, "`inv remove-member etcd04`"),
    ],
)
def test_failed_join_reports_the_outcome_of_its_rollback(
    monkeypatch: pytest.MonkeyPatch, removal, edit: Edit | None, hint: str
) -> None:
    monkeypatch.setattr(Join, "_remove", Mock(side_effect=[removal]))
    error = Unreachable("no route")
    step = Step([], Mock(side_effect=HostsFailed([error])))
    with pytest.raises(Unreachable):
        join_from(JoinState(), edit)._run_or_roll_back([step], "rolled back")
    assert hint in error.hint


def test_interrupted_join_reconnects_and_rolls_back(monkeypatch) -> None:
    done = recorded(monkeypatch, "Run.reconnect", "Join._remove")
    step = Step([], Mock(side_effect=KeyboardInterrupt))
    done.remove.return_value = ""
    with pytest.raises(KeyboardInterrupt):
        join_from(JoinState())._run_or_roll_back([step], "rolled back")
    assert done.mock_calls == [call.reconnect(), call.remove()]


@pytest.mark.parametrize(
    ("is_learner", "error", "expected"),
    [
        (False, "", True),
        (True, "", True),
        (True, "can only promote a learner member which is in sync with leader", False),
        (True, "member not found", None),
    ],
)
def test_identity_file_is_written_before_the_promotion(
    monkeypatch: pytest.MonkeyPatch, is_learner: bool, error: str, expected: bool | None
) -> None:
    done = recorded(
        monkeypatch,
        "Join._identity_changes",
        "host_changes.push",
        "Join._require_reachable",
        "member_list.change",
    )
    done.change.side_effect = HostError(error) if error else None
    join = join_from(JoinState())
    learner = Mock(listed=replace(LEARNER, id=0xAB, learner=is_learner))
    with pytest.raises(HostError) if expected is None else nullcontext():
        assert join._promote(learner) is expected
    promotion = call.change(join.run, [*NAMES], ("promote", "ab"), join._is_voter, ANY)
    assert done.mock_calls == [
        call.identity_changes(learner.fact_with_status),
        call.push(join.run, {"etcd04": done.identity_changes.return_value}),
        *[call.require_reachable(), promotion] * is_learner,
    ]


@pytest.mark.parametrize("clean_first", ["", "its data"])
def test_changes_assume_an_empty_host_only_if_it_will_be_cleaned(
    monkeypatch: pytest.MonkeyPatch, clean_first: str
) -> None:
    done = recorded(
        monkeypatch,
        "clean_host.facts_after",
        "Join._desired",
        "desired.resources",
        "diff",
    )
    join_from(JoinState(clean_first=clean_first)).changes()
    fact = done.facts_after.return_value if clean_first else fresh("etcd04")
    done.diff.assert_called_once_with(done.resources.return_value, fact)
