"""Who can reach a member before and after its takeover."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.remote.firewall.rules_in_use import RuleInUse
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.hosts.shared_dirs import SHARED_DIRS
from etcdops.tasks.deploy.access_changes import (
    CLIENT_URLS,
    METRICS_URLS,
    PEER_URLS,
    Harm,
    Transition,
    compare,
    find,
    removed_rules,
)
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet

HTTP = "http://192.0.2.11:2379,http://127.0.0.1:2379"
HTTPS = HTTP.replace("http", "https")
ON_LOOPBACK = "socket 0100007F:094B 0100007F:C000 1"
ON_SECOND_ADDRESS = "socket 0000000000000000FFFF0000630200C0:094B 640200C0:C000 1"


def checked_harms(transition, report):
    """Return the harm of each finding, after checking that it can be reported."""
    changes = [*compare(transition, report)]
    for change in changes:
        assert change.message and change.host == "etcd01"
        assert change.hint or (change.harm is Harm.UNLIKELY and "://" in change.message)
    return [change.harm for change in changes]


def harms(old, new, *rows, peers="", addresses=()):
    """Return the harm of each finding, given the client URLs and the host's report."""
    transition = Transition(
        config().member("etcd01"),
        EffectiveSettings({CLIENT_URLS: old, "cert-file": paths.SERVER}),
        EffectiveSettings({CLIENT_URLS: new, PEER_URLS: peers}),
        old_user="root",
        addresses=addresses,
    )
    report = Report("\n".join(rows).replace(" ", "\t"))
    return checked_harms(transition, report)


@pytest.mark.parametrize(
    ("old", "new", "row", "expected"),
    [
        (HTTP, HTTP, ON_LOOPBACK, []),
        (HTTP.replace("127.0.0.1", "localhost"), HTTP, ON_LOOPBACK, []),
        ("http://[::]:2379", "http://0.0.0.0:2379", ON_LOOPBACK, []),
        (f"{HTTPS},http://127.0.0.1:2379", HTTPS, ON_LOOPBACK, [Harm.OBSERVED]),
        (f"{HTTPS},http://127.0.0.1:2379", HTTPS, ON_SECOND_ADDRESS, [Harm.POSSIBLE]),
        (f"{HTTP},http://127.0.0.1:4001", HTTP, ON_LOOPBACK, [Harm.POSSIBLE]),
        (f"{HTTP},unix:///run/etcd.sock", HTTP, ON_LOOPBACK, [Harm.POSSIBLE]),
        ("http://0.0.0.0:2379", HTTP, ON_LOOPBACK, [Harm.POSSIBLE]),
        ("http://0.0.0.0:2379", HTTP, ON_SECOND_ADDRESS, [Harm.OBSERVED]),
        ("", HTTP, "", [Harm.OBSERVED]),
        (HTTP, "http://0.0.0.0:2379", "", [Harm.OBSERVED]),
        ("https://127.0.0.1:2379", HTTPS, "", [Harm.UNLIKELY]),
        ("http://192.0.2.11:2379", HTTP, "", [Harm.UNLIKELY]),
    ],
)
def test_listeners_are_compared_in_both_directions(old, new, row, expected):
    assert harms(old, new, row) == expected


def test_peer_port_exposes_data_only_on_a_new_network():
    assert Harm.OBSERVED not in harms(HTTP, HTTP, peers="http://192.0.2.11:2380")
    assert Harm.OBSERVED in harms(HTTP, HTTP, peers="http://192.0.2.99:2380")


def test_wildcard_exposes_data_only_if_the_host_has_another_network():
    addresses = ["127.0.0.1", "::1", "fe80::1", "192.0.2.11"]
    wildcard = "http://0.0.0.0:2379"
    assert harms(HTTP, wildcard, addresses=addresses) == [Harm.UNLIKELY]
    addresses.append("2001:db8::1")
    assert harms(HTTP, wildcard, addresses=addresses) == [Harm.OBSERVED]


def readable_key(path):
    return [f"key {path}", f"reader postgres {path}"]


OLD_KEY = readable_key("/etc/etcd/ssl/node.key")


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([f"reader nobody {paths.SERVER}"], [Harm.UNLIKELY]),
        ([f"reader nobody {paths.CLIENT_CA}"], []),
        (readable_key(paths.SERVER_KEY), [Harm.OBSERVED]),
        (readable_key("/var/lib/etcd/ssl/key.pem"), [Harm.OBSERVED]),
        (OLD_KEY, []),
        ([*OLD_KEY, f"reader postgres {paths.SERVER}"], [Harm.OBSERVED]),
        ([*OLD_KEY, "directory /etc/etcd 750 postgres:apps dba"], [Harm.OBSERVED]),
        ([*OLD_KEY, "directory /etc/etcd 750 postgres:apps apps"], []),
        ([*OLD_KEY, "directory /etc/etcd 755 postgres:apps dba"], []),
        (["unchecked 1"], [Harm.POSSIBLE]),
        (["pem /opt/etcd/current/ssl/a.pem"], [Harm.POSSIBLE]),
        ([f"pem {paths.SERVER}"], [Harm.UNLIKELY]),
        ([f"pem {paths.CLIENT}"], [Harm.POSSIBLE]),
    ],
)
def test_lost_file_is_evidence_if_the_account_can_read_a_key(rows, expected):
    assert harms(HTTPS, HTTPS, *rows) == expected


