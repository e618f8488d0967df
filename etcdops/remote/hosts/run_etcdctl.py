"""Runs etcdctl on a host, for the member there: one command, or a script of them.

client.sh finds the endpoint and the certificates, and defines ``client``.
"""

from __future__ import annotations

from etcdops.errors import HostError
from etcdops.formats.etcd.etcdctl_output import reason
from etcdops.remote.ssh import Host

GRACE = 60  # seconds that a command gets on the host after etcdctl has given up


class EtcdctlFailed(HostError):
    """``why`` is the reason in the words of etcd, without what has ``failed``."""

    def __init__(self, failed: str, why: str) -> None:
        super().__init__(f"{failed}{why}", hint="`inv status`")
        self.why = why


def etcdctl(
    host: Host, *args: str, seconds: int = 10, stdin: bytes = b"", failed: str = ""
) -> str:
    """The output of one command, which may take so many ``seconds``."""
    return run_client(
        host,
        f'client --command-timeout={seconds}s "$@"',
        *args,
        stdin=stdin,
        timeout=seconds + GRACE,
        failed=failed or f"etcdctl {' '.join(args[:2])}: ",
    )


def run_client(
    host: Host,
    script: str,
    *args: str,
    stdin: bytes = b"",
    timeout: float | None = None,
    failed: str = "",
) -> str:
    """The output of a script that calls ``client``.

    ``Denied`` if etcd refuses the login. ``EtcdctlFailed`` for any other error; its
    message begins with ``failed``.
    """
    result = host.run_with_credentials(
        script, *args, stdin=stdin, timeout=timeout, check=False
    )
    if result.rc == 0:
        return result.stdout
    why = reason(result.stderr, result.rc)
    raise host.credentials.denial(why) or EtcdctlFailed(failed, why)
