"""Tasks that enable and disable etcd authentication and TLS."""

from __future__ import annotations

from etcdops.cli.task import Run, task


@task("dry_run", "yes")
def auth_enable(run: Run) -> None:
    """Turn on etcd's authentication (users and roles).

        inv auth-enable --dry-run
        inv auth-enable

    Creates the user root, and the user in auth.user if it is set. Then it turns
    authentication on, and tests on every member that these tasks still have access.
    If not, it turns authentication off again. Clients without a user are refused
    from then on.
    """
    from etcdops.tasks.clients.auth import auth_enable

    auth_enable(run)


@task("dry_run", "yes")
def auth_disable(run: Run) -> None:
    """Turn off etcd's authentication; users and roles stay.

        inv auth-disable

    Every client that can connect may then read and write all keys.
    """
    from etcdops.tasks.clients.auth import auth_disable

    auth_disable(run)


@task(
    "dry_run",
    "json",
    "yes",
    help={
        "close_http": (
            "Refuse clients that use plain http. Do this when all clients use https."
        )
    },
    canary=True,
)
def enable_tls(run: Run, close_http: bool = False) -> None:
    """Change a running cluster from plain http to TLS.

        inv enable-tls                 # clients can use http or https
        # change all clients to https
        inv enable-tls --close-http    # clients can use only https

    Members restart one at a time. If a run was killed, run the same command again.
    To go back, run inv disable-tls --close-https.
    """
    from etcdops.tasks.certificates.switch_tls import enable_tls

    enable_tls(run, close_http=close_http)


@task(
    "dry_run",
    "json",
    "yes",
    help={
        "close_https": (
            "Refuse clients that use https. Do this when all clients use plain http."
        )
    },
    canary=True,
)
def disable_tls(run: Run, close_https: bool = False) -> None:
    """Change a running cluster from TLS to plain http.

        inv disable-tls                  # clients can use http or https
        # change all clients to http
        inv disable-tls --close-https    # clients can use only http

    Members restart one at a time. The certificates stay on the hosts.
    """
    from etcdops.tasks.certificates.switch_tls import disable_tls

    disable_tls(run, close_https=close_https)
