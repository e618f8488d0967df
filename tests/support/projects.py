"""Fixtures that give a test on real hosts a project of its own."""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.support.hosts import BARE, Hosts, Project

NewProject = Callable[..., Project]


@pytest.fixture
def project(hosts: Hosts, tmp_path: Path) -> NewProject:
    """Reset the hosts, and return a factory for the test's own project.

    For example, ``project(version=..., tls=..., ssh={...})``.
    """
    hosts.bare()
    return partial(Project, hosts, tmp_path)


@pytest.fixture(scope="module")
def five(hosts: Hosts) -> Iterator[Hosts]:
    """The hosts, with etcd04 and etcd05 added."""
    with hosts.more(5):
        yield hosts


@pytest.fixture
def ours(project: NewProject, five: Hosts) -> Project:
    """A newly deployed cluster on three of five hosts."""
    five.each(BARE, ("etcd04", "etcd05"))
    new = project(ssh={"connect_timeout": 1})
    new.inv("deploy").ok()
    return new
