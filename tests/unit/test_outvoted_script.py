"""Tests for outvoted.sh, which compares a member with the others on its own host."""

from __future__ import annotations

import json
import subprocess

import pytest

from etcdops.host_scripts import HostScript

pytestmark = pytest.mark.linux

# The stub for etcdctl prints only the requested endpoints.
SCRIPT = HostScript(("common", "outvoted")).then(
    """
client() { echo "$RESPONSE"; }
etcdctl() { client | split_endpoints | grep -F "$(echo "${1#*=}" | tr , '\\n')"; }
data_verdict "$(endpoint_statuses 5s | of_cluster 7)" 41 1
"""
)
USUAL = {
    "cluster_id": 7,
    "revision": 41,
    "version": "3.6.16",
    "hash": 5,
    "compact_revision": -1,
}


@pytest.mark.parametrize(
    ("others", "verdict"),
    [
        ([], ""),
        ([{}, {}], ""),
        ([{"revision": 30}] * 2, ""),
        ([{"revision": 44}] * 2, "differs"),
        ([{"revision": 44}], "differs"),
        ([{"revision": 44}, {}], ""),
        ([{"revision": 44, "cluster_id": 8}] * 2, ""),
        ([{"hash": 6}] * 2, "differs"),
        ([{"hash": 6}], "disputed"),
        ([{"hash": 6}, {"hash": 7}], "disputed"),
        ([{"hash": 6}, {}], ""),
        ([{"hash": 6}, {"hash": 6, "member_id": 2}, {}], ""),
        ([{"hash": 6, "compact_revision": 30}] * 2, ""),
        ([{"hash": 6, "version": "3.5.13"}] * 2, ""),
    ],
)
def test_verdict_on_the_first_member(others: list[dict], verdict: str) -> None:
    endpoints = [
        {"Endpoint": f"url{id_}", "Status": {"member_id": id_, **USUAL, **fields}}
        for id_, fields in enumerate([{}, *others], 1)
    ]
    response = json.dumps(endpoints, separators=(",", ":"))
    script = SCRIPT.with_variables(RESPONSE=response, SECURE="")
    done = subprocess.run(["sh", "-uc", script.text], capture_output=True, timeout=60)
    assert (done.stdout.decode().strip(), done.stderr) == (verdict, b"")
