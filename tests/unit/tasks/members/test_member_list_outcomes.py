"""Surveys and changes of the member list of a simulated cluster."""

from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.errors import HostError, Unhealthy
from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.host_results import HostResults
from etcdops.pki.keystore import Keystore
from etcdops.tasks.members import member_list
from etcdops.tasks.members.member_list import ClusterSurvey, survey_cluster
from tests.support.builders.cluster_state import (
    NAMES,
    member,
    serving,
    status,
    three,
    view,
)
from tests.support.builders.keystore import make_ca


@pytest.fixture(autouse=True)
def _deployed(etcd):
    etcd.deploy(tls=True)


def freeze(etcd, name: str, **known) -> None:
    """Keep a member's response as it is now, with changes to its status."""
    current = etcd.view_of(etcd[name])
    etcd[name].view = replace(current, status=replace(current.status, **known))


def survey(etcd) -> ClusterSurvey:
    return survey_cluster(etcd.run(), "etcd02")


def remove(etcd) -> None:
    listed = etcd.members[etcd["etcd02"].id]
    step = member_list.removal(etcd.run(), ["etcd03", "etcd01"], listed, "etcd02")
    assert step.lines == [f"etcd03  etcdctl member remove {listed.id:x}"]
    step.do()


def test_list_comes_from_the_most_current_member_with_a_quorum():
    def lists(name: str, applied: int, **known) -> View:
        own = status(name, applied=applied)
        return view(name, status=own, members=(member(name),), **known)

    views = {
        "etcd01": lists("etcd01", 9, healthy=False),
        "etcd02": view("etcd02", status=None),
        "etcd03": lists("etcd03", 1),
        "etcd04": view("etcd04", status=status("etcd04", applied=9), members=None),
    }
    assert member_list.listed(HostResults(views)) == (member("etcd03"),)
    assert member_list.healthy_ids(HostResults(views)) == {3, 4}


def test_other_members_are_those_with_a_quorum_and_the_leader_first():
    facts = three(lambda n: serving(n, view=view(n, status=status(n, leader="etcd03"))))
    down = serving("etcd04", view=view("etcd04", healthy=False))
    found = ClusterSurvey(HostResults({**facts, "etcd04": down}), ())
    assert found.others("etcd02") == ["etcd03", "etcd01"]
    assert found.healthy_ids == {1, 2, 3}
    assert found.remaining_without(member("etcd01"), "etcd02") == ["etcd03"]


def test_membership_is_not_changed_without_a_quorum(etcd):
    etcd["etcd01"].stop()
    etcd["etcd03"].stop()
    refusal = etcd.refuses(lambda: survey(etcd), "no-quorum")
    assert {"etcd01", "etcd03"} <= {reason.host for reason in refusal.details}


def test_only_the_changed_member_may_belong_to_another_cluster(etcd):
    for name in ("etcd02", "etcd03"):
        assert len(survey(etcd).members) == 3
        etcd[name].update(identity=etcd[name].facts.identity | {"cluster": "other"})
    etcd.refuses(lambda: survey(etcd), "other-cluster")


def test_membership_is_not_changed_during_an_interrupted_restore(etcd):
    etcd["etcd02"].restore = RestoreState(blocked_by="1")
    etcd.refuses(lambda: survey(etcd), "restore-cut-short")


@pytest.mark.parametrize("name", ["etcd02", "etcd03"])
def test_only_the_changed_member_may_have_split_off(etcd, name):
    freeze(etcd, name, leader=etcd[name].id, cluster_id=0xC2)
    etcd[name].view = replace(etcd[name].view, members=(etcd.members[etcd[name].id],))
    if name == "etcd02":
        assert len(survey(etcd).members) == 3
    else:
        etcd.refuses(lambda: survey(etcd), "separate-clusters")


def test_other_hosts_that_missed_a_restore_are_left_out(etcd):
    freeze(etcd, "etcd01", revision=MIN_BUMPED_REVISION)
    old_token = {"ETCD_INITIAL_CLUSTER_TOKEN": "etcd-cluster-20200101T000000Z-0a1b2c3d"}
    for name in ("etcd02", "etcd03"):
        etcd[name].update(conf=etcd[name].facts.conf | old_token)
    assert [*survey(etcd).facts] == ["etcd01", "etcd02"]


@pytest.mark.parametrize(
    ("hashes", "kind"),
    [
        ({}, ""),
        ({"etcd02": None}, ""),
        ({"etcd02": 2}, "corrupt-alarm"),
        ({"etcd03": 2}, "data-differs"),
        ({"etcd03": None}, "data-differs"),
    ],
)
def test_corrupt_alarm_requires_that_the_other_members_agree(etcd, hashes, kind):
    etcd.alarm = "CORRUPT"
    for name, value in hashes.items():
        etcd[name].data_hash = value
        if value is None:
            etcd[name].stop()
    if kind:
        refusal = etcd.refuses(lambda: survey(etcd), kind)
        assert (refusal.host == "etcd02") == (kind == "corrupt-alarm")
        assert refusal.message.startswith("a CORRUPT alarm is active")
        assert "too few" not in refusal.message
    else:
        assert survey(etcd).members


