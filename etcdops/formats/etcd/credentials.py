"""Credentials for a cluster that has authentication enabled.

etcd identifies a client by a user name and password, or by the CN of its certificate.
Each host has a client certificate with the CN ``root``. If a user name is also given,
it takes precedence.

The password never appears in an argument, a file or a log. Scripts that run etcdctl
read it from stdin and pass it on in the environment (see client.sh).
"""

import itertools
import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd import messages

ROOT = "root"  # authentication cannot be enabled without this user
# The CN of Prometheus's certificate. The certificate can only read metrics, provided
# that no etcd user has this name.
PROMETHEUS = "prometheus"
PASSWORD_ENV_VAR = "ETCDOPS_ETCD_PASSWORD"  # noqa: S105 - only the variable's name
CERTIFICATE_HINT = (
    "to give the hosts a certificate for the user root: `inv distribute`; or set"
    " auth.user in config.yaml"
)
UNKNOWN_USER = (
    "authentication is enabled, but no etcd user matches the host's certificate"
)

# Our message and hint for each of etcd's authentication errors.
DENIALS = {
    messages.WRONG_PASSWORD: (
        "etcd rejected the password for {user}",
        (
            "run the same command again with the correct password; if"
            f" {PASSWORD_ENV_VAR} is set, correct it"
        ),
    ),
    messages.NO_USER: (
        "authentication is enabled, but no user is configured",
        "set auth.user in config.yaml",
    ),
    messages.USER_NOT_FOUND: (UNKNOWN_USER, CERTIFICATE_HINT),
    messages.CERTIFICATE_USER_NOT_FOUND: (UNKNOWN_USER, CERTIFICATE_HINT),
    messages.PERMISSION_DENIED: (
        "authentication is enabled, and {user} does not have permission to do this",
        "etcdops needs a user with the root role",
    ),
}


@dataclass(frozen=True)
class Credentials:
    """A user name and password. Without ``user``, etcd uses the certificate's CN."""

    user: str = ""
    password: str = field(default="", repr=False)

    def prepend_to(self, stdin: bytes | Iterable[bytes]) -> bytes | Iterable[bytes]:
        """Prefix ``stdin`` with the user and password lines that client.sh expects."""
        if not self.user and stdin == b"":
            return b""  # client.sh treats empty stdin as "no user"
        lines = f"{self.user}\n{self.password}\n".encode("utf-8", "surrogateescape")
        return (
            lines + stdin
            if isinstance(stdin, bytes)
            else itertools.chain((lines,), stdin)
        )

    def denial(self, error_text: str) -> Denied | None:
        """Return a ``Denied`` error if ``error_text`` shows that etcd denied access."""
        for fragment, (message, hint) in DENIALS.items():
            if fragment in error_text:
                return Denied(message.format(user=self.user or ROOT), hint=hint)
        return None


class Denied(OpsError):
    """An authentication or permission error from etcd.

    Retrying on a different host does not help.
    """


def get_credentials(user: str, ask: Callable[[str], str] | None) -> Credentials:
    """Read the password for ``user`` from the environment, or prompt for it.

    Raise ``UsageError`` if the password is missing or contains a line break.
    """
    if not user:
        return Credentials()
    # A file written on Windows may start with a byte order mark, and $(cat FILE) strips
    # only the LF of its CRLF.
    given = (
        os.environ.get(PASSWORD_ENV_VAR, "").removeprefix("\ufeff").removesuffix("\r")
    )
    password = given or (ask(f"[etcd] password for {user}: ") if ask else "")
    if not password:
        raise UsageError(
            f"etcd requires a password for {user}",
            hint=f"run this in a terminal, or set {PASSWORD_ENV_VAR}",
        )
    if "\n" in password:
        raise UsageError(
            f"the password for {user} contains a line break",
            hint=f"correct {PASSWORD_ENV_VAR}",
        )
    return Credentials(user, password)


def confirm_password(
    credentials: Credentials, ask: Callable[[str], str] | None
) -> None:
    """Prompt a second time for a password that is about to be set.

    Raise ``UsageError`` if the two entries differ.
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
