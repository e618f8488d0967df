"""Run etcdctl on a host against that host's member.

client.sh finds the endpoint and the certificates, and defines the shell function
``client``, which calls etcdctl with them.
"""

from etcdops.errors import HostError
from etcdops.formats.etcd.etcdctl_output import reason
from etcdops.remote.ssh import Host
from etcdops.remote.ssh.timeouts import Timeout

GRACE = 60  # seconds added to etcdctl's own timeout for the host command


class EtcdctlFailed(HostError):
    """A failed etcdctl command.

    ``failed`` optionally states what was attempted, and ``why`` is etcd's own error.
    """

    def __init__(self, failed: str, why: str) -> None:
        super().__init__(f"{failed}: {why}" if failed else why, hint="`inv status`")
        self.why = why


def etcdctl(
    host: Host, *args: str, seconds: int = 10, stdin: bytes = b"", failed: str = ""
) -> str:
    """Run one etcdctl command with a timeout of ``seconds``, and return its output."""
    return run_client(
        host,
        f'client --command-timeout={seconds}s "$@"',
        *args,
        stdin=stdin,
        timeout=seconds + GRACE,
        failed=failed or f"etcdctl {' '.join(args[:2])}",
    )


def run_client(
    host: Host,
    script: str,
    *args: str,
    stdin: bytes = b"",
    timeout: Timeout = None,
    failed: str = "",
) -> str:
    """Run a shell script that calls ``client``, and return its output.

    Raise ``Denied`` if etcd rejects our credentials. For any other failure, raise
    ``EtcdctlFailed`` with ``failed`` as the first clause of its message.
    """
    result = host.run_with_credentials(
        script, *args, stdin=stdin, timeout=timeout, check=False
    )
    if result.rc == 0:
        return result.stdout
    why = reason(result.stderr, result.rc)
    raise host.credentials.denial(why) or EtcdctlFailed(failed, why)
