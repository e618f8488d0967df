"""Other releases of etcd: their archives, a change to one, and one that is broken."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import Any

from dev import go_modules
from tests.hosts import Hosts, Project
from tests.lab.restarts import watched
from tests.lab.writer import Writer
from tests.namespaces import outside

RUNS = "readlink /proc/$(systemctl show etcd -P MainPID)/exe"
BREAK = (
    "mv {0} {0}.good && printf '#!/bin/sh\\necho broken by hand >&2\\nexit 1\\n' >{0}"
    " && chmod 755 {0}"
)
MEND = "mv {0}.good {0}; rm -f /usr/local/sbin/timeout"


def archives(hosts: Hosts, *versions: str) -> dict[str, str]:
    """The release section for all of these."""
    folders = {hosts.archive(version).parent for version in versions}
    (folder,) = folders
    return {"archive": f"{folder}/etcd-v{{version}}-linux-{{arch}}.tar.gz"}


def unpack(version: str, folder: Path) -> Path:
    """The folder with the programs of a release, in the empty ``folder``."""
    with outside():
        archive = go_modules.obtain_etcd(version, print)
    with tarfile.open(archive) as tar:
        tar.extractall(folder)
    return next(folder.iterdir())


def on(hosts: Hosts) -> set[str]:
    """The releases that run."""
    return {Path(path).parent.name for path in hosts.each(RUNS).values()}


def written(project: Project) -> Any:
    """config.yaml as it stands now."""
    return json.loads((project.folder / "config.yaml").read_text())


def goes(project: Project, hosts: Hosts, task: str, to: str) -> None:
    """One change of release under two kinds of writes: none fails for who tries again,
    and none is lost."""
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
