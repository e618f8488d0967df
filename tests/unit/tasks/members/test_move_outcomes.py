"""The state in which move-member leaves a simulated cluster."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, Refused
from etcdops.pki import revocation
from etcdops.pki.read_certificate import inspect
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.tasks.deploy.deploy import deploy
from etcdops.tasks.members.move import move_member
from tests.support.builders.cluster_state import NAMES, address

OLD = address("etcd02")
NEW = address("etcd04")


def move(etcd, at=NEW, **options) -> None:
    move_member(etcd.run(**options), "etcd02", at)


def readdress(etcd, *, stops: bool = True) -> None:
    """Give the host of etcd02 the address ``NEW``."""
    host = etcd.machines[NEW] = etcd.machines.pop(OLD)
    host.update(addresses=frozenset({"127.0.0.1", NEW}))
    if stops:
        host.stop()


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("verb", ["start", "restart"])
def test_moved_member_keeps_its_id_and_data(etcd, capsys, tls, verb):
    etcd.configure("firewall", clients=["198.51.100.7"])
    etcd.deploy(tls=tls)
    id_ = etcd["etcd02"].id
    readdress(etcd, stops=verb == "start")
    capsys.readouterr()
    move(etcd, dry_run=True)
    plan = capsys.readouterr().out.splitlines()
    assert not etcd.history
    assert f"here  config.yaml: etcd02 at {NEW}" in plan
    assert f"etcd02  systemctl {verb} etcd" in plan
    assert sum(line.startswith("etcd01  etcdctl member update") for line in plan) == 1
    move(etcd)
    url = etcd.config.member("etcd02").peer_endpoint.url("https" if tls else "http")
    assert NEW in url
    assert etcd.members[id_].peer_urls == (url,)
    assert etcd["etcd04"].facts.running["ETCD_INITIAL_ADVERTISE_PEER_URLS"] == url
    assert ("etcd02", url) in etcd["etcd03"].facts.initial_members
    assert (etcd.did(verb), etcd.serving) == (["etcd02"], [*NAMES])
    port = etcd.config.member("etcd03").peer_endpoint.port
    assert not etcd["etcd03"].firewall.admits(OLD, port)
    impact = ClientImpact.RESTARTS if verb == "restart" else ClientImpact.INTERRUPTION
    assert etcd.effects == {impact}

    etcd.history.clear()
    assert "all members have the new address" in capsys.readouterr().out
    move(etcd, "")
    assert not etcd.history
    assert capsys.readouterr().out.startswith(f"nothing to do: etcd02 is at {NEW}")


def test_member_that_the_quorum_needs_starts_before_the_list_changes(etcd):
    etcd.deploy(tls=True)
    etcd["etcd03"].stop()
    readdress(etcd)
    move(etcd)
    assert etcd.history.index("start etcd02") < etcd.history.index("update etcd02")
    assert etcd.serving == ["etcd01", "etcd02"]


def test_host_must_respond_at_its_new_address(etcd):
    etcd.deploy()
    etcd["etcd04"].is_reachable = False
    with pytest.raises(HostsFailed) as caught:
        move(etcd)
    assert [reason.message for reason in caught.value.reasons] == ["no response"]


def test_empty_host_is_not_taken_for_the_moved_member(etcd):
    etcd.deploy(tls=True)
    etcd.refuses(lambda: move(etcd), "no-data")


def test_host_that_still_has_its_old_address_is_refused_with_tls(etcd):
    etcd.deploy(tls=True)
    readdress(etcd)
    etcd["etcd04"].update(addresses=frozenset({OLD, NEW}))
    etcd.scripts["source_to"] = lambda _, *peers: "".join(
        f"{p}\t{OLD}\n" for p in peers
    )
    with pytest.raises(Refused) as caught:
        move(etcd)
    assert (len(caught.value.reasons), etcd.history) == (1, [])


def test_source_address_that_the_peers_would_reject_is_refused(etcd):
    etcd.deploy(tls=True)
    readdress(etcd)
    sources = {address("etcd01"): NEW, address("etcd03"): "203.0.113.9"}
    etcd.scripts["source_to"] = lambda _, *peers: "".join(
        f"{peer}\t{sources[peer]}\n" for peer in peers
    )
    with pytest.raises(Refused) as caught:
        move(etcd)
    (reason,) = caught.value.reasons
    assert (reason.host, "203.0.113.9" in reason.message) == ("etcd02", True)
    assert "inv deploy" not in reason.hint


@pytest.mark.parametrize("state", ["removed", "learner"])
def test_only_a_voter_is_moved(etcd, state):
    etcd.deploy()
    listed = etcd.members.pop(etcd["etcd02"].id)
    if state == "learner":
        etcd.members[listed.id] = replace(listed, learner=True)
    readdress(etcd)
    assert state in etcd.refuses(lambda: move(etcd), "not-a-voter").message


def test_address_of_a_member_that_stays_is_refused(etcd):
    etcd.deploy()
    readdress(etcd)
    own = etcd.config.member("etcd02").peer_endpoint
    etcd.add_learner(own._replace(host=NEW).url("http"))
    assert etcd.refuses(lambda: move(etcd), "address-taken").host == "etcd02"


def test_member_is_not_moved_if_the_cluster_would_stay_without_a_quorum(etcd):
    etcd.deploy()
    etcd["etcd01"].stop()
    etcd["etcd03"].stop()
    etcd.refuses(lambda: move(etcd, OLD), "stays-without-quorum")
    readdress(etcd)
    etcd.refuses(lambda: move(etcd), "stays-without-quorum")


def test_restart_that_takes_the_quorum_away_must_be_confirmed(etcd, monkeypatch):
    def accept(*_) -> str:
        etcd["etcd03"].is_reachable = False
        return "yes"

    etcd.deploy()
    etcd.add_learner("http://192.0.2.19:2380")  # it does not count toward the quorum
    etcd["etcd03"].stop()
    readdress(etcd, stops=False)
    etcd.refuses(lambda: move(etcd), "no-terminal")
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("etcdops.output.Reporter.ask", accept)
    with pytest.raises(Refused, match="have changed since"):
        move(etcd)
    move(etcd, yes=True)
    assert etcd.serving == ["etcd01", "etcd02"]


def test_leader_hands_over_before_its_restart(etcd, capsys):
    etcd.deploy()
    etcd.leader = etcd["etcd02"].id
    readdress(etcd, stops=False)
    move(etcd, dry_run=True)
    assert "move-leader" in capsys.readouterr().out
    move(etcd)
    assert etcd.history.index("move-leader etcd01") < etcd.history.index(
        "restart etcd02"
    )


@pytest.mark.parametrize("is_needed", [False, True])
def test_interrupted_move_resumes_without_another_restart(etcd, is_needed):
    etcd.deploy()
    listed = etcd.members[etcd["etcd02"].id]
    readdress(etcd)
    move(etcd)
    etcd.members[listed.id] = listed
    if is_needed:
        etcd["etcd03"].stop()
    etcd.history.clear()
    move(etcd)
    assert etcd.history == ["update etcd02"]


def test_rollback_of_other_settings_keeps_the_new_address(etcd):
    etcd.deploy()
    readdress(etcd)
    etcd.configure(settings={"log-level": "warn"})
    etcd["etcd04"].crashes_with = "warn"
    with pytest.raises(HostError, match="rolled back"):
        move(etcd)
    running = etcd["etcd04"].facts.running
    assert "warn" not in running.values()
    assert NEW in running["ETCD_LISTEN_PEER_URLS"]


def test_closed_port_at_the_new_address_is_refused(etcd):
    etcd.deploy()
    readdress(etcd)
    etcd["etcd04"].is_blocked = True
    etcd.refuses(lambda: move(etcd), "port-closed")
    etcd["etcd04"].is_blocked = False
    etcd["etcd03"].blocked_port = etcd.config.member("etcd03").client_endpoint.port
    move(etcd)


def test_restriction_must_be_confirmed(etcd, declines):
    etcd.deploy()
    readdress(etcd)
    etcd.configure(settings={"enable-grpc-gateway": False})
    etcd.refuses(lambda: move(etcd), "not-confirmed")


def test_replacing_a_certificate_that_clients_may_need_must_be_confirmed(etcd, capsys):
    etcd.deploy(tls=True)
    etcd["etcd02"].edit(paths.SERVER, etcd["etcd03"].files[paths.SERVER])
    readdress(etcd)
    etcd.refuses(lambda: move(etcd), "no-terminal")
    assert f"{paths.SERVER} is also valid for" in capsys.readouterr().err


def test_move_does_not_install_another_release(etcd):
    etcd.deploy(version="3.6.15")
    etcd.configure(version="3.6.16")
    readdress(etcd)
    move(etcd)
    assert etcd["etcd04"].facts.running_version == "3.6.15"


def test_member_that_has_not_loaded_its_new_address_is_restarted(etcd):
    etcd.deploy()
    running = etcd["etcd02"].facts.running
    readdress(etcd)
    move(etcd)
    etcd["etcd04"].update(running=running)
    move(etcd)
    assert etcd.did("restart") == ["etcd02"]


def test_source_address_may_be_that_of_the_new_dns_name(etcd):
    source = "203.0.113.9"
    member = {"name": "etcd02", "address": OLD, "ssh": OLD}
    etcd.set_members("etcd01", member, "etcd03")
    etcd.deploy(tls=True)
    etcd["etcd02"].update(addresses=frozenset({OLD, source}))
    for name in ("etcd01", "etcd03"):
        etcd[name].update(resolved={"two.example": frozenset({source})})
    etcd.scripts["source_to"] = lambda _, *peers: "".join(
        f"{peer}\t{source}\n" for peer in peers
    )
    move(etcd, "two.example")
    assert etcd.serving == [*NAMES]


def test_certificate_from_another_pki_dir_is_recorded_before_it_is_replaced(etcd):
    """Otherwise, removing the member later would leave that certificate valid."""
    etcd.deploy(tls=True)
    shutil.copytree(etcd.pki, "older")
    shutil.rmtree(etcd.pki / "members/etcd02")
    deploy(etcd.run())
    etcd.configure("pki", dir="older")
    serial = inspect(etcd["etcd02"].facts.certificates[paths.PEER].encode()).serial
    readdress(etcd)
    move(etcd)
    assert serial in revocation.serials_in(Path("older/members/etcd02"))
