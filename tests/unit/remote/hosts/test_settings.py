"""Tests for settings that would not work, and for settings changed only on a host."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops import paths
from etcdops.remote.hosts import config_drift, desired
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.preflight import settings
from etcdops.remote.hosts.script_report import parse_conf
from tests.support.builders.cluster_state import (
    TOKEN,
    config,
    fresh,
    path,
    serving,
    status,
    three,
    view,
)

METRICS = "listen-metrics-urls"
QUOTA = "quota-backend-bytes"
MIB = 1 << 20


def refused(facts: Any, values: dict[str, Any], **cluster: Any) -> list[str]:
    reasons = settings.invalid_settings(config(settings=values, **cluster), facts)
    return [f"{reason.host} {reason.kind}".strip() for reason in reasons]


@pytest.mark.parametrize(
    ("urls", "members"),
    [
        ("http://{address}:2381,http://127.0.0.1:2381", ""),
        ("http://0.0.0.0:2381", ""),
        ("http://[::1]:2381,http://localhost:2382,http://127.0.0.2:2383", ""),
        ("unix:///run/metrics", ""),
        ("http://192.0.2.11:2381", "23"),
        ("http://metrics.example.net:2381", "123"),
        ("http://127.0.0.1:80", "123"),
        ("http://0.0.0.0:2379", "1"),
        ("http://0.0.0.0:2479", "2"),
        ("http://0.0.0.0:2580", "3"),
        ("http://0.0.0.0:2381,http://127.0.0.1:2381", "123"),
    ],
)
def test_unusable_listen_address_is_refused(urls: str, members: str) -> None:
    expected = [f"etcd0{number} cannot-listen" for number in members]
    assert refused(three(serving), {METRICS: urls}) == expected


def test_an_address_that_a_member_listens_on_already_is_not_refused() -> None:
    urls = "http://192.0.2.99:2381"
    facts = {"etcd01": serving("etcd01", running={"ETCD_LISTEN_METRICS_URLS": urls})}
    assert refused(facts, {METRICS: urls}) == []


def test_each_member_gets_its_own_address_and_name() -> None:
    members = ({"name": "a", "address": "2001:db8::1"},)
    values = {METRICS: "http://{address}:2381", "peer-crl-file": "/etc/{name}.crl"}
    ours = config(members=members, settings=values)
    own = ours.cluster.settings_of(ours.member("a"))
    assert own[METRICS] == "http://[2001:db8::1]:2381"
    assert own["peer-crl-file"] == "/etc/a.crl"
    assert ours.member("a").extra_listeners == [("2001:db8::1", 2381)]


def with_database(name: str) -> HostFacts:
    return serving(name, view=view(name, status=status(name, db_size=4 * MIB)))


def test_a_new_quota_must_hold_the_data() -> None:
    assert refused(three(with_database), {QUOTA: 8192}) == ["exceeds-quota"]
    assert refused(three(with_database), {QUOTA: "5MiB"}) == []
    assert refused(three(fresh), {QUOTA: 8}) == ["exceeds-quota"]
    stopped = {"etcd01": fresh("etcd01", data="wal", database_size=4 * MIB)}
    assert refused(stopped, {QUOTA: "2MiB"}) == ["exceeds-quota"]


def test_unchanged_quota_that_is_full_does_not_block_a_deploy() -> None:
    running = {"ETCD_QUOTA_BACKEND_BYTES": str(2 * MIB)}
    facts = {"etcd01": replace(with_database("etcd01"), running=running)}
    assert refused(facts, {QUOTA: "2MiB"}) == []


@pytest.mark.parametrize(
    "values",
    [
        {"log-outputs": "stderr,/var/log/etcd/etcd.log"},
        {"auth-token": "jwt,sign-method=RS256,priv-key=/root/jwt.key"},
    ],
)
def test_paths_outside_the_unit_sandbox_are_refused(values: dict[str, str]) -> None:
    assert refused(three(serving), values) == ["outside-of-sandbox"]
    unit = {"Service": {"LogsDirectory": "etcd", "ProtectHome": False}}
    assert refused(three(serving), values, unit=unit) == []


def edits(conf: str = "", unit: str = "", **cluster: Any) -> list[str]:
    """Return the drift reported for a host whose files have these extra lines."""
    ours = config(**cluster)
    want = DesiredHost(ours, ours.member("etcd01"), serving("etcd01"), TOKEN)
    text = desired.unit(ours, serving("etcd01")).decode()
    facts = serving(
        "etcd01",
        conf=parse_conf(desired.etcd_conf(want).decode() + conf),
        unit_text=text.replace("[Install]", f"{unit}\n[Install]"),
    )
    return [reason.text for reason in config_drift.find(ours, facts)]


def test_a_host_as_deployed_has_no_edits() -> None:
    values = {METRICS: "http://{address}:2381", QUOTA: "8GiB"}
    assert edits(settings=values, unit="") == []


def test_a_setting_is_shown_with_its_value_and_the_command_that_keeps_it() -> None:
    assert edits("ETCD_MAX_TXN_OPS=1024") == [
        (
            "etcd.conf has max-txn-ops=1024, which is not in config.yaml, so the next"
            " deploy removes it; to keep it:"
            " `inv config cluster.settings.max-txn-ops 1024`"
        )
    ]
    assert edits("ETCD_MAX_TXN_OPS=1024", settings={"max-txn-ops": 1024}) == []


def test_a_setting_that_was_edited_in_place_is_shown() -> None:
    ours = config(settings={"max-wals": 3})
    want = DesiredHost(ours, ours.member("etcd02"), serving(), TOKEN)
    conf = parse_conf(desired.etcd_conf(want).decode()) | {"ETCD_MAX_WALS": "9"}
    facts = serving(conf=conf, paths={paths.CONF: replace(path(), is_ours=False)})
    (reason,) = config_drift.in_file(ours, facts, paths.CONF)
    assert "max-wals 9" in reason.hint


@pytest.mark.parametrize(
    ("conf", "unit", "words"),
    [
        ("ETCD_AUTO_COMPACTION_RETENTION=1h", "", "auto-compaction-retention 1h"),
        ("ETCD_MAX_WALS=9", "", "max-wals 9"),
        ("ETCD_HEARTBEAT_INTERVAL=soon", "", "does not accept that value"),
        ("ETCD_FANCY=1", "", "has no such setting"),
        ("GOMAXPROCS=2", "", "GOMAXPROCS=2, which"),
        ("HTTPS_PROXY=http://me:secret@proxy", "", "has HTTPS_PROXY, which"),
        ("", "MemoryMax=3G", "MemoryMax=3G, which"),
        ("", "Environment=ETCD_MAX_TXN_OPS=9", "add its settings to cluster.settings"),
    ],
)
def test_each_kind_of_manual_edit_is_reported(conf: str, unit: str, words: str) -> None:
    (said,) = edits(conf, unit, settings={"max-wals": 3})
    assert words in said


def test_unit_replaced_by_another_tool_is_reported_and_restarted() -> None:
    files = {paths.TAKEN_OVER: path(), paths.UNIT: path()}
    facts = serving(paths=files, unit_text="[Service]\nUser=root\n")
    (reason,) = config_drift.find(config(), facts)
    assert reason.message == f"another tool has replaced {paths.UNIT}"
    want = DesiredHost(config(), config().member("etcd01"), facts, TOKEN)
    assert desired.restart_reason(want) == "another tool has replaced its unit"
