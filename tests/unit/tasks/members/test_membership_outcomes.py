"""The state in which the membership tasks leave a simulated cluster."""

import dataclasses
import re
import shutil

import pytest
from cryptography import x509

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, Refused, UsageError
from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.recovery.lost_writes import last_copy
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.tasks.deploy.deploy import deploy
from etcdops.tasks.members.add import add_member
from etcdops.tasks.members.replace import replace_member
from tests.support.builders.cluster_state import NAMES, address

NEW = address("etcd04")
FOUR = [*NAMES, "etcd04"]
CLIENT = "198.51.100.7"


def add(etcd, name="etcd04", at=NEW, ssh="", **options) -> None:
    add_member(etcd.run(**options), name, at, ssh)


def replace(etcd, new="", at="", ssh="", *, yes=True, **options) -> None:
    replace_member(etcd.run(yes=yes, **options), "etcd02", new, at, ssh)


def is_revoked(etcd, host) -> bool:
    """Return whether etcd03 rejects the peer certificate in the facts ``host``."""
    leaf = x509.load_pem_x509_certificate(host.certificates[paths.PEER].encode())
    crl = x509.load_der_x509_crl(etcd["etcd03"].facts.revocation_list)
    return leaf.serial_number in {entry.serial_number for entry in crl}


def admits_peer(etcd, name: str, source: str) -> bool:
    port = etcd.config.member(name).peer_endpoint.port
    return etcd[name].firewall.admits(source, port)


@pytest.mark.parametrize("tls", [False, True])
def test_new_member_becomes_a_voter_that_every_host_knows(etcd, capsys, tls):
    etcd.configure("firewall", clients=[CLIENT])
    etcd.deploy(tls=tls)
    add(etcd, dry_run=True)
    assert (etcd.history, etcd.config.names) == ([], [*NAMES])
    add(etcd)
    assert etcd.serving == etcd.voters == etcd.config.names == FOUR
    assert all([*dict(etcd[name].facts.initial_members)] == FOUR for name in FOUR)
    assert etcd["etcd04"].facts.identity["member_id"] == f"{etcd['etcd04'].id:x}"
    assert etcd["etcd04"].facts.running["ETCD_INITIAL_CLUSTER_STATE"] == "existing"
    assert etcd["etcd04"].facts.unit.enabled == "enabled"
    assert admits_peer(etcd, "etcd02", NEW)
    assert (etcd.did("restart"), etcd.effects) == ([], {ClientImpact.INTERRUPTION})

    assert "etcd04 is a voter" in capsys.readouterr().out

    etcd.history.clear()
    add(etcd, at="")
    assert not etcd.history
    assert capsys.readouterr().out.startswith("nothing to do")


def test_new_member_is_reached_through_its_ssh_setting(etcd):
    etcd.deploy()
    add(etcd, ssh=f"{NEW}:2222")
    added = etcd.config.member("etcd04")
    assert (added.ssh, added.port) == (NEW, 2222)
    add(etcd, ssh=f"{NEW}:2222")
    add(etcd)


@pytest.mark.parametrize(
    ("name", "at", "ssh", "error"),
    [
        ("etcd04", "", "", "address of etcd04 is missing"),
        ("etcd02", NEW, "", "already in"),
        ("etcd02", "", "other", "already in"),
        ("etcd02", "", f"{address('etcd02')}:2222", "already in"),
    ],
)
def test_add_rejects_arguments_that_contradict_the_config(etcd, name, at, ssh, error):
    with pytest.raises(UsageError, match=error):
        add(etcd, name, at, ssh)


def test_only_member_can_be_neither_added_nor_replaced(etcd):
    etcd.set_members("etcd02")
    with pytest.raises(UsageError, match="only member"):
        add(etcd, "etcd02", "")
    assert etcd.refuses(lambda: replace(etcd), "only-member").host == "etcd02"


