"""The ssh task: log in to a member's host or run a command on it.

The task uses the same SSH settings as all other tasks.
"""

import os
import shlex
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NoReturn

from etcdops.config.settings import Config, Member
from etcdops.errors import UsageError
from etcdops.output import spinner
from etcdops.remote.cluster import member_ids
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.echo import HiddenArgument
from etcdops.remote.ssh.known_hosts import known_hosts_for
from etcdops.remote.ssh.openssh import (
    Address,
    config_options,
    member_address,
    split_address,
)

# Returns the settings for a host from ~/.ssh/config.
Lookup = Callable[[str], Mapping[str, Any]]


def log_in(run: Run) -> int:
    """Run the ssh task and return the exit code of the remote command.

    The first argument is a member name or ``all``, and the rest is the command. For a
    single member, the process is replaced by ssh and this function does not return.
    """
    if not run.words:
        raise UsageError(
            "no member specified", hint=f"for example: `inv ssh {run.names[0]}`"
        )
    name, *command = run.words
    if command[:1] == ["--"]:
        del command[0]
    is_all_hosts = name in ("all", "--all") and name not in run.names
    if not is_all_hosts:
        _exec_ssh(run, member_ids.resolve(run, name), command)
    return _run_on_all_hosts(run, " ".join(command))


def _exec_ssh(run: Run, name: str, command: list[str]) -> NoReturn:
    member = run.config.member(run.config.name_of(name))
    if not shutil.which("ssh"):
        raise UsageError(
            "ssh is not installed on this machine", hint="install openssh-client"
        )
    # This imports Fabric, which is slow to load.
    from etcdops.remote.ssh.ssh_config import UserConfig

    argv = ssh_command(run.config, member, UserConfig().lookup)
    with spinner.paused():
        os.execvp("ssh", [*argv, *command])  # noqa: S606 - as a user would


def _run_on_all_hosts(run: Run, command: str) -> int:
    """Run a command as root on all hosts and print each host's output.

    Return the first nonzero exit code, or 0.
    """
    if not command:
        raise UsageError(
            "no command specified to run on all hosts", hint="`inv ssh all COMMAND`"
        )
    results = run.fleet.try_all(
        lambda host: host.run(
            'exec sh -c "$1" etcdops', HiddenArgument(command), check=False
        )
    )
    exit_code = 0
    for name, result in results.items():
        for line in result.stdout.splitlines() + result.stderr.splitlines():
            run.ui.data(f"{name}  {line}")
        if result.rc:
            run.ui.warn(f"{name}: the command exited with code {result.rc}")
            exit_code = exit_code or result.rc
    results.raise_errors()
    return exit_code


def ssh_command(config: Config, member: Member, lookup: Lookup) -> list[str]:
    """Return the ssh command that logs in to the host of ``member``.

    Settings that config.yaml omits come from ~/.ssh/config.
    """
    ssh = config.ssh
    target = member_address(member, ssh)
    command = _with_options(config, target, lookup)
    if ssh.gateway.lower() == "none":
        command.append("-oProxyJump=none")
    elif ssh.gateway:
        # ProxyJump would ignore the user, key and known_hosts file from config.yaml.
        gateway = split_address(ssh.gateway)
        jump = _with_options(config, gateway, lookup)
        jump.append(gateway.host)
        escaped = shlex.join(jump).replace("%", "%%")
        command.append(f"-oProxyCommand={escaped} -W '[%h]:%p'")
    return [*command, target.host]


def _with_options(config: Config, address: Address, lookup: Lookup) -> list[str]:
    """Return an ssh command with the options from config.yaml, but no host yet."""
    ssh = config.ssh
    key = f'"{config.resolve(ssh.key)}"' if ssh.key else ""
    settings = lookup(address.host)
    known = known_hosts_for(
        ssh, config.resolve, settings, lambda name: Path(name).expanduser()
    )
    options = {
        "IdentityFile": key,
        "Port": address.port,
        "StrictHostKeyChecking": "accept-new" if known.accept_new else "yes",
        "User": address.user or settings.get("user") or ssh.user,
        "UserKnownHostsFile": " ".join(
            f'"{path}"' for path in (known.path, *known.other_paths)
        ),
    }
    flags = [f"-o{name}={value}" for name, value in options.items() if value]
    return ["ssh", *config_options(), *flags]
