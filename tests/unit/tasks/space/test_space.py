"""Comparing member data, reading database sizes, and finding alarms."""

from types import SimpleNamespace

import pytest

from etcdops import paths
from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd.etcdctl_output import CORRUPT, NOSPACE, Alarm
from etcdops.formats.etcd.quota_and_defrag import (
    DatabaseSize,
    full_keyspace_hint,
    members_near_quota,
)
from etcdops.host_results import HostResults
from etcdops.output import MIB
from etcdops.remote.cluster.compare_data import (
    Comparison,
    DataByMember,
    MemberData,
    compare,
)
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.space.alarms import find_alarms
from etcdops.tasks.space.defrag import databases
from etcdops.tasks.space.space import _disarm_nospace
from tests.support.builders.cluster_state import serving, status, view

AWAY = HostError("no route to host")
GIB = 1 << 30


def holding(*hashes: int | OpsError | None) -> DataByMember:
    """Return members etcd01, etcd02 and so on, with the given data hashes."""
    return HostResults(
        {
            f"etcd{number:02d}": (
                hash_ if isinstance(hash_, OpsError) else MemberData(9, 3, hash_, -1)
            )
            for number, hash_ in enumerate(hashes, 1)
        }
    )


E1, E2, E3, E4, E5 = (f"etcd0{number}" for number in range(1, 6))
COMPARED = {
    "same": (holding(7, 7, 7), Comparison(9, (E1, E2, E3)), ""),
    "one of three": (
        holding(7, 7, 8),
        Comparison(9, (E1, E2), (E3,)),
        (
            "etcd03 holds different data from the majority (etcd01, etcd02) at"
            " revision 9"
        ),
    ),
    "the first of three": (
        holding(8, 7, 7),
        Comparison(9, (E2, E3), (E1,)),
        (
            "etcd01 holds different data from the majority (etcd02, etcd03) at"
            " revision 9"
        ),
    ),
    "two of five": (
        holding(7, 8, 7, 9, 7),
        Comparison(9, (E1, E3, E5), (E2, E4)),
        (
            "etcd02, etcd04 hold different data from the majority (etcd01, etcd03,"
            " etcd05) at revision 9"
        ),
    ),
    "all differ": (
        holding(7, 8, 9),
        Comparison(9, (), (E1, E2, E3)),
        (
            "etcd01, etcd02, etcd03 hold different data at revision 9, and no majority"
            " agrees"
        ),
    ),
    "two differ": (
        holding(7, 8),
        Comparison(9, (), (E1, E2)),
        "etcd01, etcd02 hold different data at revision 9, and no majority agrees",
    ),
    "one away, and two differ": (
        holding(7, 8, AWAY),
        Comparison(9, (), (E1, E2), (E3,)),
        "etcd01, etcd02 hold different data at revision 9, and no majority agrees",
    ),
    "two of five agree, which is not most": (
        holding(7, 7, 8, AWAY, AWAY),
        Comparison(9, (), (E1, E2, E3), (E4, E5)),
        (
            "etcd01, etcd02, etcd03 hold different data at revision 9, and no majority"
            " agrees"
        ),
    ),
    "one away, and two agree": (
        holding(7, 7, AWAY),
        Comparison(9, (E1, E2), (), (E3,)),
        "etcd03 reported no data hash at revision 9",
    ),
    "one silent": (
        holding(7, None, 7),
        Comparison(9, (E1, E3), (), (E2,)),
        "etcd02 reported no data hash at revision 9",
    ),
    "all silent": (
        holding(None, AWAY),
        Comparison(9, silent=(E1, E2)),
        "etcd01, etcd02 reported no data hash at revision 9",
    ),
    "zero is a valid hash": (holding(0, 0, 0), Comparison(9, (E1, E2, E3)), ""),
}