def test_members_in_the_config_join_one_at_a_time(etcd):
    etcd.deploy()
    etcd.set_members(*FOUR, "etcd05")
    add(etcd, "etcd05", "")
    assert etcd.voters == [*NAMES, "etcd05"]
    assert not etcd["etcd04"].files


@pytest.mark.parametrize("task", [add, replace])
def test_nothing_changes_if_the_new_host_is_unreachable(etcd, task):
    etcd.deploy()
    etcd["etcd04"].is_reachable = False
    with pytest.raises(HostsFailed) as caught:
        task(etcd, at=NEW)
    assert [reason.message for reason in caught.value.reasons] == ["no response"]
    assert not etcd.history


@pytest.mark.parametrize("task", [add, replace])
def test_closed_port_of_the_new_host_is_refused(etcd, task):
    etcd.deploy()
    etcd["etcd04"].is_blocked = True
    etcd.refuses(lambda: task(etcd, at=NEW), "port-closed")


@pytest.mark.parametrize("task", [add, replace])
def test_closed_client_port_of_another_member_is_no_obstacle(etcd, task):
    etcd.deploy()
    etcd["etcd03"].blocked_port = etcd.config.member("etcd03").client_endpoint.port
    task(etcd, at=NEW)
    assert etcd["etcd04"].facts.is_running


@pytest.mark.parametrize(
    ("ssh", "arguments"), [("", NEW), (NEW, f"{NEW} --ssh={NEW}"), (None, None)]
)
def test_member_is_not_added_while_another_is_down(etcd, ssh, arguments):
    etcd.deploy()
    if ssh is None:
        etcd.set_members(*FOUR)
    etcd["etcd02"].stop()
    refusal = etcd.refuses(lambda: add(etcd, ssh=ssh or ""), "unhealthy")
    command = " ".join(filter(None, ["inv replace-member etcd02", arguments]))
    assert refusal.hint.endswith(f"`{command}`")


def test_full_quota_does_not_block_a_new_member(etcd):
    etcd.deploy()
    etcd.alarm = "NOSPACE"
    add(etcd)
    assert etcd.voters == FOUR


def test_stray_data_on_the_new_host_must_be_confirmed(etcd):
    etcd.deploy()
    etcd["etcd04"].update(stray_data=("/srv/etcd",))
    etcd.refuses(lambda: add(etcd), "no-terminal")


def test_restriction_that_only_the_new_member_gets_must_be_confirmed(etcd, declines):
    etcd.deploy()
    etcd.configure(settings={"enable-grpc-gateway": False})
    etcd.refuses(lambda: add(etcd), "not-confirmed")


def test_member_that_fails_to_start_is_removed_again(etcd):
    etcd.deploy()
    etcd["etcd04"].crashes_with = "existing"
    with pytest.raises(HostError) as caught:
        add(etcd)
    assert caught.value.hint == "the cluster is unchanged; etcd04 was not added"
    assert (len(etcd.members), etcd.config.names) == (3, [*NAMES])
    assert not etcd["etcd04"].files


def test_learner_from_an_interrupted_run_is_promoted(etcd, capsys):
    etcd.deploy()
    etcd.set_members(*FOUR)
    id_ = etcd.add_learner(etcd.config.member("etcd04").peer_endpoint.url("http"))
    add(etcd)
    assert (etcd.voters, etcd["etcd04"].id) == (FOUR, id_)
    assert "continuing from there" in capsys.readouterr().err


def test_removing_a_member_that_was_added_by_hand_must_be_confirmed(etcd):
    etcd.deploy()
    wrong = etcd.add_learner(f"http://{NEW}:9999")
    etcd.refuses(lambda: add(etcd), "no-terminal")
    add(etcd, yes=True)
    assert (etcd.voters, wrong in etcd.members) == (FOUR, False)


def remove_by_hand(etcd, name: str) -> None:
    del etcd.members[etcd[name].id]
    etcd[name].stop()


