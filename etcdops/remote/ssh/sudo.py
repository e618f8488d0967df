"""Run commands as root over an SSH connection, always with the same environment."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from etcdops.errors import HostError
from etcdops.remote.ssh.command_result import CommandResult, output_suffix
from etcdops.remote.ssh.timeouts import WEEK

if TYPE_CHECKING:
    from etcdops.remote.ssh.connection import Relay, SshConnection

# No other variable is passed on: a proxy variable would redirect etcdctl, and an ETCD_*
# variable would change etcd.
ENVIRONMENT = (
    "env",
    "-i",
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME=/root",
    "LC_ALL=C",
)
KILL_AFTER = 5  # seconds between SIGTERM and SIGKILL
# seconds that we wait longer than the host, so that it can report the timeout
GRACE = 2.0
# bytes: sshd passes a command as one argument, which Linux limits (MAX_ARG_STRLEN)
MAX_COMMAND_BYTES = 128 * 1024 - 1

# Start-up files of the login shell may print something before each command, on both
# streams. So each command begins with a line of ours, and what comes before it is
# ignored. The quotes are for a shell that prints the commands it runs (set -x): they
# make the command differ from the line.
PRINT_MARKER = 'echo "etcdops"-output; echo "etcdops"-output >&2; '
OUTPUT_MARKER = b"etcdops-output\n"

# csh reads a command line by line, and would run lines from the middle of a script. It
# reads '\!' as "!", and no other shell does. So this line ends it before that.
CSH_GUARD = "test '\\!' = \\\\\\! || exec echo its login shell is csh\n"

SUDO = ("env", "LC_ALL=C", "sudo")
# What sudo and sudo-rs say to a user who may not use them, or not for every command.
# Both may also name the file sudoers in a warning that changes nothing.
SUDO_DENIED_PATTERN = (
    "not in the sudoers file|not allowed|may not run|afraid I can't do that"
)
# What sudo-rs adds to its reason if there is no second password
NO_MORE_INPUT = "sudo: Authentication required but not attempted"
PROBE = (
    'id -u; echo "$SHELL"; '
    "command -v sudo >/dev/null || exit 127; "
    "LC_ALL=C sudo -n -- env true"
)


@dataclass(frozen=True)
class Session:
    """An open connection, and how commands run as root over it.

    ``prefix`` goes before each command, and ``password`` is a line that sudo reads from
    stdin. ``csh``: whether the login shell is csh or tcsh, which need other quotes.
    """

    link: SshConnection
    prefix: tuple[str, ...] = ()
    password: bytes = field(default=b"", repr=False)
    csh: bool = False

    def execute(
        self,
        script: str,
        args: Sequence[str],
        stdin: bytes | Iterable[bytes],
        limit: float,
        relay: Relay | None = None,
        stall_timeout: float | None = None,
    ) -> CommandResult:
        """Run ``sh -c SCRIPT etcdops ARGS...``.

        The host ends it after ``limit`` seconds. With ``stall_timeout`` it is a transfer (see
        ``SshConnection.execute``), which ends there when the connection does.
        """
        argv = [
            *self.prefix,
            *ENVIRONMENT,
            "timeout",
            "-k",
            str(KILL_AFTER),
            f"{WEEK if stall_timeout else limit:.3f}",
            "sh",
            "-c",
            PRINT_MARKER + script,
            "etcdops",
            *args,
        ]
        line = command_line(argv, csh=self.csh)
        if not self.csh:
            line = CSH_GUARD + line
        command = line.encode("utf-8", "surrogateescape")  # as os.fsencode
        if b"\0" in command or len(command) > MAX_COMMAND_BYTES:
            raise ValueError(
                f"a script and its arguments hold no NUL and take {MAX_COMMAND_BYTES} bytes; data"
                " goes to stdin"
            )
        output = self.link.execute(
            command,
            stdin,
            limit + GRACE,
            relay,
            OUTPUT_MARKER,
            self.password,
            stall_timeout,
        )
        if not output.has_started and not output.was_killed:
            raise _cannot_run_error(self.link.user, output)
        return output


def command_line(argv: Sequence[str], *, csh: bool = False) -> str:
    """A command that the login shell replaces itself with: sh, bash, zsh or fish, or
    with ``csh`` csh or tcsh.

    fish reads a backslash in single quotes as an escape, and zsh replaces a word that
    begins with ``=``.
    """
    quoted = " ".join(
        "'" + word.replace("'", "'\"'\"'").replace("\\", r"'\\'") + "'" for word in argv
    )
    if csh:  # it ends a quoted word at a new line, and puts in old commands for a "!"
        quoted = quoted.replace("!", r"\!").replace("\n", "\\\n")
    return f"exec {quoted}"


def become_root(
    link: SshConnection, password: Callable[[str], str], limit: float
) -> Session:
    """Find out how commands run as root over ``link``.

    ``HostError`` says why they cannot.
    """
    if link.user == "root":
        return Session(link)
    probe = link.execute(
        command_line(["sh", "-c", PRINT_MARKER + PROBE]),
        b"",
        limit,
        marker=OUTPUT_MARKER,
    )
    if not probe.has_started:
        raise _cannot_run_error(link.user, probe)
    uid, shell, *_ = probe.stdout.split("\n")
    csh = shell.endswith("csh")
    if uid == "0":
        return Session(link, csh=csh)
    if probe.rc == 0:
        return Session(link, (*SUDO, "-n", "--"), csh=csh)
    if probe.rc == 127:
        raise HostError(
            f"{link.user} is not root, and there is no sudo",
            hint=(
                "install sudo on the host and allow it for this user, or set ssh.user"
                " to root"
            ),
        )
    _raise_sudo_error(link.user, probe.stderr, password_sent=False)
    line = password(link.user).encode() + b"\n"
    session = Session(link, (*SUDO, "-k", "-S", "-p", "", "--"), line, csh)
    # Try the password without any input: if it is wrong, sudo would read the next lines
    # as further passwords.
    argv = [
        "sh",
        "-c",
        f'{PRINT_MARKER}exec "$@"',
        "sh",
        *session.prefix,
        "env",
        "true",
    ]
    trial = link.execute(
        command_line(argv, csh=csh),
        b"",
        limit,
        marker=OUTPUT_MARKER,
        password=line,
    )
    if trial.rc != 0:
        _raise_sudo_error(link.user, trial.stderr, password_sent=True)
    return session


def _cannot_run_error(user: str, output: CommandResult) -> HostError:
    """The error for a command that has not begun.

    The output says why, if anything does.
    """
    return HostError(
        f"{user} cannot run commands here{output_suffix(output.stderr or output.stdout)}",
        hint=(
            "give the user a shell such as /bin/sh, or set ssh.user in config.yaml to"
            " another user"
        ),
    )


def _raise_sudo_error(user: str, stderr: str, *, password_sent: bool) -> None:
    """Raise an error that explains why sudo refuses.

    ``password_sent``: it has got a password, so that cannot be missing.
    """
    if re.search(SUDO_DENIED_PATTERN, stderr):
        raise HostError(
            f"{user} may not use sudo for every command{output_suffix(stderr, lines=1)}",
            hint="allow it with visudo on the host, or set ssh.user to root",
        )
    if re.search(r"\btty\b", stderr):  # not as a part of the name of a host
        raise HostError(
            f"sudo wants a terminal{output_suffix(stderr, lines=1)}",
            hint="remove 'requiretty' from /etc/sudoers on the host",
        )
    if password_sent:
        stderr = stderr.replace(NO_MORE_INPUT, "")
        raise HostError(
            f"sudo does not accept the password of {user}{output_suffix(stderr, lines=1)}",
            hint=(
                "run the same command again with the right one; if"
                " ETCDOPS_SUDO_PASSWORD is set, correct it; with targetpw in its"
                " sudoers, sudo wants the password of root"
            ),
        )
