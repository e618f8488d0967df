"""Fixtures for hosts on which another tool installs etcd."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.hosts import Hosts
from tests.support.scenarios import guide, installations


@pytest.fixture
def bare(hosts: Hosts) -> Iterator[Hosts]:
    yield hosts
    hosts.each(installations.CLEAN + guide.CLEAN)
    hosts.bare()
