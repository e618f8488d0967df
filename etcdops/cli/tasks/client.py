"""The ``client.*`` tasks, which manage applications' access to the cluster."""

from __future__ import annotations

from etcdops.cli.task import Run, task

PROGRAMS = "apisix, calico, coredns, env, kubernetes, milvus, patroni or traefik"


@task(
    "dry_run",
    help={
        "name": "The name of the application; its user in etcd is called the same",
        "prefix": "How its keys begin, such as /app/ [as usual for the program]",
        "for": (
            f"Write the configuration for this program: {PROGRAMS} [NAME, if it is one"
            " of these]"
        ),
        "csr": (
            "Sign this request of the application, so that its key stays where it is"
        ),
        "read_only": "It may only read its keys.",
        "read_write": "It may also write again.",
    },
)
def add(
    run: Run,
    name: str,
    prefix: str = "",
    for_: str = "",
    csr: str = "",
    read_only: bool = False,
    read_write: bool = False,
) -> None:
    """Give an application access to the cluster.

        inv client.add shop /shop/
        inv client.add patroni

    Makes a certificate, and a user and a role in etcd that are limited to the
    prefix. Everything that the application needs is then in pki/clients/NAME: copy
    it to the application's host. Run it again to change something.
    """
    from etcdops.tasks.clients.add import add

    is_read_only = read_only if read_only or read_write else None
    add(run, name, prefix, for_, csr, read_only=is_read_only)


@task("json", read_only=True)
def list_(run: Run) -> None:
    """List the applications that have access.

        inv client.list

    inv client.add gives access, and inv client.revoke ends it.
    """
    from etcdops.tasks.clients.list import list_

    list_(run)


@task(
    "dry_run",
    help={
        "name": "The application [all whose certificate expires soon]",
        "password": "Make a new password instead, for Patroni or APISIX.",
    },
)
def renew(run: Run, name: str = "", password: bool = False) -> None:
    """Renew the certificates of applications, or a password.

        inv client.renew
        inv client.renew patroni

    Without a name, those that expire soon or are from an old CA. Then copy the files
    to the application's host. The old certificate works until it expires. An old
    password stops working at once.
    """
    from etcdops.tasks.clients.certificate import renew
    from etcdops.tasks.clients.password import renew_password

    (renew_password if password else renew)(run, name)


@task("dry_run", "yes", "without", help={"name": "The application"})
def revoke(run: Run, name: str) -> None:
    """Shut an application out for good.

        inv client.revoke shop

    Deletes its user and role, and puts its certificates on a revocation list on
    every member. Members that have no such list yet restart for it, one at a time.
    Then it tests that every member refuses the certificate.
    """
    from etcdops.tasks.clients.revoke import revoke

    revoke(run, name)