@pytest.mark.parametrize("by_member, result, reason", COMPARED.values(), ids=COMPARED)
def test_members_that_differ_from_the_majority_are_found(
    by_member: DataByMember, result: Comparison, reason: str
) -> None:
    compared = compare(by_member, 9)
    assert compared == result
    assert compared.reason == reason


@pytest.mark.parametrize(
    ("size", "used", "worth"),
    [
        (300, 100, True),
        (300, 149, True),
        (300, 150, False),  # exactly half is unused
        (150, 40, True),
        (150, 50, False),  # exactly 100 MiB is unused
        (90, 0, False),
        (8192, 8000, False),
    ],
)
def test_large_mostly_unused_database_is_worth_defragmenting(
    size: int, used: int, worth: bool
) -> None:
    assert (
        DatabaseSize(size * MIB, used * MIB, 2 * GIB, 0).is_worth_defragmenting is worth
    )


@pytest.mark.parametrize(
    ("setting", "quota"),
    [
        ("", 2 * GIB),
        ("0", 2 * GIB),
        ("-1", 0),
        ("16777216", 16 * MIB),
        ("0x1000000", 16 * MIB),
    ],
    ids=["default", "the same", "none", "set", "hexadecimal"],
)
def test_sizes_and_quota_of_a_database_are_read(setting: str, quota: int) -> None:
    fact = serving(
        "etcd01",
        view=view("etcd01", status=status("etcd01", db_size=10 * MIB, db_in_use=MIB)),
        running={"ETCD_QUOTA_BACKEND_BYTES": setting},
        free_space={paths.DATA_DIR: 4096},
    )
    database = databases({"etcd01": fact})["etcd01"]
    assert database == DatabaseSize(10 * MIB, MIB, quota, 4096)
    assert database.disk_needed == MIB + MIB // 10 + 64 * MIB


def test_database_near_its_quota_is_too_full() -> None:
    quota = 100 * MIB
    sizes = {
        "etcd01": DatabaseSize(95 * MIB, 0, quota, 0),
        "etcd02": DatabaseSize(96 * MIB, 0, quota, 0),
        "etcd03": DatabaseSize(1000 * MIB, 0, 0, 0),
    }
    assert members_near_quota(sizes) == {
        "etcd02": "uses 96.0 MiB of its 100.0 MiB quota"
    }


def test_alarm_that_several_members_report_is_shown_once() -> None:
    views = {
        "etcd01": view(
            "etcd01",
            status=status(
                "etcd01", errors=("alarm NOSPACE on etcd02", "etcdserver: no leader")
            ),
        ),
        "etcd02": view(
            "etcd01",
            status=status(
                "etcd01", errors=("alarm NOSPACE on etcd02", "alarm CORRUPT")
            ),
        ),
        "etcd03": AWAY,
    }
    assert find_alarms(HostResults(views)) == [Alarm(CORRUPT), Alarm(NOSPACE, "etcd02")]
    with pytest.raises(OpsError, match="1 host failed"):
        find_alarms(HostResults({"etcd03": AWAY}))


def test_corrupt_alarm_is_never_cleared_silently() -> None:
    """CORRUPT may be raised between listing the alarms and clearing them."""
    ended = CommandResult(
        0, "memberID:1 alarm:NOSPACE\nmemberID:2 alarm:CORRUPT\n", "", 0.0
    )
    host = SimpleNamespace(run_with_credentials=lambda script, **_: ended)
    with pytest.raises(HostError, match="CORRUPT alarm was raised at the same moment"):
        _disarm_nospace(host)


@pytest.mark.parametrize(
    ("used", "words"),
    [(79, ""), (92, "the keys alone use 92 % of the quota; to find the largest")],
)
def test_hint_reports_keys_that_nearly_fill_the_quota(used: int, words: str) -> None:
    sizes = {
        "etcd01": DatabaseSize(93 * MIB, used * MIB, 100 * MIB, GIB),
        "etcd02": DatabaseSize(GIB, GIB, 0, GIB),
    }
    assert full_keyspace_hint(sizes)[: len(words) or None] == words
