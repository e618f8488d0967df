"""The login at etcd once authentication is on: a user with a password, or the CN of a
client certificate.

Each host has a client certificate whose CN is ``root``. If there is also a user, etcd
uses the user. The password is never in an argument, a file or a log: scripts that run
etcdctl read it from their stdin and pass it on in the environment (client.sh).
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd import messages

ROOT = "root"  # authentication cannot be enabled without this user
# the CN of its certificate, which can only read metrics as long as no user is called so
PROMETHEUS = "prometheus"
PASSWORD_ENV_VAR = "ETCDOPS_ETCD_PASSWORD"  # the name of the variable  # noqa: S105
CERTIFICATE_HINT = (
    "to give the hosts a certificate for the user root: `inv distribute`; or set"
    " auth.user in config.yaml"
)
UNKNOWN_USER = (
    "authentication is on, and etcd has no user with the name in the host's certificate"
)

# What etcd answers when it refuses a login: our message and hint for each.
DENIALS = {
    messages.WRONG_PASSWORD: (
        "etcd does not accept the password of {user}",
        (
            f"run the same command again with the right one; if {PASSWORD_ENV_VAR} is set,"
            " correct it"
        ),
    ),
    messages.NO_USER: (
        "authentication is on, and no user is set",
        "set auth.user in config.yaml",
    ),
    messages.USER_NOT_FOUND: (UNKNOWN_USER, CERTIFICATE_HINT),
    messages.CERTIFICATE_USER_NOT_FOUND: (UNKNOWN_USER, CERTIFICATE_HINT),
    messages.PERMISSION_DENIED: (
        "authentication is on, and {user} has no permission for this",
        "etcdops needs a user with the role root",
    ),
}


@dataclass(frozen=True)
class Credentials:
    """User and password. Without a user, the certificate names it."""

    user: str = ""
    password: str = field(default="", repr=False)

    def prepend_to(self, stdin: bytes | Iterable[bytes]) -> bytes | Iterable[bytes]:
        """``stdin`` with a line for the user and one for the password before it, as
        client.sh reads them."""
        if not self.user and stdin == b"":
            return b""  # client.sh reads an empty stdin as no user
        lines = f"{self.user}\n{self.password}\n".encode("utf-8", "surrogateescape")
        return (
            lines + stdin
            if isinstance(stdin, bytes)
            else itertools.chain((lines,), stdin)
        )

    def denial(self, error_text: str) -> Denied | None:
        """The error if ``error_text`` says that etcd refuses the login, else None."""
        for fragment, (message, hint) in DENIALS.items():
            if fragment in error_text:
                return Denied(message.format(user=self.user or ROOT), hint=hint)
        return None


class Denied(OpsError):
    """etcd refuses the login or the user's request.

    It would do so on every other host as well.
    """


def get_credentials(user: str, ask: Callable[[str], str] | None) -> Credentials:
    """Take the password of ``user`` from the environment, or ask for it.

    ``UsageError`` if there is none.
    """
    if not user:
        return Credentials()
    # A file from Windows may begin with a byte-order mark, and $(cat FILE) removes only
    # half of its line end.
    given = (
        os.environ.get(PASSWORD_ENV_VAR, "").removeprefix("\ufeff").removesuffix("\r")
    )
    password = given or (ask(f"[etcd] password for {user}: ") if ask else "")
    if not password:
        raise UsageError(
            f"etcd wants a password for {user}",
            hint=f"run this in a terminal, or set {PASSWORD_ENV_VAR}",
        )
    if "\n" in password:
        raise UsageError(
            f"the password for {user} has a line break",
            hint=f"correct {PASSWORD_ENV_VAR}",
        )
    return Credentials(user, password)


def confirm_password(
    credentials: Credentials, ask: Callable[[str], str] | None
) -> None:
    """Ask once more for a password that is about to be set.

    ``UsageError`` if the two differ.
    """
    if (
        credentials.user
        and ask
        and not os.environ.get(PASSWORD_ENV_VAR)
        and ask(f"[etcd] repeat the password for {credentials.user}: ")
        != credentials.password
    ):
        raise UsageError(
            f"the two passwords for {credentials.user} differ",
            hint="nothing was changed",
        )