def test_survey_warns_only_about_manual_changes_that_clients_need(etcd, capsys):
    other = Keystore(etcd.pki.with_name("other"), etcd.config.pki)
    make_ca(other, etcd.run().now())
    host = etcd["etcd03"]
    host.edit(paths.CLIENT_CA, host.files[paths.CLIENT_CA] + other.read("ca.pem"))
    host.edit(paths.UNIT, host.files[paths.UNIT] + b"# a note\n")
    capsys.readouterr()
    survey(etcd)
    warnings = capsys.readouterr().err
    assert (paths.CLIENT_CA in warnings, paths.UNIT in warnings) == (True, False)


def test_pki_dir_of_another_cluster_is_a_mismatch(etcd):
    facts = survey(etcd).facts
    new = etcd.config.member("etcd02")
    assert not member_list.pki_mismatches(etcd.run(), new, facts)
    etcd.configure("pki", dir="other")
    make_ca(etcd.run().keystore, etcd.run().now())
    reasons = member_list.pki_mismatches(etcd.run(), new, facts)
    assert {reason.host for reason in reasons} == {*NAMES}


def test_removal_is_retried_on_the_next_member_after_each_rejection(etcd, monkeypatch):
    asked = []
    run_command = member_list.run_command
    monkeypatch.setattr(
        member_list,
        "run_command",
        lambda run, via, args: asked.append(via) or run_command(run, via, args),
    )
    etcd.etcdctl_errors = ["Error: etcdserver: unhealthy cluster"] * 3
    args = ("remove", f"{etcd['etcd02'].id:x}")
    member_list.change(etcd.run(), NAMES, args, lambda found: len(found) == 2, "")
    assert (asked, etcd.voters) == ([*NAMES, "etcd01"], ["etcd01", "etcd03"])


@pytest.mark.parametrize("failures", [0, 2])
def test_change_pauses_only_before_a_retry(etcd, clock, failures):
    etcd.etcdctl_errors = ["Error: etcdserver: no leader"] * failures
    clock.sleeps.clear()
    remove(etcd)
    assert len(clock.sleeps) == (failures and failures + 1)


def test_list_of_a_member_without_a_quorum_does_not_confirm_a_change(etcd):
    stale = replace(etcd.view_of(etcd["etcd03"]), healthy=False)
    etcd["etcd03"].view = replace(stale, members=stale.members[::2])
    etcd.after["remove etcd02"] = lambda: setattr(etcd["etcd03"], "view", None)
    remove(etcd)
    assert etcd.voters == ["etcd01", "etcd03"]


def test_list_of_the_removed_member_does_not_confirm_its_removal(etcd):
    own = etcd.view_of(etcd["etcd02"])
    etcd["etcd02"].view = replace(own, members=own.members[::2])
    remove(etcd)
    assert etcd.voters == ["etcd01", "etcd03"]


def test_change_fails_if_no_member_can_be_reached(etcd):
    for name in NAMES:
        etcd[name].is_reachable = False
    with pytest.raises(HostError, match="connection lost") as caught:
        remove(etcd)
    assert caught.value.host == "etcd03"


@pytest.mark.parametrize("fault", ["stale list", "hangs", "no leader"])
def test_removal_waits_until_the_others_are_healthy_and_know_it(etcd, fault):
    def damage() -> None:
        if fault == "hangs":
            etcd["etcd03"].hangs = True
        elif fault == "no leader":
            freeze(etcd, "etcd01", leader=0)
            freeze(etcd, "etcd03", leader=0)

    if fault == "stale list":
        freeze(etcd, "etcd03")
    etcd.after["remove etcd02"] = damage
    with pytest.raises(Unhealthy, match="timed out") as caught:
        remove(etcd)
    if fault == "stale list":
        assert "etcd02 has left" in caught.value.details[0].message


@pytest.mark.parametrize("leader", ["etcd02", "etcd03"])
def test_leadership_is_transferred_only_if_the_member_leads_by_then(etcd, leader):
    step = member_list.leadership_transfer(etcd.run(), "etcd02", leads=False)
    assert not step.lines
    (line,) = member_list.leadership_transfer(etcd.run(), "etcd02", leads=True).lines
    assert line.startswith("etcd02  etcdctl move-leader")
    etcd.leader = etcd[leader].id
    etcd["etcd01"].stop()
    step.do()
    assert etcd.leader == etcd["etcd03"].id


@pytest.mark.parametrize("settings", [{}, {"log-level": "warn"}])
def test_new_member_list_is_not_sent_along_with_other_changes(etcd, settings):
    facts = survey(etcd).facts
    etcd.set_members(*NAMES, "etcd04")
    etcd.configure(settings=settings)
    changes = member_list.initial_cluster_changes(etcd.run(), facts)
    sent = {name: [one.resource.path for one in changes[name]] for name in changes}
    assert sent == ({} if settings else {name: [paths.CONF] for name in NAMES})


def test_peer_url_is_set_for_the_given_member(etcd):
    """Another member that has the URL does not count as the change."""
    id_ = etcd["etcd02"].id
    (url,) = etcd.members[etcd["etcd03"].id].peer_urls
    member_list.set_peer_url(etcd.run(), NAMES, id_, url, "etcd02")
    assert etcd.members[id_].peer_urls == (url,)