@pytest.mark.parametrize("loss", ["", "etcd02 has writes that are in no backup"])
def test_setting_aside_unsaved_writes_must_be_confirmed(etcd, monkeypatch, loss):
    etcd.deploy()
    old_id = etcd["etcd02"].id
    remove_by_hand(etcd, "etcd02")
    monkeypatch.setattr(last_copy, "refuse_if_last_copy", lambda *_: loss)
    if loss:
        refusal = etcd.refuses(lambda: add(etcd, "etcd02", ""), "no-terminal")
        assert loss in refusal.message
    add(etcd, "etcd02", "", yes=bool(loss))
    assert (etcd.serving, etcd["etcd02"].set_aside) == ([*NAMES], [old_id])


def test_former_member_comes_back_with_new_keys(etcd):
    etcd.deploy(tls=True)
    old = etcd["etcd02"].facts
    remove_by_hand(etcd, "etcd02")
    etcd["etcd03"].clients = [CLIENT]
    add(etcd, "etcd02", "", dry_run=True)
    assert ClientImpact.RESTARTS in etcd.effects
    add(etcd, "etcd02", "")
    assert is_revoked(etcd, old)
    assert not is_revoked(etcd, etcd["etcd02"].facts)
    assert etcd.did("restart") == ["etcd03"]


@pytest.mark.parametrize(
    ("new", "at"), [("", ""), ("", NEW), ("etcd04", ""), ("etcd04", NEW)]
)
def test_replacement_gets_a_new_id_and_the_old_keys_are_revoked(etcd, capsys, new, at):
    etcd.configure("firewall", clients=[CLIENT])
    etcd.deploy(tls=True)
    old_host = etcd["etcd02"]
    old, old_id = old_host.facts, old_host.id
    old_host.stop()
    etcd["etcd03"].clients = [CLIENT]
    etcd.refuses(lambda: replace(etcd, new, at, yes=False), "no-terminal")
    assert etcd.effects == {ClientImpact.INTERRUPTION, ClientImpact.RESTARTS}
    replace(etcd, new, at)
    name = new or "etcd02"
    assert etcd.serving == etcd.voters == sorted(["etcd01", name, "etcd03"])
    assert etcd.config.member(name).address == (at or address("etcd02"))
    assert (old_id in etcd.members, old_host.set_aside) == (False, [old_id])
    assert is_revoked(etcd, old)
    assert not is_revoked(etcd, etcd["etcd04" if at else "etcd02"].facts)
    assert admits_peer(etcd, "etcd03", address("etcd02")) == (not at)
    assert (etcd.did("restart"), etcd.had_outage) == (["etcd03"], False)

    output = capsys.readouterr()
    assert "has replaced etcd02" in output.out
    assert "keys" not in "".join(re.findall("warning: .*", output.err))

    etcd.history.clear()
    replace(etcd, new, at)
    assert not etcd.history
    assert capsys.readouterr().out.startswith("nothing to do")


def test_leader_hands_over_before_it_is_replaced(etcd):
    etcd.deploy()
    etcd.leader = etcd["etcd02"].id
    replace(etcd, at=NEW)
    assert etcd.history.index("move-leader etcd01") < etcd.history.index(
        "remove etcd02"
    )


@pytest.mark.parametrize("fault", ["", "deleted files", "unmounted", "other directory"])
def test_serving_member_is_replaced_in_place_only_if_its_data_must_go(etcd, fault):
    etcd.deploy()
    host = etcd["etcd02"]
    old_id = host.id
    if fault == "deleted files":
        host.update_next_start(lost=("database",))
    elif fault == "unmounted":
        host.update(data="", wal_path="")
    elif fault == "other directory":
        host.update(misplaced_data="/srv/old", data_path="/srv/old")
    replace(etcd)
    assert (old_id not in etcd.members, etcd.serving) == (bool(fault), [*NAMES])


