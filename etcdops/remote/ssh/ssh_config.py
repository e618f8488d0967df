"""Look up a host's settings in ~/.ssh/config and /etc/ssh/ssh_config.

The settings come from ``ssh -G`` if possible, and otherwise from paramiko's parser.
paramiko ignores ``Include``, which is the first directive in Debian's ssh_config, so
this module expands includes itself. It also expands ``%`` tokens.
"""

from __future__ import annotations

import getpass
import hashlib
import os
import re
import shlex
import socket
from collections.abc import Iterator, Mapping
from functools import cache, cached_property
from pathlib import Path

from fabric.connection import Connection
from paramiko import SSHConfig
from paramiko.config import ConfigParseError

from etcdops.errors import UsageError
from etcdops.remote.ssh.openssh import Settings, local_user, query_ssh, split_address
from etcdops.tolerated import report_tolerated

_MAX_INCLUDE_DEPTH = 16  # as in OpenSSH

# These settings are dropped, because we do not use them and Fabric fails on some of
# their values (a socket path, "none").
_IGNORED_KEYWORDS = {"forwardagent", "connecttimeout"}


class UserConfig(SSHConfig):
    """The SSH settings for each host, in the form that Fabric expects."""

    def __init__(self) -> None:
        super().__init__()
        self._query_ssh = cache(query_ssh)

    def lookup(self, hostname: str) -> Settings:  # type: ignore[override]
        """Return the settings for a host.

        ``user`` is included only if a file sets it, although ``ssh -G`` always reports
        one and defaults to the local user.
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
        except UsageError as error:  # paramiko cannot parse everything that ssh can
            report_tolerated(error)
            return True


class FileConfig(SSHConfig):
    """An ``SSHConfig`` that corrects paramiko's handling of ProxyJump."""

    def lookup(self, hostname: str) -> Settings:  # type: ignore[override]
        """Return the settings for a host.

        ProxyJump is dropped if it is "none" or if a ProxyCommand comes before it, since
        ``ssh`` uses whichever of the two comes first.
        """
        options: Settings = dict(super().lookup(hostname))
        proxies = (key for key in options if key in {"proxyjump", "proxycommand"})
        first = next(proxies, "")
        if first == "proxycommand" or options.get("proxyjump", "").lower() == "none":
            options.pop("proxyjump", None)
        if "certificatefile" in options:  # paramiko returns only the first one
            options["certificatefile"] = [options["certificatefile"]]
        return options


def read_user_config(
    user: Path | None = None, system: Path = Path("/etc/ssh/ssh_config")
) -> str:
    """Return both configuration files as one text, with includes expanded.

    The user's file comes first, because the first value of a setting wins.
    """
    user = user or Path("~/.ssh/config").expanduser()
    return "\n".join(
        [*_read_lines(user, user.parent), "Host *", *_read_lines(system, system.parent)]
    )


def _read_lines(path: Path, base: Path, depth: int = 0) -> Iterator[str]:
    """Yield the lines of ``path``, expanding includes relative to ``base``.

    The enclosing section resumes after each ``Include``. Unlike in ``ssh``, a ``Host``
    section in an included file applies even if the section that contains the
    ``Include`` does not match.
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
            if keyword != "proxycommand":  # its "#" is for the shell to interpret
                line = re.sub(r"""(\s+#[^"']*)$""", "", line)
            if keyword == "match":
                # paramiko rejects "final all", and "final" alone is equivalent.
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
    """Return the value of each ssh_config(5) token for ``connection``."""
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
    # OpenSSH releases differ in whether and how %C includes the jump host.
    hash_input = "".join(values[token] for token in "lhprj")
    digest = hashlib.sha1(hash_input.encode(), usedforsecurity=False)
    return values | {"C": digest.hexdigest()}


def expand(value: str, tokens: Mapping[str, str]) -> str:
    """Replace the tokens in ``value``, leaving unknown tokens unchanged."""
    return re.sub("%(.)", lambda match: tokens.get(match[1], match[0]), value)


def expand_path(value: str, tokens: Mapping[str, str]) -> Path:
    """Expand tokens, a leading ``~`` and variables such as ``${HOME}`` in a path."""
    return Path(os.path.expandvars(expand(value, tokens))).expanduser()
