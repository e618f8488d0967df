"""Stopped installations by other tools: which held data, and how they are refused."""

import io
import re
from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts, Listener, PathFact, read_facts
from etcdops.remote.hosts.other_etcd import is_unused
from tests.support.builders.cluster_state import (
    config,
    fresh,
    identity,
    path,
    serving,
    three,
)
from tests.support.recordings.wal_files import ZEROS, log

REGISTER = message((2, b"PUT"), (3, b"/0/members/a/attributes"))


def history(*requests: bytes) -> bytes:
    """Return the WAL of a new member that has received these requests."""
    entries = [message((1, 1), (2, 1), (3, 1), (4, b"member"))]
    entries += [
        message((2, 2), (3, index), (4, request))
        for index, request in enumerate(requests, 2)
    ]
    data, crc = b"", 0
    for entry in entries:
        crc = crc32c(crc, entry)
        data += wal.encode_record(wal.ENTRY, entry, crc)
    assert wal.read(io.BytesIO(data)).end == len(data)
    return data


def test_member_that_only_registered_itself_is_unused() -> None:
    assert is_unused(history(REGISTER) + ZEROS)


@pytest.mark.parametrize(
    "start",
    [
        history(REGISTER, message((4, message((1, b"key"))))) + ZEROS,
        history(REGISTER, message((2, b"PUT"), (3, b"/1/service"))) + ZEROS,
        history(REGISTER, message((2, b"PUT"), (3, b"/2/users/root"))) + ZEROS,
        history(REGISTER, b"\xff\xff") + ZEROS,
        history(REGISTER, REGISTER)[:-8],
        log("3.6.16") + ZEROS,
        ZEROS,
        b"",
    ],
    ids=["key", "v2 key", "v2 user", "garbage", "longer", "real", "zeros", "missing"],
)
def test_member_counts_as_used_unless_its_whole_history_shows_otherwise(
    start: bytes,
) -> None:
    assert not is_unused(start)


STOPPED = fresh(
    "etcd02",
    other_data=("/srv/kv store/member",),
    other_units=("kv.service",),
    paths={f"{paths.BIN_DIR}/etcd": path()},
)


def test_deploy_explains_how_to_adopt_it_or_move_it_aside() -> None:
    (refusal,) = preflight.for_deploy(config(uniform=True), three(fresh, STOPPED))
    assert (refusal.kind, refusal.host) == ("foreign-etcd", "etcd02")
    assert refusal.hint == (
        "to keep using it, start it, then run `inv adopt`; otherwise retire"
        " kv.service (docs/members.md#retire-an-old-member), and move its data aside on"
        " that host: `mv '/srv/kv store/member' '/srv/kv store/member.old'`"
    )


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ("ETCD_DATA_DIR=/var/lib/kv store", "mv "),
        ("#ETCD_DATA_DIR=/var/lib/kv store", ""),
        ("ETCD_DATA_DIR=/var/lib/other", ""),
        (
            "ETCD_DATA_DIR='/var/lib/kv store'\n"
            "ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2479",
            "mv ",  # it shares the peer port
        ),
        (
            "ETCD_DATA_DIR='/var/lib/kv store'\n"
            "ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2479\n"
            "ETCD_LISTEN_PEER_URLS=http://[::1]:2480",
            "other ports",
        ),
    ],
)
def test_only_data_that_a_unit_names_is_refused(fake_hosts, settings, advice) -> None:
    host = fake_hosts["etcd02"]
    host.put("/var/lib/kv store/member/snap/db")
    host.put("/etc/kv.env", settings)
    unit = "ExecStart=/usr/bin/etcd\nEnvironmentFile=-/etc/kv.env\n"
    host.put("/etc/systemd/system/kv.service", unit)
    facts = fake_hosts.run().fleet.on("etcd02", read_facts)
    refusals = preflight.host.data_of_unknown_origin(config(uniform=True), facts)
    hint = "".join(refusal.hint for refusal in refusals)
    assert advice in hint and ("mv " in hint) == (advice == "mv ")
    assert bool(hint) == bool(advice) != bool(facts.stray_data)


def test_new_member_does_not_replace_it() -> None:
    (refusal,) = preflight.host.cannot_join(config(), STOPPED, (), ())
    assert refusal.kind == "foreign-etcd"


def test_restore_refuses_only_to_overwrite_its_binaries() -> None:
    (refusal,) = preflight.for_restore(config(), three(fresh, STOPPED))
    assert refusal.kind == "foreign-program"


LIVE = fresh(
    "etcd02",
    listeners=(Listener(2479, 88, "etcd"), Listener(2381, 88, "etcd")),
    other_units=("etcd3.service",),
    paths={
        f"{paths.BIN_DIR}/etcd": path(),
        paths.STATE_DIR: PathFact("link", 0o777, "root:root", target="/srv"),
    },
)


def deploy_hints(facts: HostFacts) -> dict[str, str]:
    refusals = preflight.for_deploy(config(), three(fresh, facts))
    return {refusal.kind: refusal.hint for refusal in refusals}


@pytest.mark.parametrize("data", ["", "wal", "files"])
def test_live_etcd_in_another_unit_leads_only_to_adopt(data: str) -> None:
    hints = deploy_hints(replace(LIVE, data=data))
    assert "foreign-etcd" in hints
    for hint in hints.values():
        assert re.findall("`(.*?)`", hint) == ["inv adopt"]


def test_live_etcd_on_other_ports_keeps_running() -> None:
    hints = deploy_hints(replace(LIVE, listeners=LIVE.listeners[1:]))
    assert hints["foreign-program"].startswith("if etcd3.service is in use, run `inv")
    assert hints["port-taken"].startswith("choose a different port")


def test_manually_started_etcd_on_a_member_is_not_adopted() -> None:
    member = replace(LIVE, identity=identity("etcd02"), listeners=LIVE.listeners[:1])
    hints = deploy_hints(member)
    assert "foreign-etcd" not in hints
    assert hints["port-taken"].endswith("stop it permanently")


def test_member_of_another_cluster_is_not_compared_with_the_configuration() -> None:
    other = serving(
        "etcd02",
        identity=identity("etcd02") | {"cluster": "other"},
        misplaced_data="/var/lib/etcd",
    )
    (refusal,) = preflight.for_deploy(config(), three(fresh, other))
    assert refusal.kind == "other-cluster"


@pytest.mark.parametrize(
    "facts",
    [LIVE, serving("etcd02", identity={}, conf={}, running={}, listeners=())],
    ids=["another unit", "etcd.service on other ports"],
)
def test_foreign_etcd_with_data_elsewhere_is_not_replaced(facts: HostFacts) -> None:
    facts = replace(facts, data="wal", misplaced_data=paths.STATE_DIR)
    hints = deploy_hints(facts)
    assert "foreign-etcd" in hints
    assert "data-in-other-folder" not in hints
