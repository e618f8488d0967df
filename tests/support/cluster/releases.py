"""Helpers for obtaining, switching to and breaking etcd releases."""

import json
import tarfile
from pathlib import Path
from typing import Any

from dev import go_modules
from tests.support.clients.writer import Writer
from tests.support.cluster.restarts import watched
from tests.support.hosts import PATCH, Hosts, Project
from tests.support.namespaces import outside
from tests.support.releases import NEWEST, and_newer

RUNS = "readlink /proc/$(systemctl show etcd -P MainPID)/exe"
BREAK = (
    "mv {0} {0}.good && printf '#!/bin/sh\\necho broken by hand >&2\\nexit 1\\n' >{0}"
    " && chmod 755 {0}"
)
MEND = "mv {0}.good {0}; rm -f /usr/local/sbin/timeout"


def archives(hosts: Hosts, *versions: str) -> dict[str, str]:
    """Return a ``release`` section that covers all of ``versions``."""
    if NEWEST in versions:  # an upgrade to it passes through every minor release
        versions += (*and_newer(PATCH)[1:],)
    directories = {hosts.archive(version).parent for version in versions}
    (directory,) = directories
    return {"archive": f"{directory}/etcd-v{{version}}-linux-{{arch}}.tar.gz"}


def unpack(version: str, directory: Path) -> Path:
    """Unpack a release into the empty ``directory``; return its binary directory."""
    with outside():
        archive = go_modules.obtain_etcd(version, print)
    with tarfile.open(archive) as tar:
        tar.extractall(directory)
    return next(directory.iterdir())


def on(hosts: Hosts) -> set[str]:
    """Return the releases that the members are running."""
    return {Path(path).parent.name for path in hosts.each(RUNS).values()}


def written(project: Project) -> Any:
    """Return the current contents of config.yaml."""
    return json.loads((project.directory / "config.yaml").read_text())


def goes(project: Project, hosts: Hosts, task: str, to: str) -> None:
    """Upgrade or downgrade while the canary and a client write.

    No write may be lost, and no canary write may fail.
    """
    with Writer(project) as writer:
        done = project.start(task, f"--to={to}", "--json").end(600)
    watched(done)
    print(
        f"{task} to {to}: {done.seconds:.0f} s, {len(writer.acknowledged)} writes of a"
        f" client\n{done.stderr}"
    )
    assert writer.lost() == {}
    assert on(hosts) == {to}
    assert written(project)["cluster"]["version"] == to
    project.config["cluster"] = written(project)["cluster"]
    project.healthy()
    assert project.inv("deploy", "--json").ok().json()["changes"] == []
