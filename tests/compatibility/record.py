"""Record the interface and stored data of a release.

Run `python -m tests.compatibility.record NAME` as root, from the root of a checkout of
the release. If the release does not have this directory, copy it there first.

This writes interface-NAME.json and stored-NAME/ next to this file; see README.md. It
takes a minute, and creates its own hosts as the tests do.
"""

import ctypes
import json
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.compatibility.interface import fields, interface
from tests.compatibility.stored import HERE, furnish, keep
from tests.support.hosts import VERSION, Hosts, Project, members, real

CLONE_NEWUTS = 0x04000000
# Run records include the directory, user and host name, so use fixed ones.
FOLDER = Path("/srv/etcd")
# Each runs with --json, in this order. The tests repeat them, so all must be fast.
DOCUMENTS = (
    "status",
    "health",
    "members",
    "doctor",
    "check",
    "check-data",
    "backup",
    "snapshot.list",
    "snapshot.verify latest --drill",
    "history",
    "history schedule",
    "put /compatible yes",
    "get /compatible",
    "keys",
    "del /compatible",
    "rotate-ca --dry-run",
    "adopt --dry-run",
)


@contextmanager
def hosts_of_desk() -> Iterator[Hosts]:
    """Yield bare hosts, with the host name set to desk and ``FOLDER`` empty."""
    ctypes.CDLL(None).unshare(CLONE_NEWUTS)
    socket.sethostname("desk")
    with tempfile.TemporaryDirectory() as directory, real(Path(directory)) as hosts:
        # Fetch the archive first: that happens outside the namespace, where ``FOLDER``
        # does not exist.
        hosts.archive(VERSION)
        # The mount is visible only in the hosts' namespace.
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", FOLDER.parent], check=True)
        FOLDER.mkdir()
        hosts.bare()
        yield hosts


def main(name: str) -> None:
    """Deploy, use and record a cluster."""
    with hosts_of_desk() as hosts:
        project = used(hosts)
        hosts.each("systemctl stop etcdops-backup.timer etcd")
        keep(hosts, project, HERE / f"stored-{name}")
        hosts.each("systemctl start etcdops-backup.timer etcd")
        sections = {
            **interface(),
            "fields": {words: document(project, words) for words in DOCUMENTS},
        }
    (HERE / f"interface-{name}.json").write_text(written(sections))


def used(hosts: Hosts) -> Project:
    """Deploy a cluster, take backups, and change keys between them."""
    project = Project(hosts, FOLDER)
    project.env["SUDO_USER"] = "alice"
    (FOLDER / "config.yaml").write_text(config())
    furnish(project)
    project.inv("deploy").ok()
    project.inv("put", "/school/class/name", "helios").ok()
    project.inv("put", "/school/class/room", "12").ok()
    project.inv("backup").ok()
    project.inv("put", "/school/class/name", "selene").ok()
    project.inv("del", "/school/class/room").ok()
    project.inv("snapshot.schedule").ok()
    hosts.each("systemctl start etcdops-backup.service")
    project.inv("restart").ok()
    return project


def config(*names: str) -> str:
    """Return a typical config.yaml, with certificates that never expire in practice."""
    lines = "\n".join(
        f"  - {{name: {member['name']}, address: {member['address']}}}"
        for member in members(*names)
    )
    return f"""\
# The cluster of the samples.
cluster:
  name: prod
  version: {VERSION}
  settings: {{quota-backend-bytes: 1073741824, max-request-bytes: 2097152}}
  unit:
    Service: {{LimitNOFILE: 131072}}
members:
{lines}
ssh:
  user: root
  key: id_ed25519             # beside this file
  known_hosts: known_hosts
  host_keys: strict
  connect_timeout: 5
  command_timeout: 60
release:
  archive: "etcd-v{{version}}-linux-{{arch}}.tar.gz"
pki:
  dir: pki
  key: ecdsa-p256
  ca_lifetime: 36500d
  leaf_lifetime: 36500d
backup:
  dir: backups
  keep: {{last: 7, daily: 14, weekly: 8}}
  schedule: {{every: 6h, keep: 28, dir: /var/backups/etcd}}
"""


def document(project: Project, words: str) -> dict[str, str]:
    """Return the fields of a task's JSON output. Exit code 5 (unhealthy) is fine."""
    done = project.inv(*words.split(), "--json")
    assert done.code in {0, 5}, done
    return fields(done.json())


def written(sections: dict[str, Any]) -> str:
    """Format JSON with one line per task, key and document, for readable diffs."""
    parts = []
    for name, section in sections.items():
        rows = section.items() if isinstance(section, dict) else ()
        lines = ",\n".join(
            f"  {json.dumps(key)}: {json.dumps(value)}" for key, value in rows
        )
        parts.append(
            f" {json.dumps(name)}: "
            + (f"{{\n{lines}\n }}" if rows else json.dumps(section))
        )
    return "{\n" + ",\n".join(parts) + "\n}\n"


if __name__ == "__main__":
    main(*sys.argv[1:])
