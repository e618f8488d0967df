"""Run commands as root over an SSH connection, always with the same environment."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from etcdops.errors import HostError
from etcdops.remote.ssh.command_result import Completed, saying
from etcdops.remote.ssh.timeouts import WEEK

if TYPE_CHECKING:
    from etcdops.remote.ssh.connection import Link, Relay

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
LONGEST = 128 * 1024 - 1

# Start-up files of the login shell may print something before each command, on both
# streams. So each command begins with a line of ours, and what comes before it is
# ignored. The quotes are for a shell that prints the commands it runs (set -x): they
# make the command differ from the line.
BEGIN = 'echo "etcdops"-output; echo "etcdops"-output >&2; '
FIRST_LINE = b"etcdops-output\n"

# csh reads a command line by line, and would run lines from the middle of a script. It
# reads '\!' as "!", and no other shell does. So this line ends it before that.
NOT_CSH = "test '\\!' = \\\\\\! || exec echo its login shell is csh\n"

SUDO = ("env", "LC_ALL=C", "sudo")
# What sudo and sudo-rs say to a user who may not use them, or not for every command.
# Both may also name the file sudoers in a warning that changes nothing.
NO_RIGHT = "not in the sudoers file|not allowed|may not run|afraid I can't do that"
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

    link: Link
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
        stall: float | None = None,
    ) -> Completed:
        """Run ``sh -c SCRIPT etcdops ARGS...``.

        The host ends it after ``limit`` seconds. With ``stall`` it is a transfer (see
        ``Link.execute``), which ends there when the connection does.
        """
        words = [
            *self.prefix,
            *ENVIRONMENT,
            "timeout",
            "-k",
            str(KILL_AFTER),
            f"{WEEK if stall else limit:.3f}",
            "sh",
            "-c",
            BEGIN + script,
            "etcdops",
            *args,
        ]
        line = command_line(words, csh=self.csh)
        if not self.csh:
            line = NOT_CSH + line
        command = line.encode("utf-8", "surrogateescape")  # as os.fsencode
        if b"\0" in command or len(command) > LONGEST:
            raise ValueError(
                f"a script and its arguments hold no NUL and take {LONGEST} bytes; data"
                " goes to stdin"
            )
        output = self.link.execute(
            command, stdin, limit + GRACE, relay, FIRST_LINE, self.password, stall
        )
        if not output.began and not output.was_ended:
            raise _runs_nothing(self.link.user, output)
        return output


def command_line(words: Sequence[str], *, csh: bool = False) -> str:
    """A command that the login shell replaces itself with: sh, bash, zsh or fish, or
    with ``csh`` csh or tcsh.

    fish reads a backslash in single quotes as an escape, and zsh replaces a word that
    begins with ``=``.
    """
    quoted = " ".join(
        "'" + word.replace("'", "'\"'\"'").replace("\\", r"'\\'") + "'"
        for word in words
    )
    if csh:  # it ends a quoted word at a new line, and puts in old commands for a "!"
        quoted = quoted.replace("!", r"\!").replace("\n", "\\\n")
    return f"exec {quoted}"


def become_root(link: Link, password: Callable[[str], str], limit: float) -> Session:
    """Find out how commands run as root over ``link``.

    ``HostError`` says why they cannot.
    """
    if link.user == "root":
        return Session(link)
    probe = link.execute(
        command_line(["sh", "-c", BEGIN + PROBE]), b"", limit, first_line=FIRST_LINE
    )
    if not probe.began:
        raise _runs_nothing(link.user, probe)
    number, shell, *_ = probe.stdout.split("\n")
    csh = shell.endswith("csh")
    if number == "0":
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
    _refuse_sudo(link.user, probe.stderr, asked=False)
    line = password(link.user).encode() + b"\n"
    session = Session(link, (*SUDO, "-k", "-S", "-p", "", "--"), line, csh)
    # Try the password without any input: if it is wrong, sudo would read the next lines
    # as further passwords.
    words = ["sh", "-c", f'{BEGIN}exec "$@"', "sh", *session.prefix, "env", "true"]
    trial = link.execute(
        command_line(words, csh=csh),
        b"",
        limit,
        first_line=FIRST_LINE,
        password=line,
    )
    if trial.rc != 0:
        _refuse_sudo(link.user, trial.stderr, asked=True)
    return session


def _runs_nothing(user: str, output: Completed) -> HostError:
    """The error for a command that has not begun.

    The output says why, if anything does.
    """
    return HostError(
        f"{user} cannot run commands here{saying(output.stderr or output.stdout)}",
        hint=(
            "give the user a shell such as /bin/sh, or set ssh.user in config.yaml to"
            " another user"
        ),
    )


def _refuse_sudo(user: str, said: str, *, asked: bool) -> None:
    """Raise an error that explains why sudo refuses.

    ``asked``: it has got a password, so that cannot be missing.
    """
    if re.search(NO_RIGHT, said):
        raise HostError(
            f"{user} may not use sudo for every command{saying(said, lines=1)}",
            hint="allow it with visudo on the host, or set ssh.user to root",
        )
    if re.search(r"\btty\b", said):  # not as a part of the name of a host
        raise HostError(
            f"sudo wants a terminal{saying(said, lines=1)}",
            hint="remove 'requiretty' from /etc/sudoers on the host",
        )
    if asked:
        said = said.replace(NO_MORE_INPUT, "")
        raise HostError(
            f"sudo does not accept the password of {user}{saying(said, lines=1)}",
            hint=(
                "run the same command again with the right one; if"
                " ETCDOPS_SUDO_PASSWORD is set, correct it; with targetpw in its"
                " sudoers, sudo wants the password of root"
            ),
        )
