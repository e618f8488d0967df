"""Patroni's keys: how they are read, which a restore keeps, and the advice given."""

import json
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from etcdops.errors import Refused, Unhealthy
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.output.markup import plain
from etcdops.remote.runs.client_impact import ClientImpact, NewLogin, OldValues, Revoked
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.patroni import postgres, restore
from etcdops.tasks.applications.patroni.patroni import LeaderLockMonitor, Patroni
from tests.support.builders.runs import build_run

PATRONICTL = "patronictl -c /etc/patroni/config.yml "
DEMO = "/service/demo/"
PRIMARY = {"role": "master", "state": "running", "xlog_location": 90, "timeline": 2}
REPLICA = {"role": "replica", "state": "running", "xlog_location": 50, "timeline": 2}


def keys(leader="", directory=DEMO, config=None, changed=5, **nodes):
    values = {
        "initialize": ("7445566778899001122", 0),
        "config": (json.dumps(config or {"ttl": 30}), 0),
        "sync": ('{"leader": "a"}', 0),
        "failover": ('{"member": "b"}', 0),
        **({"leader": (leader, 7)} if leader else {}),
        **{f"members/{name}": (json.dumps(node), 7) for name, node in nodes.items()},
    }
    return {
        directory + name: KeyValue(
            (directory + name).encode(), value.encode(), changed, lease
        )
        for name, (value, lease) in values.items()
    }


def cluster(*arguments, **named):
    (only,) = postgres.clusters_in(keys(*arguments, **named)).values()
    return only


def test_other_applications_are_not_mistaken_for_patroni():
    other = keys(directory="/app/")
    other["/app/initialize"] = KeyValue(b"/app/initialize", b"yes", 1)
    assert Patroni.find(other) is None
    running = keys("a", a=PRIMARY | {"conn_url": "postgres://a"})
    del running[f"{DEMO}initialize"]  # as if it had just been deleted
    assert Patroni.find(running)
    assert list(Patroni.find(other | keys(directory="/pg/x/")).clusters) == ["/pg/x/"]


@pytest.mark.parametrize(
    ("directory", "command"),
    [
        ("/service/15/", "list 15"),
        ("/service/citus/1/", "list citus --group=1"),
        ("/service/a b;c/", "list 'a b;c'"),
    ],
)
def test_commands_name_the_scope(directory, command):
    assert cluster(directory=directory).patronictl("list") == f"`{PATRONICTL}{command}`"


@pytest.mark.parametrize("value", [True, "yes", "ON", "True", 1])
def test_true_values_of_pause_are_recognized(value):
    assert cluster(config={"pause": value}).is_paused


@pytest.mark.parametrize(
    ("section", "is_standby"),
    [
        ({"port": 5432}, True),
        ({"restore_command": "cp"}, True),
        ({"host": "", "create_replica_methods": ["basebackup"]}, False),
        ("far", False),
    ],
)
def test_a_standby_cluster_has_a_source(section, is_standby):
    assert cluster(config={"standby_cluster": section}).is_standby is is_standby


def restored(tmp_path: Path, present, past):
    """Return all keys after restoring a snapshot that contains the keys ``past``."""
    changes = [*past.values(), KeyValue(b"/shop", b"1", 5)]

    def read_changes(_, is_wanted):
        return [change for change in changes if is_wanted(change.key)]

    with patch.object(state_keys, "read_changes", read_changes):
        kept = restore.clusters_to_preserve(
            present, state_keys.read_from_snapshot(tmp_path)
        )
    values = {change.key: change.value for change in changes}
    for directory, new in restore.keys_by_prefix(kept).items():
        values = {
            key: values[key] for key in values if not key.startswith(directory)
        } | new
    return {key.decode().removeprefix(DEMO): values[key].decode() for key in values}


def test_without_current_keys_only_paused_settings_are_restored(tmp_path):
    after = restored(tmp_path, {}, keys("a", a=PRIMARY, b=REPLICA))
    assert set(after) == {"/shop", "initialize", "config"}
    assert json.loads(after["config"]) == {"ttl": 30, "pause": True}


