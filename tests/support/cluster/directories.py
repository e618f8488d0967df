"""Several project directories of one cluster, and clients that keep their files."""

import copy
import re
import shlex
import shutil
from pathlib import Path

import pyrage

from tests.support.cluster.members import address
from tests.support.hosts import Project

HOST = "etcd01"
LONG = 400  # seconds


def stored_in(safe: Path, **more: object) -> dict[str, object]:
    identity = pyrage.x25519.Identity.generate()
    (safe / "age.txt").write_text(f"{identity}\n")
    age = {"recipients": [str(identity.to_public())], "identity": f"{safe}/age.txt"}
    return {"dir": f"{safe}/store", "age": age, "include_folder": True, **more}


def run_all(project: Project, *tasks: str) -> None:
    for task in tasks:
        project.start(*task.split()).end(LONG).ok()


def elsewhere(project: Project, directory: Path, *, copied: bool = False) -> Project:
    """Return a project for the same cluster in ``directory``, empty or a copy."""
    other = copy.copy(project)
    other.directory = directory
    if copied:
        shutil.copytree(project.directory, directory)
    directory.mkdir(exist_ok=True)
    return other


def way_back(project: Project) -> list[str]:
    """Return the command that status prints for recovering the project directory."""
    (command,) = re.findall("etcdops (init .*)", project.inv("status").stdout)
    return shlex.split(command)


def keep_files(project: Project, name: str, host: str = HOST) -> None:
    """Copy an application's current certificates to a host."""
    for file in ("ca.pem", "client.pem", "client-key.pem"):
        text = (project.directory / "pki/clients" / name / file).read_text()
        project.hosts.put(host, f"/root/{name}/{file}", text)


def gets_in(project: Project, name: str) -> bool:
    files = "--cacert=ca.pem --cert=client.pem --key=client-key.pem"
    options = f"{files} --endpoints=https://{address(HOST)}:2379 --command-timeout=2s"
    put = f"cd /root/{name}; /usr/local/bin/etcdctl {options} put /{name}/a 1"
    return project.hosts.sh(HOST, put, check=False) == "OK"