def test_plain_cluster_replaces_no_certificate():
    assert not harms(HTTP, HTTP, f"pem {paths.CLIENT}", *readable_key(paths.SERVER_KEY))


def test_dropped_address_filter_exposes_data_only_without_tls():
    assert harms(HTTP, HTTP, "address_filter yes") == [Harm.OBSERVED]
    assert harms(HTTPS, HTTPS, "address_filter yes") == [Harm.POSSIBLE]


def test_owner_loses_a_private_directory_only_if_it_has_an_acl():
    key = f"{paths.SSL_DIR}/app.key"
    directory = f"directory {paths.SSL_DIR} 700 app:app app"
    rows = directory, f"key {key}", f"reader app {key}"
    assert harms(HTTPS, HTTPS, *rows) == []
    assert harms(HTTPS, HTTPS, *rows, f"acl {paths.SSL_DIR}") == [Harm.OBSERVED]


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        (("192.0.2.99", "127.0.0.1"), [Harm.OBSERVED]),
        (("192.0.2.99", "0.0.0.0"), []),
        (("0.0.0.0", "192.0.2.99"), [Harm.POSSIBLE]),
        (("", "127.0.0.1"), []),
    ],
)
def test_closed_metrics_listener_is_a_change_of_access(hosts, expected):
    old, new = (
        EffectiveSettings({METRICS_URLS: host and f"http://{host}:2381"})
        for host in hosts
    )
    transition = Transition(config().member("etcd01"), old, new, "root")
    report = Report("socket\t630200C0:094D\t640200C0:C000\t1")
    assert checked_harms(transition, report) == expected


@pytest.mark.parametrize("urls", [HTTP, HTTPS])
def test_findings_name_who_is_affected_and_what_they_need(urls):
    transition = Transition(
        config().member("etcd01"),
        EffectiveSettings({CLIENT_URLS: f"{urls},http://127.0.0.1:4001"}),
        EffectiveSettings({CLIENT_URLS: urls}),
        old_user="root",
    )
    report = Report(
        "reader\tnobody\t/var/lib/etcd/ca.pem\nreader\tapp\t/var/lib/etcd/a"
    )
    listener, file, own_file = compare(transition, report)
    assert listener.hint.startswith("move its clients")
    assert own_file.message.startswith("the account app")
    assert ("need a certificate" in listener.hint) == (urls == HTTPS)
    assert file.message.startswith("other accounts")
    assert "inv client.add" in file.hint
    assert listener.host == file.host == "etcd01"


def test_removing_a_rule_in_use_is_observed_harm():
    (change,) = removed_rules([RuleInUse("etcd01", Mock(), ["192.0.2.50"])])
    assert (change.host, change.harm) == ("etcd01", Harm.OBSERVED)
    assert "192.0.2.50" in change.message
    assert "firewall.clients" in change.hint


@pytest.mark.parametrize("old_user", ["", "root"])
def test_host_checks_its_files_only_for_a_takeover(old_user):
    keys = {"key-file": "/srv/a.key", "peer-key-file": "/srv/b.key"}
    transition = Transition(
        config().member("etcd02"),
        EffectiveSettings({CLIENT_URLS: "https://0.0.0.0:2379", **keys}),
        EffectiveSettings({CLIENT_URLS: HTTPS}),
        old_user,
    )
    script = Mock(return_value=Mock(stdout=ON_SECOND_ADDRESS.replace(" ", "\t")))
    fleet = FakeFleet(lambda name: SimpleNamespace(name=name, run=script))
    changes = find(build_run(fleet=fleet), {"etcd01": transition, "etcd02": transition})
    assert [change.harm for change in changes] == 2 * [Harm.OBSERVED]
    private = paths.STATE_DIR, "/srv/data2", paths.CURRENT
    places = [*SHARED_DIRS, *private, *keys.values()]
    assert script.call_args.args[1:] == (old_user, *(places if old_user else []))


@pytest.mark.parametrize(
    ("service", "checked"), [({}, "kv.service"), ({"IPAddressDeny": "any"}, "''")]
)
def test_old_address_filter_matters_unless_the_new_unit_has_one(service, checked):
    settings = config(unit={"Service": service} if service else {})
    same = EffectiveSettings({})
    transition = Transition(settings.members[0], same, same, "root", (), "kv.service")
    script = Mock(return_value=Mock(stdout=""))
    fleet = FakeFleet(lambda name: SimpleNamespace(name=name, run=script))
    assert not find(build_run(config=settings, fleet=fleet), {"etcd01": transition})
    assert script.call_args.args[0].variables == (f"OLD_UNIT={checked}",)


def test_closed_peer_listener_is_only_reported():
    assert harms(HTTPS, HTTPS, peers="https://192.0.2.11:2380") == 2 * [Harm.UNLIKELY]


def test_every_reused_file_is_named():
    files = {"cert-file": paths.SERVER, "peer-cert-file": paths.PEER}
    same = EffectiveSettings({CLIENT_URLS: HTTPS, **files})
    transition = Transition(config().member("etcd01"), same, same, "root")
    (change,) = compare(transition, Report(f"pem\t{paths.SERVER}\npem\t{paths.PEER}"))
    assert f"{paths.PEER}, {paths.SERVER}" in change.message
