"""Run commands as root over an SSH connection, in a fixed environment."""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from etcdops.errors import LoginFailed
from etcdops.remote.ssh.command_result import CommandResult, output_suffix
from etcdops.remote.ssh.timeouts import WEEK

if TYPE_CHECKING:
    from etcdops.remote.ssh.connection import Relay, SshConnection

# No other variables are passed, because a proxy variable would redirect etcdctl and an
# ETCD_* variable would reconfigure etcd.
ENVIRONMENT = (
    "env",
    "-i",
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME=/root",
    "LC_ALL=C",
)
KILL_AFTER = 5  # seconds between SIGTERM and SIGKILL
# Extra seconds to wait beyond the host's own timeout, so that the host can report it.
GRACE = 2.0
# sshd passes the command as a single argument, whose size Linux limits
# (MAX_ARG_STRLEN).
MAX_COMMAND_BYTES = 128 * 1024 - 1

# The login shell's startup files may print to either stream. Every command therefore
# starts by printing a marker, and earlier output is ignored. The quotes keep a shell
# that echoes its commands (set -x) from producing the marker too early.
PRINT_MARKER = 'echo "etcdops"-output; echo "etcdops"-output >&2; '
OUTPUT_MARKER = b"etcdops-output\n"

# csh parses a command line by line, and would execute lines from the middle of a quoted
# script. It is the only shell that reads '\!' as "!", so this line detects it and exits
# first.
CSH_GUARD = "test '\\!' = \\\\\\! || exec echo its login shell is csh\n"

SUDO = ("env", "LC_ALL=C", "sudo")
# What sudo and sudo-rs print if the user may not run every command. Matching just
# "sudoers" would be wrong, because harmless warnings also mention that file.
SUDO_DENIED_PATTERN = (
    "not in the sudoers file|not allowed|may not run|afraid I can't do that"
)
# What sudo-rs prints after the real error if it gets no second password.
NO_MORE_INPUT = "sudo: Authentication required but not attempted"
PROBE = (
    'id -u; echo "$SHELL"; '
    "command -v sudo >/dev/null || exit 127; "
    "LC_ALL=C sudo -n -- env true"
)


@dataclass(frozen=True)
class Session:
    """An open connection, together with the means to run commands on it as root.

    Attributes:
        prefix: The sudo arguments to prepend to each command, if any.
        password: A line for sudo to read from stdin, if it needs one.
        csh: Whether the login shell is csh or tcsh, which need different quoting.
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
        """Run ``sh -c SCRIPT etcdops ARGS...`` as root.

        The host kills the script after ``limit`` seconds. With ``stall_timeout`` the
        script is a transfer (see ``SshConnection.execute``), and is expected to exit
        when the connection closes instead.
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
        command = line.encode("utf-8", "surrogateescape")  # like os.fsencode
        if b"\0" in command or len(command) > MAX_COMMAND_BYTES:
            raise ValueError(
                "a script and its arguments must not contain NUL or exceed"
                f" {MAX_COMMAND_BYTES} bytes; send data on stdin"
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
    """Return an ``exec`` command for ``argv``, quoted for the login shell.

    The result works in sh, bash, zsh and fish, or in csh and tcsh if ``csh`` is set.
    ``shlex.quote`` is not enough, because fish treats a backslash in single quotes as
    an escape, and zsh expands a word that starts with ``=``.
    """
    quoted = " ".join(
        "'" + word.replace("'", "'\"'\"'").replace("\\", r"'\\'") + "'" for word in argv
    )
    if csh:  # csh ends quotes at a newline and expands "!" from its history
        quoted = quoted.replace("!", r"\!").replace("\n", "\\\n")
    return f"exec {quoted}"


def become_root(
    link: SshConnection, password: Callable[[str], str], limit: float
) -> Session:
    """Determine how to run commands as root over ``link``, and return a session.

    Raise ``LoginFailed`` if that is not possible.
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
        raise LoginFailed(
            f"{link.user} is not root, and sudo is not installed",
            hint=(
                "install sudo on the host and allow it for this user, or set ssh.user"
                " to root"
            ),
        )
    _raise_sudo_error(link.user, probe.stderr, password_sent=False)
    line = password(link.user).encode() + b"\n"
    session = Session(link, (*SUDO, "-k", "-S", "-p", "", "--"), line, csh)
    # Test the password with no other input. If it were wrong, sudo would read the
    # following lines as further password attempts.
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


def _cannot_run_error(user: str, output: CommandResult) -> LoginFailed:
    """Return the error for a command that never started, quoting any output."""
    return LoginFailed(
        f"{user} cannot run commands here"
        f"{output_suffix(output.stderr or output.stdout)}",
        hint=(
            "give the user a shell such as /bin/sh, or set ssh.user in config.yaml to"
            " another user"
        ),
    )


def _raise_sudo_error(user: str, stderr: str, *, password_sent: bool) -> None:
    """Raise an error that explains why sudo refused.

    If ``password_sent`` is False and the cause is not recognized, return normally,
    since sudo may only need a password.
    """
    if re.search(SUDO_DENIED_PATTERN, stderr):
        raise LoginFailed(
            f"{user} may not use sudo for every command"
            f"{output_suffix(stderr, lines=1)}",
            hint="allow it with visudo on the host, or set ssh.user to root",
        )
    if re.search(r"\btty\b", stderr):  # not "tty" inside a host name
        raise LoginFailed(
            f"sudo requires a terminal{output_suffix(stderr, lines=1)}",
            hint="remove 'requiretty' from /etc/sudoers on the host",
        )
    if password_sent:
        stderr = stderr.replace(NO_MORE_INPUT, "")
        raise LoginFailed(
            f"sudo rejected the password of {user}{output_suffix(stderr, lines=1)}",
            hint=(
                "run the same command again with the correct password; if"
                " ETCDOPS_SUDO_PASSWORD is set, correct it; if sudoers sets targetpw,"
                " sudo requires root's password"
            ),
        )
