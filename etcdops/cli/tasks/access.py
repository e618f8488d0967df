"""Tasks that enable and disable etcd authentication and TLS."""

from etcdops.cli.task import Run, task
from etcdops.task_spec import UNITS, Group


@task("dry_run", "yes", group=Group.ACCESS, destructive=True, runtimes=UNITS)
def auth_enable(run: Run) -> None:
    """Enable etcd authentication (users and roles).

        inv auth-enable --dry-run
        inv auth-enable

    Creates the root user, and the user in auth.user if that is set. Then enables
    authentication and checks on every member that etcdops still has access. If
    the check fails, authentication is disabled again. Once it is enabled, etcd
    rejects clients that have no user.
    """
    from etcdops.tasks.clients.auth import auth_enable

    auth_enable(run)


@task("dry_run", "yes", group=Group.ACCESS, destructive=True, runtimes=UNITS)
def auth_disable(run: Run) -> None:
    """Disable etcd authentication, keeping the users and roles.

        inv auth-disable

    Any client that can connect can then read and write all keys.
    """
    from etcdops.tasks.clients.auth import auth_disable

    auth_disable(run)


@task(
    "dry_run",
    "json",
    "yes",
    group=Group.ACCESS,
    destructive=True,
    help={
        "close_http": "Stop accepting plain HTTP. Use this once all clients use HTTPS."
    },
    canary=True,
)
def enable_tls(run: Run, close_http: bool = False) -> None:
    """Switch a running cluster from plain HTTP to TLS.

        inv enable-tls                 # clients can use HTTP or HTTPS
        # switch all clients to HTTPS
        inv enable-tls --close-http    # clients can use only HTTPS

    Members restart one at a time. If the run is interrupted, run the same command
    again. To revert, run inv disable-tls --close-https.
    """
    from etcdops.tasks.certificates.switch_tls import enable_tls

    enable_tls(run, close_http=close_http)


@task(
    "dry_run",
    "json",
    "yes",
    group=Group.ACCESS,
    destructive=True,
    help={
        "close_https": (
            "Stop accepting HTTPS. Use this once all clients use plain HTTP."
        )
    },
    canary=True,
)
def disable_tls(run: Run, close_https: bool = False) -> None:
    """Switch a running cluster from TLS to plain HTTP.

        inv disable-tls                  # clients can use HTTP or HTTPS
        # switch all clients to HTTP
        inv disable-tls --close-https    # clients can use only HTTP

    Members restart one at a time. The certificates remain on the hosts.
    """
    from etcdops.tasks.certificates.switch_tls import disable_tls

    disable_tls(run, close_https=close_https)
