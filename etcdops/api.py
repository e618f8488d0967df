"""The public Python API, for your own Invoke tasks. See docs/invoke.md."""

import os
from functools import partial
from typing import TYPE_CHECKING, Any

from etcdops.cli.config_path import config_path
from etcdops.cli.task import complete_environment, error_boundary
from etcdops.errors import HostError

if TYPE_CHECKING:
    from fabric import Connection
    from invoke.context import Context

    from etcdops.remote.ssh import Host

__all__ = ["connections"]


def connections(context: Context) -> dict[str, Connection]:
    """Return a Fabric connection to each member in config.yaml, by member name.

    The connections use the same user, key, jump host and host key checking as the
    built-in tasks. Like any Fabric connection, each opens on first use. Invoke's
    flags, such as ``--echo`` and ``--dry``, apply to its ``run()`` and ``sudo()``.
    With ``--dry``, ``put()`` uploads nothing and returns None.

    If ``sudo()`` needs a password that Invoke does not have, it is read from
    ETCDOPS_SUDO_PASSWORD or prompted for, once for all connections.

    An error in config.yaml is printed, and the program exits with code 2.

    Args:
        context: The first argument of your task.
    """
    # Imported here so that `inv --list` does not wait for Fabric.
    from etcdops.remote.runs.run import Run, password_prompt
    from etcdops.remote.ssh import Fleet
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
    fleet = Fleet(config.members, config.ssh, config.resolve, ask=password_prompt())
    for name, connection in by_name.items():
        for option in ("dry", "echo", "hide", "pty", "warn"):
            connection.config.run[option] = context.config.run[option]
        connection.config.sudo.password = context.config.sudo.password
        connection.config.timeouts.command = context.config.timeouts.command
        connection.sudo = partial(_sudo, connection, fleet[name])
        if context.config.run.dry:
            connection.put = _echo_put
    return by_name


def _echo_put(
    local: object, remote: str | None = None, preserve_mode: bool = True
) -> None:
    """Stand in for Fabric's ``put()``, which ignores ``--dry``."""
    print(f"put {local} {remote or '.'}")  # noqa: T201 (as Invoke echoes a command)


def _sudo(connection: Connection, host: Host, command: str, **options: Any) -> Any:
    """Call Fabric's ``sudo()``, after getting the password as the built-in tasks do."""
    config = connection.config
    is_dry = options.get("dry", config.run.dry)
    if config.sudo.password is None and not (is_dry or "password" in options):
        try:
            # This also tests the password, and explains why sudo refuses it.
            config.sudo.password = host.open().password.decode().removesuffix("\n")
        except HostError as error:
            error.host = host.name
            raise
        finally:
            host.disconnect()
    if options.get("password", config.sudo.password) and not os.isatty(0):
        # Fabric forwards our stdin, and would close sudo's before it prompts.
        options.setdefault("in_stream", False)
    return type(connection).sudo(connection, command, **options)
