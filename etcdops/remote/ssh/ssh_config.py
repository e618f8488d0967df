"""The settings of ~/.ssh/config and /etc/ssh/ssh_config for a host, and what their
tokens and ProxyCommand mean.

``ssh`` itself tells them, if there is one. Otherwise paramiko reads both files. It
ignores ``Include``, and Debian's ssh_config begins with one, so the files are put
together here.
"""

from __future__ import annotations

import getpass
import hashlib
import os
import re
import shlex
import shutil
import socket
from collections.abc import Iterator, Mapping
from functools import cache, cached_property
from pathlib import Path

from fabric.connection import Connection
from paramiko import ProxyCommandFailure, SSHConfig
from paramiko.config import ConfigParseError

from etcdops.errors import UsageError
from etcdops.remote.ssh.openssh import Settings, local_user, query_ssh, split_address

_MAX_INCLUDE_DEPTH = 16  # as in OpenSSH

# Settings that are left out: they are not used here, and Fabric fails at some of their
# values (a socket, "none").
_IGNORED_KEYWORDS = {"forwardagent", "connecttimeout"}

# Ctrl-C at a terminal reaches every program in the foreground, and would end the
# connection in the middle of a change. A session of its own would protect the program
# as well, but it could not ask for a passphrase at the terminal.
_IGNORE_CTRL_C = "trap '' INT HUP; exec "


class UserConfig(SSHConfig):
    """The settings of each host, in the form that Fabric reads."""

    def __init__(self) -> None:
        super().__init__()
        self._query_ssh = cache(query_ssh)

    def lookup(self, hostname: str) -> Settings:  # type: ignore[override]
        """The settings for a host.

        ``user`` is there only if a file sets it: ``ssh`` itself uses the local name.
        """
        settings = self._query_ssh(hostname)
        if settings is None:
            return self._files.lookup(hostname)
        unused = _IGNORED_KEYWORDS
        if settings["user"] == local_user() and not self._sets_user(hostname):
            unused = _IGNORED_KEYWORDS | {"user"}
        return {
            keyword: value
            for keyword, value in settings.items()
            if keyword not in unused
        }

    @cached_property
    def _files(self) -> FileConfig:
        try:
            return FileConfig.from_text(read_user_config())
        except ConfigParseError as error:
            raise UsageError(
                f"~/.ssh/config: {error}",
                hint="correct this line; 'ssh -G HOST' checks the file",
            ) from None

    def _sets_user(self, hostname: str) -> bool:
        try:
            return "user" in self._files.lookup(hostname)
        except UsageError:  # paramiko does not know all that ssh does
            return True


class FileConfig(SSHConfig):
    """The settings as paramiko finds them, but for "ProxyJump none" and for the proxy
    setting that counts."""

    def lookup(self, hostname: str) -> Settings:  # type: ignore[override]
        """The settings for a host.

        Of ProxyJump and ProxyCommand the first counts, as for ssh.
        """
        options: Settings = dict(super().lookup(hostname))
        proxies = (key for key in options if key in {"proxyjump", "proxycommand"})
        first = next(proxies, "")
        if first == "proxycommand" or options.get("proxyjump", "").lower() == "none":
            options.pop("proxyjump", None)
        if "certificatefile" in options:  # paramiko finds only the first
            options["certificatefile"] = [options["certificatefile"]]
        return options


def read_user_config(
    user: Path | None = None, system: Path = Path("/etc/ssh/ssh_config")
) -> str:
    """Both files as one text.

    The user's comes first, because the first value of a setting counts.
    """
    user = user or Path("~/.ssh/config").expanduser()
    return "\n".join(
        [*_read_lines(user, user.parent), "Host *", *_read_lines(system, system.parent)]
    )


