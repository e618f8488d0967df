"""Tests for comparing members' data with each other and with a backup's manifest."""

import base64
import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from etcdops import host_scripts
from etcdops.errors import OpsError
from etcdops.host_results import HostResults
from etcdops.recovery.store.manifest import Manifest, check_restored_data
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from tests.support.recordings import snapshots

WHOLE = MemberData(revision=36, keys=20, hash=1234, compact_revision=33)


def manifest(**known: Any) -> Manifest:
    return snapshots.manifest(
        **{"keys": 20, "hash": 1234, "compact_revision": 33, **known}
    )


def hashed(**known: Any) -> str:
    return base64.b64encode(
        json.dumps([{"Endpoint": "x", "HashKV": known}]).encode()
    ).decode()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", MemberData()),
        ("revision\t\nkeys\t\nhash\t\n", MemberData()),
        (
            f"revision\t36\nkeys\t20\nhash\t{hashed(hash=1234, compact_revision=33)}\n",
            WHOLE,
        ),
        (
            f"revision\t36\nkeys\t0\nhash\t{hashed(hash=0, compact_revision=-1)}\n",
            MemberData(36, 0, 0, -1),
        ),
        ("revision\t36\nkeys\t20\nhash\tbm90IEpTT04=\n", MemberData(36, 20)),
        ("revision\t36\nkeys\t20\nhash\tW10=\n", MemberData(36, 20)),  # []
        ("starting\nrevision\t36\n", MemberData(36)),
    ],
)
def test_parse_reads_revision_key_count_and_hash(
    text: str, expected: MemberData
) -> None:
    assert compare_data.parse(text) == expected


def complaint(
    by_member: dict[str, MemberData], of: Manifest | None, *, bumped: bool = False
) -> str:
    """Return the error message for the restored data, or "" if it is accepted."""
    try:
        check_restored_data(HostResults(by_member), of, 36, bumped=bumped)
    except OpsError as error:
        return error.message
    return ""


@pytest.mark.parametrize(
    "of",
    [
        manifest(),
        None,
        manifest(keys=None, hash=None),
        manifest(compact_revision=20, hash=9),
    ],
)
def test_restored_members_with_the_same_data_are_accepted(of: Manifest | None) -> None:
    assert complaint({"a": WHOLE, "b": WHOLE}, of) == ""
    # A client has already written to the restored cluster.
    assert complaint({"a": MemberData(40, 20, 1234, 33), "b": WHOLE}, of) == ""
    # A hash that timed out does not count as a difference.
    assert complaint({"a": WHOLE, "b": MemberData(36, 20)}, of) == ""


@pytest.mark.parametrize(
    ("by_member", "of", "said"),
    [
        (
            {"a": WHOLE, "b": MemberData()},
            manifest(),
            "b: at revision None, expected 36",
        ),
        (
            {"a": WHOLE, "b": MemberData(35, 20, 1234, 33)},
            manifest(),
            "b: at revision 35, expected 36",
        ),
        (
            {"a": WHOLE, "b": MemberData(36, 19, 1234, 33)},
            manifest(),
            "b: has 19 keys, but the manifest records 20",
        ),
        (
            {"a": WHOLE, "b": MemberData(36, 20, 99, 33)},
            manifest(),
            "a, b hold different data at revision 36, and no majority agrees",
        ),
        (
            {"a": WHOLE},
            manifest(hash=99),
            "the restored data differs from the data that the cluster had when prod-",
        ),
    ],
)
def test_difference_in_restored_data_is_reported(
    by_member: dict[str, MemberData], of: Manifest, said: str
) -> None:
    assert said in complaint(by_member, of)


def test_revision_bump_changes_the_hash_but_not_the_key_count() -> None:
    assert complaint({"a": WHOLE}, manifest(hash=99), bumped=True) == ""
    assert "has 20 keys" in complaint({"a": WHOLE}, manifest(keys=21), bumped=True)
    assert "different data" in complaint(
        {"a": WHOLE, "b": MemberData(36, 20, 5, 33)}, manifest(), bumped=True
    )


@pytest.mark.parametrize(
    ("restored", "of", "comparable"),
    [
        (WHOLE, manifest(), True),
        (WHOLE, manifest(hash=None), False),
        (MemberData(36, 20), manifest(), False),
        # Further compaction changes the hash even though the data is the same.
        (MemberData(36, 20, 99, 34), manifest(), False),
        (WHOLE, manifest(compact_revision=None), False),
    ],
)
def test_result_says_whether_the_hash_could_be_compared(
    restored: MemberData, of: Manifest, comparable: bool
) -> None:
    assert check_restored_data(HostResults({"a": restored}), of, 36) is comparable


@pytest.mark.parametrize(
    ("pid", "status", "queries"),
    [
        pytest.param(0, "", 0, id="stopped"),
        pytest.param(7, "", 1, id="frozen"),
        pytest.param(7, '{"revision":40}', 3, id="running"),
    ],
)
def test_unresponsive_member_costs_at_most_one_timeout(
    tmp_path: Path, pid: int, status: str, queries: int
) -> None:
    calls = tmp_path / "calls"
    calls.touch()
    fake = f"pid={pid}; client() {{ echo \"$*\" >>calls; echo '{status}'; }}"
    script = host_scripts.COMMON.then(fake).then(compare_data.SCRIPT).text
    subprocess.run(["sh", "-c", script, "sh", "36", "0"], cwd=tmp_path, check=True)
    assert len(calls.read_text().splitlines()) == queries


BEHIND = MemberData(revision=30, is_behind=True)


@pytest.mark.parametrize(
    ("members", "good", "bad", "silent"),
    [
        ([WHOLE, WHOLE, MemberData(revision=36)], "ab", "", "c"),
        ([MemberData(revision=36), MemberData(revision=36), BEHIND], "ab", "c", ""),
        ([MemberData()] * 3, "", "", "abc"),
    ],
    ids=["no hash", "too far behind to hash", "no response"],
)
def test_member_without_a_hash_differs_only_if_it_is_behind(
    members: list[MemberData], good: str, bad: str, silent: str
) -> None:
    result = compare_data.compare(
        HostResults(dict(zip("abc", members, strict=True))), 30
    )
    assert result == compare_data.Comparison(30, tuple(good), tuple(bad), tuple(silent))