@pytest.mark.parametrize("past", [{}, keys("a", a=PRIMARY)], ids=["older", "has it"])
def test_current_keys_are_kept_except_leader_and_members(tmp_path, past):
    present = keys("b", config={"ttl": 60}, b=PRIMARY)
    after = restored(tmp_path, present, past)
    assert set(after) == {"/shop", "initialize", "config", "sync"}
    assert json.loads(after["config"]) == {"ttl": 60, "pause": True}


@pytest.mark.parametrize(
    ("present", "is_ours"),
    [
        (keys("a", a=PRIMARY), True),
        (keys("a", config={"pause": True}, a=PRIMARY), False),
        (keys(), False),
        ({}, False),
    ],
    ids=["runs", "paused", "stopped", "unknown"],
)
def test_only_a_cluster_paused_by_the_restore_is_resumed(present, is_ours):
    (kept,) = restore.clusters_to_preserve(present, keys("a", a=PRIMARY))
    assert kept.is_paused_by_us is is_ours


PAUSED = {"config": {"pause": True}}
STOPPED = {"role": "replica", "state": "stopped"}
FORMER = REPLICA | {"xlog_location": 99, "timeline": 1}
STREAMING = REPLICA | {"replication_state": "streaming"}
TAGGED = REPLICA | {"tags": {"nofailover": True}}
STANDBY = {"pause": True, "standby_cluster": {"host": "far"}}
PROMOTE = "failover demo --candidate=b --force"


@pytest.mark.parametrize(
    ("now", "is_renewed", "works", "commands"),
    [
        (cluster("a", a=PRIMARY, b=REPLICA), True, True, []),
        (cluster("a", a=PRIMARY, b=REPLICA), False, False, ["list demo"]),
        (cluster("a", a=PRIMARY), True, False, [""]),
        (cluster("a", a=PRIMARY, b=PRIMARY), True, False, ["list demo"]),
        (cluster("a", **PAUSED, a=PRIMARY, b=REPLICA), True, True, ["resume demo"]),
        (
            cluster(**PAUSED, a=REPLICA, b=REPLICA | {"xlog_location": 51}),
            False,
            False,
            [PROMOTE, "resume demo"],
        ),
        (
            cluster(**PAUSED, a=FORMER, b=REPLICA),
            False,
            False,
            [PROMOTE, "resume demo"],
        ),
        (cluster(**PAUSED, b=REPLICA), False, False, [""]),
        (
            cluster(**PAUSED, a=STOPPED, b=REPLICA),
            False,
            False,
            ["restart demo a --force", ""],
        ),
        (
            cluster(**PAUSED, a=STREAMING, b=REPLICA),
            False,
            False,
            ["select sender_host from pg_stat_wal_receiver", PROMOTE, "resume demo"],
        ),
        (cluster(**PAUSED, a=STREAMING, b=PRIMARY), False, False, ["list demo"]),
        (
            cluster(**PAUSED, a=TAGGED, b=REPLICA),
            False,
            False,
            [PROMOTE, "resume demo"],
        ),
        (
            cluster(**PAUSED, a=FORMER, b=TAGGED),
            False,
            False,
            ["", PROMOTE, "resume demo"],
        ),
        (
            cluster(
                **PAUSED, a=REPLICA | {"tags": {"failover_priority": -1}}, b=REPLICA
            ),
            False,
            False,
            [PROMOTE, "resume demo"],
        ),
        (
            cluster(config=STANDBY, a=STREAMING, b=REPLICA),
            False,
            False,
            ["resume demo"],
        ),
    ],
    ids=[
        *("well", "lock not renewed", "replica away", "two primaries", "paused"),
        *("furthest", "older timeline", "node away", "node stopped"),
        *("replica streams", "primary without lock", "nofailover"),
        *("nofailover is furthest", "negative priority", "standby cluster"),
    ],
)
def test_assessment_lists_the_remaining_commands(now, is_renewed, works, commands):
    outcome = postgres.assess(now, ["a", "b"], is_renewed=is_renewed)
    assert outcome.works is works
    assert [
        plain(one.hint).removeprefix(PATRONICTL) for one in outcome.to_do
    ] == commands


