"""What install, distribute and configure tell a user who follows the guide."""

from __future__ import annotations

from pathlib import PurePosixPath

from etcdops.config.settings import Config
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.resources import File, Symlink


def files_by_directory(changes: Changes) -> list[str]:
    """Return a line for each directory, naming the files that ``changes`` write."""
    paths = {
        PurePosixPath(change.resource.path)
        for planned in changes.values()
        for change in planned
        if isinstance(change.resource, File | Symlink)
    }
    names: dict[PurePosixPath, list[str]] = {}
    for path in sorted(paths):
        names.setdefault(path.parent, []).append(path.name)
    return [f"in {directory}: {', '.join(names[directory])}" for directory in names]


def next_step(config: Config, facts: Facts, done: desired.ResourceGroup) -> str:
    """Return the task to run after ``done``, or '' if the cluster is already set up.

    An earlier step that the user skipped comes first. ``facts`` predate the run.
    """
    hosts = facts.values()
    if any(host.has_data or host.runtime.is_adopted for host in hosts):
        return ""
    is_installed = all(config.cluster.version in host.releases for host in hosts)
    if not is_installed and done is not desired.install:
        return "install"
    needs_certificates = config.cluster.tls and not all(host.ca_files for host in hosts)
    if needs_certificates and done is not desired.distribute:
        return "distribute"
    return "start" if done is desired.configure else "configure"
