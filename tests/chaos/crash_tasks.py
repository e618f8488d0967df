"""The tasks of the crash matrix, and the states from which they start."""

import functools
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.chaos import leftovers
from tests.chaos.crash import Task
from tests.chaos.states import State
from tests.support.cluster import kept
from tests.support.cluster.members import address, reread
from tests.support.cluster.outages import lose_a_disk
from tests.support.cluster.releases import archives
from tests.support.hosts import NEW, VERSION, Hosts, Project
from tests.support.scenarios.shared_certificate import build_and_adopt

SAMPLE = int(os.environ.get("ETCDOPS_CRASH_SAMPLE") or 40)
SEED = int(
    os.environ.get("ETCDOPS_CRASH_SEED") or random.SystemRandom().randrange(10**6)
)


def change_a_setting(project: Project) -> None:
    project.config["cluster"]["settings"] = {"snapshot-count": 5000}
    project.write()


TASKS = {
    "deploy": Task("bare", ("deploy",)),
    "deploy with a changed setting": Task("deployed", ("deploy",), change_a_setting),
    "takeover": Task("adopted", ("deploy",), client_files="application/pki"),
    "restart": Task("deployed", ("restart",)),
    "defrag": Task("deployed", ("defrag", "--force")),
    "backup": Task("deployed", ("backup",)),
    "restore": Task("deployed", ("restore", "latest", "--yes"), interrupts=True),
    "add-member": Task(
        "deployed", ("add-member", "etcd04", f"--address={address('etcd04')}")
    ),
    # Three must remain, or none could restart to close the clients' connections.
    "remove-member": Task("four", ("remove-member", "etcd03", "--yes")),
    "replace-member": Task(
        "deployed",
        (
            "replace-member",
            "etcd02",
            "--with=etcd04",
            f"--address={address('etcd04')}",
            "--yes",
        ),
    ),
    "replace-member after a lost disk": Task(
        "deployed", ("replace-member", "etcd02", "--yes"), lose_a_disk
    ),
    "upgrade": Task("deployed", ("upgrade", f"--to={NEW}")),
    "rotate-certs": Task("deployed", ("rotate-certs",)),
    "rotate-ca": Task("deployed", ("rotate-ca", "--yes")),
    "client.add": Task("deployed", ("client.add", "patroni")),
    "client.renew": Task("applications", ("client.renew", "shop")),
    "client.revoke": Task("applications", ("client.revoke", "shop", "--yes")),
    "destroy": Task("deployed", ("destroy", "--delete-data", "--yes"), destroys=True),
    "enable-tls": Task("plain", ("enable-tls", "--close-http", "--yes")),
    "disable-tls": Task("deployed", ("disable-tls", "--close-https", "--yes")),
}


def new_project(
    hosts: Hosts,
    directory: Path,
    releases: tuple[str, str] = (VERSION, NEW),
    **sections: Any,
) -> Project:
    """Create ``directory`` with an undeployed project that can run every task.

    It starts at the first of ``releases``, and can be upgraded to the second.
    """
    directory.mkdir()
    sections.setdefault("ssh", {"connect_timeout": 5})
    release = archives(hosts, *releases)
    project = Project(
        hosts, directory, version=releases[0], release=release, **sections
    )
    leftovers.temporary(project)
    return project


@pytest.fixture(scope="module")
def state(place: Project) -> Callable[[str], State]:
    """A function that returns a saved state by name, building it on first use."""
    bare = State.save(place, "bare")

    @functools.cache
    def made(name: str) -> State:
        if name == "bare":
            return bare
        bare.come_back(place)
        if name == "adopted":
            build_and_adopt(place, place.directory / "application")
            return State.save(place, name)
        place.config["cluster"]["tls"] = name != "plain"
        place.write()
        place.inv("deploy").ok()
        if name == "four":
            place.inv(*TASKS["add-member"].words).ok()
            reread(place)
        if name == "applications":
            place.inv("client.add", "shop", "--prefix=/shop/", "--unenforced").ok()
        kept.fill(place, "before")
        place.inv("backup").ok()
        kept.fill(place, "after")
        return State.save(place, name)

    return made
