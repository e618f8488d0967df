"""Preflight checks for member data that is lost, damaged or from another cluster."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from etcdops.errors import Refused
from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.formats.etcd.runtime import AdoptedUnit
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.preflight import data
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    config,
    cut_short,
    fresh,
    identity,
    member,
    serving,
    silent,
    status,
    three,
    unstarted,
    view,
)

CONFIG = config()
NEWER = {"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN.replace("2026", "2027")}
OLDER = {"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN.replace("2026", "2025")}
MOVED = {"ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://192.0.2.99:2380"}
FIVE = {"ETCD_INITIAL_CLUSTER": ",".join(f"m{n}=https://m{n}:2380" for n in range(5))}
STOP = "`systemctl stop etcd`"

# The host, the kind and a part of the hint of each refusal.
Expected = list[tuple[str, str, str]]


def down(name: str = "etcd02", **known) -> HostFacts:
    return cut_short(name, **{"identity": identity(name), "view": silent(), **known})


def damaged(name: str, **known) -> HostFacts:
    return down(name, view=silent(failure="invalid database"), **known)


def responding(name: str, conf=None, **known) -> HostFacts:
    """Return the facts of a running member; ``known`` overrides its status."""
    fact = serving(name, view=view(name, status=status(name, **known)))
    return replace(fact, conf=conf or fact.conf)


def restored(name: str) -> HostFacts:
    return responding(name, NEWER, revision=MIN_BUMPED_REVISION, cluster_id=0xD2)


def listing(first) -> dict[str, HostFacts]:
    """Return an empty etcd02, and two members that list ``first`` in its place."""
    members = (first, *map(member, NAMES[::2]))
    return three(lambda name: serving(name, view=view(name, members=members)), fresh())


def check(refusals: Iterable[Refused], expected: Expected) -> None:
    found = [*refusals]
    assert [(refusal.host or "", refusal.kind) for refusal in found] == [
        (host, kind) for host, kind, _ in expected
    ]
    for refusal, (_, _, advice) in zip(found, expected, strict=True):
        assert refusal.message
        assert advice in refusal.hint


def cases(table: dict[str, tuple]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize(("facts", "expected"), table.values(), ids=table)


MISSING = {
    "intact": (down(), None),
    "intact with a separate WAL": (down(wal_path="/srv"), None),
    "new host": (fresh(), None),
    "incomplete first start": (fresh(data="unfinished", wal_path="/srv"), None),
    "unrelated files": (down(data="files", wal_path=""), None),
    "WAL disk missing": (fresh(data="files", wal_path="/srv"), "wal-missing"),
    "WAL disk empty": (down(data="unfinished", wal_path="/srv"), "wal-missing"),
    "WAL files missing": (down(view=silent(lost_log=True)), "wal-missing"),
    "WAL truncated": (
        down(view=silent(failure="tocommit(9) is out of range")),
        "data-gone",
    ),
    "empty": (down(data=""), "data-gone"),
    "empty with a separate WAL": (down(data="", wal_path="/srv"), "data-gone"),
    "started empty": (down(wal_path="", data="unfinished"), "data-gone"),
}


@pytest.mark.parametrize(("fact", "kind"), MISSING.values(), ids=MISSING)
def test_member_with_missing_data_is_refused(fact: HostFacts, kind: str | None) -> None:
    refusals = data.data_missing(fact)
    check(refusals, [("etcd02", kind, STATUS_HINT)] if kind else [])


@pytest.mark.parametrize(
    ("conf", "advice"),
    [({}, STATUS_HINT), ({"ETCD_DATA_DIR": "/a"}, "set data_dir in")],
)
def test_hint_for_an_empty_data_directory_names_the_likely_cause(conf, advice) -> None:
    fact = down(data="", conf=conf)
    check(data.data_missing(fact), [("etcd02", "data-gone", advice)])


DIFFERENT = "data-of-different-clusters"


@cases(
    {
        "one cluster": (three(serving), []),
        "host without data": (three(serving, fresh(conf=OLDER)), []),
        "other member": (
            three(serving, down(identity=identity("etcd01"), conf=OLDER)),
            [("etcd02", "other-member", "")],
        ),
        "most data is lost": (
            three(
                lambda name: down(name, data="", view=silent(lost_data=True)), down()
            ),
            [(name, "data-gone", STATUS_HINT) for name in NAMES[::2]],
        ),
        "unidentified data": (
            three(serving, fresh(data="wal")),
            [("etcd02", "unknown-data", "")],
        ),
        "older data": (three(serving, down(conf=OLDER)), [("", DIFFERENT, STOP)]),
        "newer data on a stopped member": (
            three(serving, down("etcd01", conf=NEWER)),
            [("", DIFFERENT, data.CHOOSE_CLUSTER_HINT)],
        ),
        "newer data on a running member": (
            three(serving, serving(conf=NEWER, view=silent())),
            [("", DIFFERENT, STOP)],
        ),
        "equally new data on a stopped member": (
            three(serving, down(), down("etcd03", conf=OLDER)),
            [("", DIFFERENT, STOP)],
        ),
        "no member serves": (three(down, down(conf=NEWER)), [("", DIFFERENT, STOP)]),
        "missed a restore": (
            three(restored, serving(), fresh("etcd03", data="files")),
            [
                ("etcd02", "older-cluster", "`inv add-member etcd02`"),
                ("etcd03", "foreign-files", ""),
            ],
        ),
        "split brain": (
            three(serving, responding("etcd02", cluster_id=0xD2)),
            [("", "separate-clusters", "`inv restore")],
        ),
    }
)
def test_data_of_a_different_cluster_is_refused(facts, expected: Expected) -> None:
    check(data.data_of_other_cluster(CONFIG, facts), expected)


# The facts, the members to start, and whether that is refused.
STARTS = {
    "same cluster": (three(serving, down()), ["etcd02"], False),
    "older data": (three(serving, down(conf=OLDER)), ["etcd02"], True),
    "newer data": (three(serving, down(conf=NEWER)), ["etcd02"], True),
    "no data": (three(serving, fresh(conf=OLDER)), ["etcd02"], False),
    "adopted member": (three(serving, down(runtime=AdoptedUnit())), ["etcd02"], False),
    "older member stays down": (
        three(serving, down(), down("etcd03", conf=OLDER)),
        ["etcd02"],
        False,
    ),
    "two clusters already serve": (
        three(serving, down(), responding("etcd03", OLDER)),
        ["etcd02"],
        False,
    ),
    "stopped cluster": (three(down), NAMES, False),
    "two stopped clusters": (three(down, down(conf=OLDER)), NAMES, True),
    "one of two stopped clusters": (three(down, down(conf=OLDER)), NAMES[::2], False),
}


@pytest.mark.parametrize(("facts", "names", "is_refused"), STARTS.values(), ids=STARTS)
def test_start_of_a_second_cluster_is_refused(facts, names, is_refused: bool) -> None:
    expected = [("", DIFFERENT, data.CHOOSE_CLUSTER_HINT)] if is_refused else []
    check(data.starts_second_cluster(facts, names), expected)


@cases(
    {
        "missed a restore": (
            three(restored, serving()),
            [("etcd02", "older-cluster", "")],
        ),
        "different tokens and IDs": (
            three(serving, responding("etcd02", NEWER, cluster_id=0xD2)),
            [("", "different-clusters", "#handle-old-hosts-that-come-back")],
        ),
    }
)
def test_members_in_different_clusters_are_refused(facts, expected: Expected) -> None:
    check(data.members_in_different_clusters(facts), expected)


@cases(
    {
        "running": (serving(), []),
        "stopped": (down(), []),
        "hung disk": (
            down(view=silent(waits_for_disk=True)),
            [("etcd02", "disk-failed", STATUS_HINT)],
        ),
    }
)
def test_failed_disk_is_refused(facts: HostFacts, expected: Expected) -> None:
    check(data.disk_failure(facts), expected)


LOST = [("etcd02", "data-lost", STATUS_HINT)]


@cases(
    {
        "new cluster": (three(fresh), []),
        "cluster never formed": (three(cut_short, fresh()), []),
        "has data": (three(serving, cut_short()), []),
        "has an identity": (three(serving, down(data="")), []),
        "is running": (three(serving, serving(data="", identity={})), []),
        "listed by name": (listing(replace(member("etcd09"), name="etcd02")), LOST),
        "listed by address": (listing(replace(member("etcd02"), name="old")), LOST),
        "never started": (listing(unstarted("etcd02")), []),
        "not listed": (listing(member("etcd09")), []),
        "quorum has data": (
            three(down, fresh("etcd03")),
            [("etcd03", "data-maybe-lost", STATUS_HINT)],
        ),
        "minority has data": (
            three(fresh, down()),
            [(name, "data-maybe-lost", STATUS_HINT) for name in NAMES[::2]],
        ),
    }
)
def test_empty_host_is_refused_if_it_may_have_voted(facts, expected: Expected) -> None:
    check(data.member_lost_its_data(CONFIG, facts), expected)


@cases(
    {
        "minority": (three(down, damaged("etcd02")), []),
        "minority of five": (three(damaged, down(conf=FIVE)), []),
        "quorum responds": (three(damaged, serving()), []),
        "majority": (
            three(damaged, down()),
            [(name, "data-damaged", STATUS_HINT) for name in NAMES[::2]],
        ),
    }
)
def test_damaged_majority_is_refused(facts, expected: Expected) -> None:
    check(data.most_data_is_damaged(CONFIG, facts), expected)


@cases(
    {
        "quorum is intact": (three(down, fresh()), ["etcd02"]),
        "one is damaged": (three(down, fresh(), damaged("etcd01")), []),
        "two of five": (three(lambda name: down(name, conf=FIVE), fresh()), []),
    }
)
def test_empty_hosts_require_a_quorum_of_intact_members(facts, expected) -> None:
    assert data.empty_hosts(CONFIG, facts) == expected


NO_QUORUM = "stays-without-quorum"


@cases(
    {
        "one other runs": (three(down, serving("etcd01")), []),
        "no other runs": (
            three(down, serving()),
            [("", NO_QUORUM, "start the others")],
        ),
        "all have moved": (
            three(lambda name: serving(name, conf=MOVED)),
            [("", NO_QUORUM, "the hosts have new addresses")],
        ),
    }
)
def test_start_that_cannot_reach_a_quorum_is_refused(facts, expected: Expected) -> None:
    check(data.quorum_unreachable(CONFIG, facts, "etcd02", 3), expected)
