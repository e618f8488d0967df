"""The public Python API, for your own Invoke tasks. See docs/invoke.md."""

from __future__ import annotations

from typing import TYPE_CHECKING

from etcdops.cli.config_path import config_path
from etcdops.cli.task import complete_environment, error_boundary

if TYPE_CHECKING:
    from fabric import Connection
    from invoke.context import Context

__all__ = ["connections"]


def connections(context: Context) -> dict[str, Connection]:
    """Return a Fabric connection to each member in config.yaml, by member name.

    The connections use the same user, key, jump host and host key checking as the
    built-in tasks. Like any Fabric connection, each opens on first use. Invoke's
    flags, such as ``--echo`` and ``--dry``, apply to its ``run()`` and ``sudo()``.

    An error in config.yaml is printed, and the program exits with code 2.

    Args:
        context: The first argument of your task.
    """
    # Imported here so that `inv --list` does not wait for Fabric.
    from etcdops.remote.runs.run import Run
    from etcdops.remote.ssh.connect import Connector

    complete_environment()
    run = Run(config_path(context.config._runtime_path))
    with error_boundary(run):
        config = run.config
        # One connector each: Fabric opens a jump host without a lock, so threads must
        # not share it.
        by_name = {
            member.name: Connector(config.ssh, config.resolve).connection_to(member)
            for member in config.members
        }
    for connection in by_name.values():
        for option in ("dry", "echo", "hide", "pty", "warn"):
            connection.config.run[option] = context.config.run[option]
        connection.config.sudo.password = context.config.sudo.password
        connection.config.timeouts.command = context.config.timeouts.command
    return by_name