def test_lost_host_is_replaced(etcd):
    etcd.deploy()
    etcd["etcd02"].stop()
    etcd["etcd02"].is_reachable = False
    replace(etcd, at=NEW)
    assert etcd.serving == [*NAMES]


@pytest.mark.parametrize(
    ("at", "ssh", "expected"),
    [
        ("", "", (address("etcd02"), 2222)),
        (NEW, "", ("", 2222)),
        (NEW, f"{NEW}:22", (NEW, 22)),
    ],
)
def test_replacement_inherits_the_ssh_name_only_on_the_same_host(
    etcd, at, ssh, expected
):
    own = address("etcd02")
    member = {"name": "etcd02", "address": own, "ssh": own, "port": 2222}
    etcd.set_members("etcd01", member, "etcd03")
    etcd.deploy()
    etcd["etcd02"].lose_data()
    replace(etcd, at=at, ssh=ssh)
    new = etcd.config.member("etcd02")
    assert (new.ssh, new.port) == expected


def test_replacement_that_is_already_in_the_config_is_added(etcd):
    etcd.deploy()
    remove_by_hand(etcd, "etcd02")
    etcd.set_members("etcd01", "etcd04", "etcd03")
    with pytest.raises(UsageError, match="already in"):
        replace(etcd, "etcd04", address("etcd05"))
    replace(etcd, "etcd04")
    assert etcd.voters == ["etcd01", "etcd03", "etcd04"]


def test_member_with_a_peer_address_needs_one_on_a_new_host(etcd):
    peers = {name: f"198.51.100.{index}" for index, name in enumerate(NAMES, 1)}
    etcd.set_members(
        *({"name": n, "address": address(n), "peer_address": peers[n]} for n in NAMES)
    )
    refusal = etcd.refuses(lambda: replace(etcd, at=NEW), "several-addresses")
    assert refusal.host == "etcd02"
    with pytest.raises(UsageError, match="needs one too"):
        add(etcd)


def test_member_is_not_replaced_if_the_others_would_have_no_quorum(etcd):
    etcd.deploy()
    etcd["etcd03"].stop()
    refusal = etcd.refuses(lambda: replace(etcd, at=NEW), "would-lose-quorum")
    assert refusal.host == "etcd02"


@pytest.mark.parametrize(
    ("has_writes", "at"), [("etcd02", ""), ("etcd02", NEW), ("etcd04", NEW)]
)
def test_last_copy_of_some_writes_is_not_set_aside(etcd, monkeypatch, has_writes, at):
    def refuse(run, name: str) -> None:
        if run.config.member(name).address == address(has_writes):
            raise Refused("it has the only copy", kind="last-copy-of-writes")

    etcd.deploy()
    add(etcd)
    remove_by_hand(etcd, "etcd04")
    etcd.set_members(*NAMES)
    etcd["etcd02"].stop()
    monkeypatch.setattr(last_copy, "refuse_if_last_copy", refuse)
    etcd.refuses(lambda: replace(etcd, at=at), "last-copy-of-writes")


@pytest.mark.parametrize("task", [add, replace])
def test_confirmation_does_not_cover_hosts_that_have_changed_since(
    etcd, monkeypatch, task
):
    def accept(*_) -> str:
        etcd["etcd03"].is_reachable = False
        return "yes"

    etcd.deploy()
    etcd.add_learner(f"http://{NEW}:9999")
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("etcdops.output.Reporter.ask", accept)
    with pytest.raises(Refused) as caught:
        task(etcd, at=NEW, yes=False)
    assert (caught.value.kind, etcd.history) == ("hosts-changed", [])


