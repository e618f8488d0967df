"""Keys and passwords never leak while tasks run.

The test records every opened file and every command, on the hosts and on the control
machine.
"""

import itertools
import mmap
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path

import pyrage

from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests.support.cluster.leaks import SLIP, unseen
from tests.support.hosts import NAMES, PLACE, Hosts
from tests.support.projects import NewProject
from tests.support.watch import Watch

MEMORY = ("run", "tmp", "dev/shm")  # a host's in-memory file systems
# temporary files on a host
OURS = re.compile(r"/(opt/\.|run/|tmp/|var/tmp/|dev/shm/)etcdops\.")
ALLOWED = {0o600, 0o400}


def key_lines(pki: Path) -> dict[str, bytes]:
    """Return a line that uniquely identifies each private key in ``pki``."""
    return {
        str(path.relative_to(pki)): path.read_bytes().splitlines()[2]
        for path in pki.rglob("*-key.pem")
    }


def on_host(hosts: Hosts, name: str) -> Iterator[Path]:
    """Yield the files that a host has written to its disk or holds in memory."""
    places = [
        PLACE / name / "upper",
        *(Path(f"/proc/{hosts.pid(name)}/root/{directory}") for directory in MEMORY),
    ]
    for place in places:
        for directory, _, names in os.walk(place):
            for file in names:
                path = Path(directory, file)
                if stat.S_ISREG(path.lstat().st_mode) and path.stat().st_size:
                    yield path


def where(hosts: Hosts, needles: dict[str, bytes]) -> dict[str, set[tuple[str, str]]]:
    """Return the hosts and files that contain each of ``needles``."""
    places: dict[str, set[tuple[str, str]]] = {label: set() for label in needles}
    for name in NAMES:
        for path in on_host(hosts, name):
            with (
                path.open("rb") as file,
                mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
            ):
                for label in (
                    label
                    for label, needle in needles.items()
                    if content.find(needle) >= 0
                ):
                    places[label].add((name, path.name))
    return places


def test_tasks_expose_no_keys_or_passwords(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    age = pyrage.x25519.Identity.generate()
    (tmp_path / "identity").write_text(f"{age}\n")
    (tmp_path / "identity").chmod(0o600)
    backup = {
        "dir": "store",
        "age": {"recipients": [str(age.to_public())], "identity": "identity"},
    }
    new = project(ssh={"user": "opspw"}, backup=backup)
    new.env["ETCDOPS_SUDO_PASSWORD"] = SUDO_PASSWORD
    new.own_python = True  # so that /proc shows its arguments and environment
    tasks = ["deploy", "put /a b", "backup", "snapshot.verify latest --drill"]
    with Watch([hosts.pid(name) for name in NAMES], [new.directory]) as watch:
        hosts.sh("etcd02", SLIP)
        said = [new.inv(*task.split()).ok() for task in tasks]
    pki = new.directory / "pki"
    keys = key_lines(pki)
    assert len(keys) == 2 + 3 * len(NAMES) + 1
    secrets = {"password": SUDO_PASSWORD.encode(), "age": str(age).encode(), **keys}

    private(watch, pki)
    unseen(watch, new, said, secrets)
    # The password is in the environment of the task itself.
    assert any(b"ETCDOPS_SUDO_PASSWORD" in block for block in watch.environments)
    for block in watch.environments:
        assert b"ETCDOPS_SUDO_PASSWORD=" in block or not any(
            secret in block for secret in secrets.values()
        ), block
    by_secret = where(hosts, secrets)
    for name, role in itertools.product(NAMES, ("server", "peer", "client")):
        places = by_secret.pop(f"members/{name}/{role}-key.pem")
        assert (name, f"{role}.pem") in places, "the search finds nothing"
        assert {host for host, _ in places} == {name}
    assert {label: places for label, places in by_secret.items() if places} == {}


def private(watch: Watch, pki: Path) -> None:
    """Assert that other users could never read a key or a temporary file."""
    opened = watch.secrets()
    assert opened.pop("/root/slip") == {0o644}
    for path in (
        "/etc/etcd/ssl/server.pem.etcdops-new",
        "/etc/etcd/ssl/peer.pem",
        f"{pki}/.ca-key.pem.new",
    ):
        assert path in opened, "the watch sees nothing"
    assert {path: modes for path, modes in opened.items() if not modes <= ALLOWED} == {}
    ours = {file for file in watch.files if OURS.match(file.path)}
    assert len(ours) > len(NAMES)
    assert {file for file in ours if file.mode & 0o077} == set()
