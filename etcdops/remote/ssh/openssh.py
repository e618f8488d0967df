"""Get a host's effective SSH settings from OpenSSH, by running ``ssh -G HOST``.

This way Include, Match, tokens and the system-wide files behave exactly as they do for
``ssh``. A query takes about 15 ms per host.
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

TIMEOUT = 30.0  # seconds; DNS or a ``Match exec`` command may be slow

SSH_ERROR_EXIT_CODE = 255  # what ssh returns for any error of its own

# ``ssh -G`` lists the default key files unless an IdentityFile is set. Passing this
# dummy path suppresses them, and it cannot be a real key.
PLACEHOLDER_KEY = "/"

# Values by lowercase keyword. The values of ``LIST_KEYWORDS`` are lists.
Settings = dict[str, Any]
LIST_KEYWORDS = ("identityfile", "certificatefile")


def query_ssh(host: str, *options: str) -> Settings | None:
    """Return the settings that ``ssh`` would use for ``host``.

    Return None if they cannot be determined, because ``ssh`` is missing or is not
    OpenSSH, the user has no passwd(5) entry, or HOME differs from the home directory in
    that entry, which is where ``ssh`` looks. Raise ``UsageError`` if ``ssh`` rejects
    its configuration.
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
    if "jumphost loop" in process.stderr:  # "Host *" also matches the jump host itself
        return query_ssh(host, "-o", "ProxyJump=none")
    if process.returncode == SSH_ERROR_EXIT_CODE:
        # Drop the last line, which only counts the errors.
        reasons = re.sub(r".*: terminating, .*", "", process.stderr)
        raise UsageError(
            f"ssh rejected its configuration: {last_lines(reasons)}",
            hint="correct it; 'ssh -G HOST' checks it",
        )
    return parse(process.stdout) if process.returncode == 0 else None


class Address(NamedTuple):
    """The parts of ``user@host:port``. A missing user is '', and a missing port 0."""

    user: str
    host: str
    port: int


def split_address(address: str) -> Address:
    """Split a ``user@host:port`` address from config.yaml or ProxyJump.

    An IPv6 address can have a port only if it is in brackets. ``ssh -G`` also prints
    brackets around IPv4 addresses. Raise ``ValueError`` if the port is not a number.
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
    """Return the SSH address that config.yaml specifies for ``member``.

    A user or port that is not set explicitly is left empty, so that ~/.ssh/config can
    supply it.
    """
    explicit = ssh.model_dump(exclude_unset=True)
    user, host, port = split_address(member.ssh or member.address)
    return Address(
        user or explicit.get("user", ""),
        host,
        member.port or port or explicit.get("port", 0),
    )


def local_user() -> str:
    """Return the default login name of ``ssh``, which ignores the environment."""
    return pwd.getpwuid(os.getuid()).pw_name


def _home_matches_passwd() -> bool:
    try:
        passwd_home = Path(pwd.getpwuid(os.getuid()).pw_dir)
        return passwd_home.resolve() == Path.home().resolve()
    except (KeyError, RuntimeError):
        return False


def parse(output: str) -> Settings:
    """Parse the ``keyword value`` lines that ``ssh -G`` prints."""
    settings: Settings = {keyword: [] for keyword in LIST_KEYWORDS}
    for line in output.splitlines():
        keyword, _, value = line.partition(" ")
        if keyword not in LIST_KEYWORDS:
            settings.setdefault(keyword, value)
        elif value != PLACEHOLDER_KEY:
            settings[keyword].append(value)
    return settings
