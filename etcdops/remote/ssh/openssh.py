"""Ask the program ``ssh`` which settings it uses for a host: ``ssh -G HOST`` prints
them.

So Include, Match, tokens and the files of the system count as they do for ``ssh``. It
takes 15 ms for a host.
"""

from __future__ import annotations

import os
import pwd
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

from etcdops.config.settings import Member, SshSection
from etcdops.errors import UsageError
from etcdops.remote.ssh.command_result import last_lines

TIMEOUT = 30.0  # seconds. A name server or the program of a ``Match exec`` may be slow

SSH_ERROR_EXIT_CODE = 255  # the exit code of OpenSSH for every error of its own

# With one IdentityFile, ``ssh -G`` leaves out the usual ones, which it lists if no file
# sets any. This one is the root folder, so it is no key.
PLACEHOLDER_KEY = "/"

# by keyword in lower case; the values of ``LIST_KEYWORDS`` are lists
Settings = dict[str, Any]
LIST_KEYWORDS = ("identityfile", "certificatefile")


def query_ssh(host: str, *options: str) -> Settings | None:
    """The settings of ``ssh`` for a host.

    None if it cannot tell: there is no ``ssh`` or another program of this name, the
    user id has no name, or HOME is another folder than in passwd(5), where ``ssh``
    looks for the user's files. ``UsageError`` if it refuses these files.
    """
    program = shutil.which("ssh")
    if not (program and host and _home_matches_passwd()):
        return None
    command = [program, "-G", "-T", "-o", f"IdentityFile={PLACEHOLDER_KEY}", *options]
    try:
        process = subprocess.run(
            [*command, "--", host],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=TIMEOUT,
        )
    except subprocess.TimeoutExpired:
        raise UsageError(
            f"ssh -G {host}: no answer within {TIMEOUT:g} s",
            hint="check 'Match exec' in ~/.ssh/config",
        ) from None
    if "jumphost loop" in process.stderr:  # "Host *" sets the jump host for itself, too
        return query_ssh(host, "-o", "ProxyJump=none")
    if process.returncode == SSH_ERROR_EXIT_CODE:
        reasons = re.sub(
            r".*: terminating, .*", "", process.stderr
        )  # it only counts them
        raise UsageError(
            f"ssh refuses its settings: {last_lines(reasons)}",
            hint="correct them; 'ssh -G HOST' checks them",
        )
    return parse(process.stdout) if process.returncode == 0 else None


class Address(NamedTuple):
    """The parts of ``user@host:port``. ``user`` may be '', and ``port`` 0."""

    user: str
    host: str
    port: int


def split_address(address: str) -> Address:
    """Split ``user@host:port``, as config.yaml and ``ProxyJump`` have it.

    An IPv6 address only has a port behind it if it is in brackets. ``ssh -G`` also
    prints brackets around an IPv4 address. ``ValueError`` if the port is no number.
    """
    user, _, host_and_port = address.removeprefix("ssh://").rpartition("@")
    if host_and_port.startswith("["):
        host, _, port = host_and_port[1:].partition("]")
        port = port.removeprefix(":")
    elif host_and_port.count(":") == 1:
        host, _, port = host_and_port.partition(":")
    else:
        host = host_and_port
        port = ""
    return Address(user, host, int(port or 0))


def member_address(member: Member, ssh: SshSection) -> Address:
    """Where config.yaml says to log in for ``member``. A user or port that it does not
    set stays empty, so that ~/.ssh/config can set it."""
    explicit = ssh.model_dump(exclude_unset=True)
    user, host, port = split_address(member.ssh or member.address)
    return Address(
        user or explicit.get("user", ""),
        host,
        member.port or port or explicit.get("port", 0),
    )


def local_user() -> str:
    """The name with which ``ssh`` logs in if nothing sets one.

    It does not ask the environment.
    """
    return pwd.getpwuid(os.getuid()).pw_name


def _home_matches_passwd() -> bool:
    try:
        passwd_home = Path(pwd.getpwuid(os.getuid()).pw_dir)
        return passwd_home.resolve() == Path.home().resolve()
    except (KeyError, RuntimeError):
        return False


def parse(output: str) -> Settings:
    """Read the lines ``keyword value``."""
    settings: Settings = {keyword: [] for keyword in LIST_KEYWORDS}
    for line in output.splitlines():
        keyword, _, value = line.partition(" ")
        if keyword not in LIST_KEYWORDS:
            settings.setdefault(keyword, value)
        elif value != PLACEHOLDER_KEY:
            settings[keyword].append(value)
    return settings