def test_member_that_missed_a_restore_rejoins_only_after_confirmation(etcd):
    etcd.deploy()
    host = etcd["etcd02"]
    old_id = host.id
    host.view = etcd.view_of(host)
    old_token = "etcd-cluster-20200101T000000Z-0a1b2c3d"
    host.update(conf=host.facts.conf | {"ETCD_INITIAL_CLUSTER_TOKEN": old_token})
    del etcd.members[old_id]
    etcd.revision = MIN_BUMPED_REVISION
    etcd.after["clean etcd02"] = lambda: setattr(host, "view", None)
    etcd.refuses(lambda: add(etcd, "etcd02", ""), "no-terminal")
    add(etcd, "etcd02", "", yes=True)
    assert (etcd.serving, host.set_aside) == ([*NAMES], [old_id])


def test_learner_that_has_stopped_is_added_again_without_a_question(etcd):
    etcd.deploy()
    add(etcd)
    host = etcd["etcd04"]
    host.stop()
    etcd.members[host.id] = dataclasses.replace(etcd.members[host.id], learner=True)
    add(etcd)
    assert (etcd.voters, len(host.set_aside)) == (FOUR, 1)


@pytest.mark.parametrize(("old", "new"), [("etcd02", "etcd03"), ("etcd09", "etcd04")])
def test_replacement_needs_a_known_member_and_an_unused_name(etcd, old, new):
    etcd.deploy()
    with pytest.raises(UsageError):
        replace_member(etcd.run(yes=True), old, new, NEW if new == "etcd04" else "", "")
    assert not etcd.history


def test_member_is_not_replaced_while_the_config_lacks_another(etcd):
    """The old member would be removed, and the new one could not start."""
    etcd.deploy()
    add(etcd)
    etcd.set_members(*NAMES)
    etcd["etcd02"].lose_data()
    with pytest.raises(Refused, match="nothing was changed") as caught:
        replace(etcd)
    assert "etcd04" in str(caught.value.reasons[0])


@pytest.mark.parametrize(("version", "works"), [("3.5.20", False), ("3.7.3", True)])
def test_only_newer_releases_replace_a_member_while_another_is_down(
    etcd, version, works
):
    etcd.set_members(*FOUR, "etcd05")
    etcd.deploy(version=version)
    etcd["etcd02"].lose_data()
    etcd["etcd05"].stop()
    etcd["etcd05"].is_reachable = False
    if works:
        replace(etcd)
        assert etcd.serving == FOUR
    else:
        etcd.refuses(lambda: replace(etcd), "other-member-down")


def test_replacement_warns_about_stray_data_and_restrictions(etcd, capsys):
    etcd.deploy()
    etcd["etcd04"].update(stray_data=("/srv/etcd",))
    etcd.configure(settings={"enable-grpc-gateway": False})
    replace(etcd, at=NEW)
    warnings = "".join(re.findall("warning: .*", capsys.readouterr().err))
    assert "/srv/etcd" in warnings
    assert "enable-grpc-gateway" in warnings
    assert "keys" not in warnings


def test_replacement_keeps_the_keys_if_new_ones_cannot_be_issued(etcd, capsys):
    etcd.deploy(tls=True)
    for key in etcd.pki.glob("*ca-key.pem"):
        key.unlink()
    old = etcd["etcd02"].facts
    etcd["etcd02"].lose_data()
    replace(etcd)
    assert etcd["etcd02"].facts.certificates == old.certificates
    assert not is_revoked(etcd, old)
    assert "etcd02 keeps its keys" in capsys.readouterr().err


@pytest.mark.parametrize("is_reachable", [False, True])
def test_keys_from_another_pki_dir_are_revoked_or_reported(etcd, capsys, is_reachable):
    etcd.deploy(tls=True)
    shutil.copytree(etcd.pki, "older")
    shutil.rmtree(etcd.pki / "members")
    deploy(etcd.run())
    etcd.configure("pki", dir="older")
    old = etcd["etcd02"].facts
    etcd["etcd02"].is_reachable = is_reachable
    replace(etcd, at=NEW)
    assert is_revoked(etcd, old) == is_reachable
    warnings = "".join(re.findall("warning: .*", capsys.readouterr().err))
    assert ("possibly of etcd02" in warnings) != is_reachable