@pytest.mark.parametrize(
    ("seconds_left", "leads"), [([28, 23, 18], False), ([28, 23, 29], True)]
)
def test_a_lock_counts_only_when_it_is_renewed(monkeypatch, seconds_left, leads, clock):
    reading = state_keys.KeyReading(keys("a", a=PRIMARY), 5)
    answers = (json.dumps({"ttl": left}) for left in seconds_left)
    monkeypatch.setattr(state_keys, "read_prefixes", lambda run, directories: reading)
    monkeypatch.setattr(state_keys, "query_any_member", lambda run, ask: next(answers))
    locks = LeaderLockMonitor(None, postgres.clusters_in(reading.keys))
    for _ in seconds_left:
        locks.look()
        clock.now += 5
    assert locks.leads(DEMO) is leads


@pytest.mark.parametrize(
    ("effect", "node", "kind"),
    [
        (NewLogin(), PRIMARY, "refusal"),
        (NewLogin("/apisix"), PRIMARY, ""),
        (ClientImpact.RESTARTS, PRIMARY | {"version": "3.0.2"}, "warning"),
        (ClientImpact.RESTARTS, PRIMARY | {"version": "4.1.5"}, ""),
        (ClientImpact.CLOSED_PORT, PRIMARY, "warning"),
        (OldValues(frozenset({b"/shop"})), PRIMARY, ""),
        (Revoked("patroni", "/service/"), PRIMARY, "warning"),
        (Revoked("shop", "/shop/"), PRIMARY, ""),
        (ClientImpact.OUTAGE, PRIMARY, "warning"),
        (ClientImpact.INTERRUPTION, PRIMARY, ""),
    ],
)
def test_impact_is_reported_unless_patroni_is_paused(monkeypatch, effect, node, kind):
    monkeypatch.setattr(state_keys, "query_any_member", lambda run, ask: "on\tyes")
    harms = Patroni.find(keys("a", a=node)).assess_impact(None, effect)
    kinds = ["refusal" if isinstance(one, Refused) else "warning" for one in harms]
    assert "".join(kinds) == kind
    assert not list(
        Patroni.find(keys("a", **PAUSED, a=node)).assess_impact(None, effect)
    )


@pytest.mark.parametrize(
    "version", ["3.3.9", "4.0.8", "4.0.10", "4.1.1", "4.2.0", "5.0.0"]
)
def test_newer_patroni_can_reauthenticate(version):
    assert postgres.can_reauthenticate(version)


@pytest.mark.parametrize(
    "version", ["", "3.0.2", "3.2.99", "3.3.8", "4.0.7", "4.1.0", "4.1"]
)
def test_older_or_unknown_patroni_cannot_reauthenticate(version):
    assert not postgres.can_reauthenticate(version)


def test_old_config_key_is_reported_even_while_paused():
    effect = OldValues(frozenset({f"{DEMO}config".encode()}))
    assert list(
        Patroni.find(keys("a", **PAUSED, a=PRIMARY)).assess_impact(None, effect)
    )
    assert not list(Patroni.find(keys()).assess_impact(None, effect))


@pytest.mark.parametrize("afterwards", [state_keys.KeyReading(keys(**PAUSED), 9), None])
def test_restore_fails_if_the_cluster_it_paused_is_not_resumed(monkeypatch, afterwards):
    running = keys("a", a=PRIMARY)
    ours = restore.clusters_to_preserve(running, {})
    monkeypatch.setattr(
        state_keys, "read_prefixes", lambda run, directories: afterwards
    )
    restore.require_resumed(
        None, restore.clusters_to_preserve(keys("a", **PAUSED, a=PRIMARY), {})
    )
    with pytest.raises(Unhealthy, match="the data is restored, but Patroni"):
        restore.require_resumed(None, ours)
    monkeypatch.setattr(
        state_keys, "read_prefixes", lambda *_: state_keys.KeyReading(running, 9)
    )
    restore.require_resumed(None, ours)


@pytest.mark.parametrize(("version", "number"), [("3.0.2", 1), ("4.1.5", 0)])
def test_a_restore_warns_of_an_older_patroni(monkeypatch, version, number):
    monkeypatch.setattr(state_keys, "query_any_member", lambda run, ask: "on\tyes")
    warnings = []
    run = build_run(ui=SimpleNamespace(warn=warnings.append))
    kept = restore.clusters_to_preserve(keys("a", a=PRIMARY | {"version": version}), {})
    restore.warn_of_lost_login(run, kept)
    assert len(warnings) == number
