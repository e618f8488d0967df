"""Tasks that create, list and rotate the cluster's certificates and CAs."""

from __future__ import annotations

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync


@task("dry_run")
def gen_ca(run: Run) -> None:
    """Create the certificate authorities (CAs).

        inv gen-ca

    One signs the certificates of servers and clients (ca.pem), one those that
    members show each other (peer-ca.pem). Both are in pki.dir. Existing ones are
    kept. To use a CA of your own, put its ca.pem and ca-key.pem there first. No
    host is touched.
    """
    from etcdops.tasks.certificates.generate import gen_ca

    gen_ca(run)


@task(
    "dry_run",
    help={
        "requests": "Write signing requests instead, for a CA whose key is not here."
    },
)
def gen_server_cert(run: Run, requests: bool = False) -> None:
    """Create the certificates of the members.

        inv gen-server-cert

    In pki.dir: certificates for each member, and a client certificate for you.
    Valid ones are kept, and those that expire soon are renewed. No host is
    touched.
    """
    from etcdops.tasks.certificates.generate import gen_server_cert

    gen_server_cert(run, only_requests=requests)


@task("dry_run", "without", "yes", sync=Sync.NEVER_BLOCKED)
def rotate_certs(run: Run) -> None:
    """Replace the certificates of all members, without a restart.

        inv rotate-certs

    Every member gets new certificates, and so do you, even if the old ones have
    expired. Applications have inv client.renew. Then it checks on both ports of
    every member that the new ones are in use. If a run was killed, run the same
    command again.
    """
    from etcdops.tasks.certificates.rotate_certs import rotate_certs

    rotate_certs(run)


@task(
    "dry_run",
    "json",
    "yes",
    canary=True,
    sync=Sync.DEPLOYS | Sync.NEW_CAS,
    help={
        "ca_cert": "The file with a CA of your own, for clients [etcdops makes one]",
        "ca_key": "The file with the key of that CA",
    },
)
def rotate_ca(run: Run, ca_cert: str = "", ca_key: str = "") -> None:
    """Replace the CAs while clients go on writing.

        inv rotate-ca
        inv rotate-ca --ca-cert=company-ca.pem --ca-key=company-ca-key.pem

    1. Every member trusts the old and the new CAs.
    2. Every member gets certificates of the new CAs.
    3. Every member trusts only the new CAs.

    Members restart one at a time. The command asks before a step that locks out
    clients without a new CA or certificate. If a run was killed, run the same
    command again; inv status shows the stage that it has reached.
    """
    from etcdops.tasks.certificates.rotate_ca import rotate_ca

    rotate_ca(run, ca_cert, ca_key)


@task(
    "dry_run",
    help={"source": "The file with the certificate of the CA, or a member that has it"},
)
def trust_ca(run: Run, source: str) -> None:
    """Let in the clients of a second CA.

        inv trust-ca company-ca.pem
        inv trust-ca etcd01

    Copies the CA to pki.dir/trusted; inv deploy then brings it to the members.
    With the name of a member, it takes the CAs that somebody has added on that
    host. Everybody who has a certificate of the CA can connect.
    """
    from etcdops.tasks.certificates.trust_ca import trust_ca

    trust_ca(run, source)


@task(
    "json",
    read_only=True,
    help={"days": "Only those that end within so many days [all]"},
)
def certs(run: Run, days: int = 0) -> None:
    """Show until when each certificate is valid.

        inv certs
        inv certs --days=30

    Those in pki.dir: of the CAs, the members, the applications and yours; and those
    with which API servers on the members' hosts log in. inv doctor also looks at the
    others on the hosts.
    """
    from etcdops.tasks.certificates.certs import certs

    certs(run, days)
