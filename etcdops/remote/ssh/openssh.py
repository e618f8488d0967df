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
from etcdops.remote.ssh.command_result import last_words

TIMEOUT = 30.0  # seconds. A name server or the program of a ``Match exec`` may be slow

REFUSED = 255  # the exit code of OpenSSH for every error of its own

# With one IdentityFile, ``ssh -G`` leaves out the usual ones, which it lists if no file
# sets any. This one is the root folder, so it is no key.
NO_KEY = "/"

# by keyword in lower case; the values of ``LISTS`` are lists
Settings = dict[str, Any]
LISTS = ("identityfile", "certificatefile")


def ask_ssh(host: str, *options: str) -> Settings | None:
    """The settings of ``ssh`` for a host.

    None if it cannot tell: there is no ``ssh`` or another program of this name, the
    user id has no name, or HOME is another folder than in passwd(5), where ``ssh``
    looks for the user's files. ``UsageError`` if it refuses these files.
    """
    program = shutil.which("ssh")
    if not (program and host and _has_usual_home()):
        return None
    command = [program, "-G", "-T", "-o", f"IdentityFile={NO_KEY}", *options]
    try:
        done = subprocess.run(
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
    if "jumphost loop" in done.stderr:  # "Host *" sets the jump host for itself, too
        return ask_ssh(host, "-o", "ProxyJump=none")
    if done.returncode == REFUSED:
        reasons = re.sub(r".*: terminating, .*", "", done.stderr)  # it only counts them
        raise UsageError(
            f"ssh refuses its settings: {last_words(reasons)}",
            hint="correct them; 'ssh -G HOST' checks them",
        )
    return parse(done.stdout) if done.returncode == 0 else None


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
    user, _, place = address.removeprefix("ssh://").rpartition("@")
    if place.startswith("["):
        host, _, port = place[1:].partition("]")
        port = port.removeprefix(":")
    elif place.count(":") == 1:
        host, _, port = place.partition(":")
    else:
        host = place
        port = ""
    return Address(user, host, int(port or 0))


def member_address(member: Member, ssh: SshSection) -> Address:
    """Where config.yaml says to log in for ``member``. A user or port that it does not
    set stays empty, so that ~/.ssh/config can set it."""
    written = ssh.model_dump(exclude_unset=True)
    user, host, port = split_address(member.ssh or member.address)
    return Address(
        user or written.get("user", ""),
        host,
        member.port or port or written.get("port", 0),
    )


def local_user() -> str:
    """The name with which ``ssh`` logs in if nothing sets one.

    It does not ask the environment.
    """
    return pwd.getpwuid(os.getuid()).pw_name


def _has_usual_home() -> bool:
    try:
        usual = Path(pwd.getpwuid(os.getuid()).pw_dir)
        return usual.resolve() == Path.home().resolve()
    except (KeyError, RuntimeError):
        return False


def parse(output: str) -> Settings:
    """Read the lines ``keyword value``."""
    settings: Settings = {keyword: [] for keyword in LISTS}
    for line in output.splitlines():
        keyword, _, value = line.partition(" ")
        if keyword not in LISTS:
            settings.setdefault(keyword, value)
        elif value != NO_KEY:
            settings[keyword].append(value)
    return settings
