"""Whose etcd destroy may remove, and what brings it back."""

from __future__ import annotations

from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.remote.hosts.facts import HostFacts, Listener
from etcdops.tasks.destroy.destroy import belongs_to_other_tool
from tests.unit.build import fresh, path, serving

OURS = replace(serving(), unit_text="# Written by etcdops\n")
CASES = {
    "an empty host": (fresh(), False),
    "our member": (OURS, False),
    "it runs without our variables": (replace(OURS, running={}), True),
    "another unit": (fresh(paths={paths.UNIT: path()}, unit_text="[Unit]\n"), True),
    "a container": (fresh(listeners=(Listener(2379, 77, "etcd"),)), True),
    "only the certificates of another": (fresh(paths={paths.CLIENT_CA: path()}), True),
    "only our certificates": (
        fresh(paths={paths.CLIENT_CA: path(), paths.TRUST: path()}),
        False,
    ),
}


@pytest.mark.parametrize(("fact", "is_foreign"), CASES.values(), ids=CASES)
def test_the_etcd_of_another_tool_is_recognized(
    fact: HostFacts, is_foreign: bool
) -> None:
    assert belongs_to_other_tool(fact) == is_foreign
