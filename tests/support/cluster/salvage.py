"""Run the commands that a task prints for keeping a damaged member's writes."""

import shlex
from pathlib import Path

from tests.support.cluster.archiver import hinted
from tests.support.hosts import Project
from tests.support.local_etcd import dead_folder


def salvaged_keys(
    project: Project, said: str, copy: Path, file: Path
) -> dead_folder.Keys:
    """Rebuild ``file`` from ``copy`` as ``said`` advises, and return its keys."""
    values = {"COPY": copy, "BASE": file.with_name("base.db"), "FILE": file}

    def run(task: str, *flags: str) -> None:
        command = shlex.join(hinted(said, task))
        for placeholder, value in values.items():
            command = command.replace(placeholder, str(value))
        project.inv(*shlex.split(command), *flags).ok()

    if "--base=" in said:
        run("snapshot.verify")
    archive = project.hosts.archive(project.config["cluster"]["version"])
    run("snapshot.rebuild", f"--etcd={archive}")
    return dead_folder.keys_in(file)[1]
