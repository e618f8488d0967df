"""The plans of add-member, replace-member and move-member, and how they end if
something fails."""

from __future__ import annotations

from dataclasses import replace
from itertools import count, cycle
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.edit_config import Edit
from etcdops.config.settings import Member, PkiSection
from etcdops.errors import OpsError, Refused, Unreachable
from etcdops.formats.etcd.etcdctl_output import ClusterMember, View
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import plan_lines
from etcdops.tasks.members import add
from etcdops.tasks.members.join import Join, Learner
from etcdops.tasks.members.join_state import JoinState
from etcdops.tasks.members.member_list import ClusterSurvey
from etcdops.tasks.members.move import Move
from etcdops.tasks.members.replace import Replacement, _replace, replace_member
from tests.unit import golden
from tests.unit.build import (
    NAMES,
    address,
    config,
    cut_short,
    fresh,
    identity,
    interrupted,
    member,
    path,
    serving,
    status,
    unstarted,
    view,
)
from tests.unit.fleet import Answering
from tests.unit.keystore import make_ca, make_leaves
from tests.unit.tasks.members.runs import run_of

pytestmark = pytest.mark.usefixtures("open_ports")

NEW = Member(name="etcd04", address=address("etcd04"))
EDIT = Edit(Path("config.yaml"), b"", b"", config())
FULL = view(
    "etcd01", healthy=False, error="Active Alarm(s): NOSPACE", members=view().members
)


def plain(name: str) -> ClusterMember:
    return member(
        name,
        peer_urls=(f"http://{address(name)}:2380",),
        client_urls=(f"http://{address(name)}:2379",),
    )


def runs(name: str, **known: Any) -> HostFacts:
    """A member of a cluster without TLS, with the etcd.conf of deploy but another
    initial-cluster."""
    url = f"http://{address(name)}"
    running = {
        "ETCD_LISTEN_CLIENT_URLS": f"{url}:2379,http://127.0.0.1:2379",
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
    golden.check(
        f"membership/{name}.txt", "".join(f"{line}\n" for line in lines).encode()
    )


def test_plan_to_add_a_new_member() -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"))
    join = Join.plan(run_of(), NEW, survey, survey.members, EDIT)
    assert not join.is_done
    shown("add", plan_lines(join.steps("")))


def test_member_is_added_while_another_one_in_config_yaml_waits(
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


def test_a_member_is_replaced_while_another_one_in_config_yaml_waits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"), fresh("etcd05"))
    planned: list[Replacement] = []
    monkeypatch.setattr(
        "etcdops.tasks.members.member_list.survey_cluster", lambda run, name: survey
    )
    monkeypatch.setattr(Run, "fleet", Answering({"etcd03": Unreachable("no route")}))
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
def test_a_new_member_gets_no_keys_of_a_former_one(
    tmp_path: Path, others_know: tuple[str, ...], was_member: bool
) -> None:
    """Somebody has removed it with etcdctl. Keys that only an interrupted add-member
    has made are good."""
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


def test_plan_to_add_a_member_again_that_a_person_has_added_with_a_wrong_url() -> None:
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
        "/etc/etcd/identity.json"  # the facts here have no content of files
    ]


def test_plan_to_replace_a_member_whose_host_answers() -> None:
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
    """The version of the cluster is that of its oldest member, and etcd does not add a
    member with another one."""
    survey = survey_of(*map(on_release, NAMES, versions), fresh("etcd04"))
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
def test_host_of_another_member_is_not_cleaned_as_that_of_the_replaced_one(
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
    monkeypatch.setattr(Run, "fleet", Answering({"etcd03": fact}))
    plan.clean()
    assert plan.cleanup_skip_reason(fact) == why
    assert cleaned == ([] if why else ["etcd03"])
    monkeypatch.setattr(Join, "steps", lambda self, undone: [])
    where = "etcd03 (192.0.2.13)"
    cleaning = [
        f"{where}  systemctl disable --now etcd and its timers",
        f"{where}  set {paths.DATA_DIR} aside",
        f"{where}  remove {paths.IDENTITY}",
    ]
    assert plan_lines(plan.steps()) == ([] if why else cleaning)


@pytest.mark.parametrize("away", [False, True])
def test_config_yaml_is_changed_when_nothing_else_is_left(away: bool) -> None:
    """Or the same command would not complete an interrupted replacement.

    Only for a host that is away there is no other way.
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
            # no copy of the disk of etcd02
            cut_short("etcd04", identity={**identity("etcd02"), "cluster_id": "c2"}),
            "is member etcd02 of this cluster",
        ),
        (
            interrupted(fresh("etcd04"), "20260101T000000Z-ab"),
            "restore 20260101T000000Z-ab was interrupted here",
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


HIDDEN = (
    "rpc error: code = Unavailable desc = etcdserver: rpc not supported for learner"
)
APPLIED = {
    "in sync": (view("etcd04", status=status("etcd04", applied=95)), True),
    "it still copies": (view("etcd04", status=status("etcd04", applied=50)), False),
    "it does not answer yet": (View(), False),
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
    # the leader was killed just now
    assert not replace(learner, furthest=replace(furthest, leader=0)).is_in_sync


def test_a_copy_that_begins_again_and_again_is_no_progress(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock = SimpleNamespace(monotonic=count().__next__, sleep=lambda seconds: None)
    sizes = cycle([0, 10, 20])
    monkeypatch.setattr("etcdops.tasks.members.join.time", clock)
    monkeypatch.setattr(Run, "fleet", Answering({"etcd04": None}))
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
    assert clock.monotonic() < run.timeout + 10


def test_survey_names_the_members_with_a_quorum_and_the_leader_first() -> None:
    survey = survey_of(
        runs("etcd02"),
        runs("etcd01"),
        replace(runs("etcd03"), view=view("etcd03", healthy=False)),
    )
    assert survey.others("etcd02") == ["etcd01"]
    assert survey.others("") == ["etcd01", "etcd02"]  # the leader first
    assert survey.healthy_ids == {1, 2}


@pytest.mark.parametrize(
    ("answer", "outcome"),
    [
        (Unreachable("no route"), "no other member reported"),
        # without a quorum, its list may be an old one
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
def test_failed_join_cleans_the_host_only_if_the_member_has_no_vote(
    answer: View | OpsError, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    survey = survey_of(*map(runs, NAMES), fresh("etcd04"))
    run = run_of()
    join = Join.plan(run, NEW, survey, survey.members, EDIT)
    run._fleet = Answering(dict.fromkeys(NAMES, answer))
    monkeypatch.setattr("etcdops.tasks.members.join.time.sleep", lambda seconds: None)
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
    """A dry run shows the error, too."""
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
