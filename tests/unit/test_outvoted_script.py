"""Tests for outvoted.sh, which compares a member with the others on its own host."""

import json
import subprocess

import pytest

from etcdops.host_scripts import HostScript

pytestmark = pytest.mark.linux

# Each call of the stub for etcdctl prints the next line of the script's input.
SCRIPT = HostScript(("common", "outvoted")).then(
    """
exec 3<&0
client() { read -r response <&3 && echo "$response"; }
etcdctl() { case $* in --endpoints=url1,*' endpoint status '*) client ;; esac; }
is_missing_writes "$(endpoint_statuses 5s | of_cluster 7)" 41 1
"""
)
USUAL = {"cluster_id": 7, "revision": 41, "raftAppliedIndex": 50}
AHEAD = {"revision": 44}


def response(others: list[dict]) -> str:
    endpoints = [
        {"Endpoint": f"url{id_}", "Status": {"member_id": id_, **USUAL, **fields}}
        for id_, fields in enumerate([{}, *others], 1)
    ]
    return json.dumps(endpoints, separators=(",", ":")) + "\n"


def is_missing_writes(*samples: list[dict]) -> bool:
    """Judge the first member, given how the others differ from it in each sample."""
    done = subprocess.run(
        ["sh", "-uc", SCRIPT.with_variables(SECURE="").text],
        input="".join(map(response, samples)).encode(),
        capture_output=True,
        timeout=60,
    )
    assert done.stdout + done.stderr == b""
    return done.returncode == 0


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        ([], False),
        ([{}, {}], False),
        ([{"revision": 30}] * 2, False),
        ([AHEAD] * 2, True),
        ([AHEAD], True),
        ([AHEAD, {}], False),
        ([AHEAD | {"cluster_id": 8}] * 2, False),
        ([AHEAD, AHEAD | {"member_id": 2}, {}], False),
    ],
)
def test_read_is_compared_with_earlier_statuses(others, expected) -> None:
    assert is_missing_writes(others) == expected


@pytest.mark.parametrize(
    ("revision", "applied", "expected"),
    [(51, 60, False), (45, 60, False), (40, 45, False), (52, 60, True), (42, 49, True)],
)
def test_new_entries_must_explain_a_higher_revision(revision, applied, expected):
    others = [{"revision": revision, "raftAppliedIndex": applied}] * 2
    assert is_missing_writes([{}, {}], others, others, others) == expected


def test_gap_that_disappears_is_ignored() -> None:
    assert not is_missing_writes([{}], [AHEAD], [AHEAD], [{}])