def _read_lines(path: Path, base: Path, depth: int = 0) -> Iterator[str]:
    """The lines of ``path``. Relative names in an ``Include`` start at ``base``.

    After an ``Include``, its section continues. One difference to ``ssh``: a ``Host``
    in an included file applies even if the section around the ``Include`` does not.
    """
    try:
        text = path.read_text(encoding="utf-8-sig", errors="replace")
    except FileNotFoundError:
        return
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    if depth > _MAX_INCLUDE_DEPTH:
        raise UsageError(f"{path}: more than {_MAX_INCLUDE_DEPTH} levels of Include")
    section = "Host *"
    for number, line in enumerate(text.splitlines(), 1):
        match = re.fullmatch(r"\s*(\w+)(?:\s*=\s*|\s+)(.+)", line)
        keyword = match[1].lower() if match else ""
        if match and keyword == "include":
            for included in _resolve_includes(match[2], base, f"{path}:{number}"):
                yield from _read_lines(included, base, depth + 1)
                yield section
        elif keyword not in _IGNORED_KEYWORDS:
            if keyword != "proxycommand":  # which is a line for the shell
                line = re.sub(r"""(\s+#[^"']*)$""", "", line)
            if keyword == "match":
                # paramiko refuses these two words together, and "final" alone means the
                # same
                line = re.sub(r"(?i)\bfinal\s+all\b", "final", line)
            if keyword in {"host", "match"}:
                section = line
            yield line


def _resolve_includes(patterns: str, base: Path, location: str) -> Iterator[Path]:
    try:
        names = shlex.split(patterns, comments=True)
    except ValueError:
        raise UsageError(
            f"{location}: a quote is not closed", hint="close it"
        ) from None
    for name in names:
        full_path = base.absolute() / Path(name).expanduser()
        yield from sorted(Path("/").glob(str(full_path.relative_to("/"))))


def tokens(connection: Connection) -> dict[str, str]:
    """What each token of ssh_config(5) means for ``connection``."""
    options = connection.ssh_config
    last_hop = options.get("proxyjump", "").rpartition(",")[2]
    values = {
        "%": "%",
        "d": str(Path.home()),
        "h": connection.host,
        "i": str(os.getuid()),
        "j": split_address(last_hop).host,
        "k": options.get("hostkeyalias") or connection.original_host,
        "L": socket.gethostname().partition(".")[0],
        "l": socket.gethostname(),
        "n": connection.original_host,
        "p": str(connection.port),
        "r": connection.user,
        "u": getpass.getuser(),
    }
    # releases of ssh differ in what they add for a jump host
    hash_input = "".join(values[token] for token in "lhprj")
    digest = hashlib.sha1(hash_input.encode(), usedforsecurity=False)
    return values | {"C": digest.hexdigest()}


def expand(value: str, tokens: Mapping[str, str]) -> str:
    """Replace the tokens in ``value``. One that is not in ``tokens`` stays."""
    return re.sub("%(.)", lambda match: tokens.get(match[1], match[0]), value)


def expand_path(value: str, tokens: Mapping[str, str]) -> Path:
    """A file name with tokens, a ``~`` at its beginning, and variables such as
    ``${HOME}``."""
    return Path(os.path.expandvars(expand(value, tokens))).expanduser()


def proxy_command(value: str, tokens: Mapping[str, str]) -> str:
    """The command for a ``ProxyCommand``, with its tokens replaced.

    It ignores Ctrl-C and the end of the terminal.
    """
    for name in "hnr":
        if re.search(r"""[\s'"`$\\;&<>|(){}]""", tokens[name]):
            raise UsageError(
                f"{tokens[name]}: has a character that means something to a shell, and"
                " a shell runs ProxyCommand",
                hint="check the host's name and the user in config.yaml",
            )
    return ignore_ctrl_c(expand(value, tokens))


def ignore_ctrl_c(command: str) -> str:
    """``command`` in a shell that ignores both.

    Unchanged if there is no such program: only then the error names it.
    """
    program = os.path.expandvars(shlex.split(command)[0])
    if shutil.which(Path(program).expanduser()) is None:
        return command
    return shlex.join(("sh", "-c", f"{_IGNORE_CTRL_C}{command}"))


def describe_proxy_failure(error: ProxyCommandFailure) -> str:
    """Describe ``error`` with the command as configured, without our shell wrapper."""
    command = error.command.removeprefix(f"sh -c {_IGNORE_CTRL_C}")
    return str(ProxyCommandFailure(command, error.error))
