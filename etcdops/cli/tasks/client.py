"""The ``client.*`` tasks, which manage applications' access to the cluster."""

from etcdops.cli.task import Run, task
from etcdops.task_spec import ANY_RUNTIME, Group

PROGRAMS = "apisix, calico, coredns, env, kubernetes, milvus, patroni or traefik"
UNENFORCED = (
    "Leave authentication off, and accept that the certificate has full access until"
    " you run auth-enable."
)


@task(
    "dry_run",
    "yes",
    group=Group.ACCESS,
    runtimes=ANY_RUNTIME,
    help={
        "name": "The name of the application, which is also its etcd user name.",
        "prefix": (
            "The prefix of its keys, such as /app/ (default: the program's usual"
            " prefix)."
        ),
        "for": (
            f"Write the configuration for this program: {PROGRAMS} (default: NAME, if"
            " it is one of these)."
        ),
        "csr": (
            "Sign this certificate signing request, so that the application's private"
            " key never leaves its host."
        ),
        "read_only": "Grant only read access to its keys.",
        "read_write": "Grant write access again after --read-only.",
        "password": (
            "Also generate a password, which a client of etcd's HTTP API needs to log"
            " in."
        ),
        "unenforced": UNENFORCED,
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
    password: bool = False,
    unenforced: bool = False,
) -> None:
    """Give an application access to the cluster.

        inv client.add shop /shop/
        inv client.add patroni

    Creates a certificate, and an etcd user and role that are limited to the
    prefix. Everything that the application needs is written to pki/clients/NAME;
    copy that directory to the application's host. Run the task again to change
    the settings; it asks before the application loses a permission.

    etcd enforces the limit only with authentication. If that is off, the task
    enables it, or refuses if another client could be locked out. Kubernetes, and
    Patroni as the only application, do not need it.
    """
    from etcdops.tasks.clients.add import add

    is_read_only = read_only if read_only or read_write else None
    add(
        run,
        name,
        prefix,
        for_,
        csr,
        read_only=is_read_only,
        with_password=password,
        unenforced=unenforced,
    )


@task("json", group=Group.ACCESS, runtimes=ANY_RUNTIME, read_only=True)
def list_(run: Run) -> None:
    """List the applications that have access.

        inv client.list

    Grant access with inv client.add, and revoke it with inv client.revoke.
    """
    from etcdops.tasks.clients.list import list_

    list_(run)


@task(
    "dry_run",
    group=Group.ACCESS,
    runtimes=ANY_RUNTIME,
    help={
        "name": (
            "The application (default: every application whose certificate expires"
            " soon)."
        ),
        "password": "Generate a new password instead, if the application has one.",
    },
)
def renew(run: Run, name: str = "", password: bool = False) -> None:
    """Renew application certificates, or replace a password.

        inv client.renew
        inv client.renew patroni

    Without a name, renews the certificates that expire soon or were signed by an
    old CA. Afterward, copy the files to the application's host, and restart the
    application if the task says so. The old certificate works until it expires,
    but an old password stops working immediately.
    """
    from etcdops.tasks.clients.certificate import renew
    from etcdops.tasks.clients.password import renew_password

    (renew_password if password else renew)(run, name)


@task(
    "dry_run",
    "yes",
    "without",
    group=Group.ACCESS,
    destructive=True,
    help={"name": "The application."},
)
def revoke(run: Run, name: str) -> None:
    """Revoke an application's access, or its leaked key.

        inv client.revoke shop

    Deletes the application's user and role, and adds its certificates to the
    revocation list on every member. Members that have open client connections, or
    no revocation list yet, are restarted one at a time. Then checks that the
    members reject the certificate. Exits with code 5 if connections must stay
    open. To grant access again with a new key, use client.add.
    """
    from etcdops.tasks.clients.revoke import revoke

    revoke(run, name)
