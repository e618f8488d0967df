"""Tasks that create, list and rotate the cluster's certificates and CAs."""

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync
from etcdops.task_spec import ANY_RUNTIME, Group


@task("dry_run", group=Group.STEPS, guide_step=True, runtimes=ANY_RUNTIME)
def gen_ca(run: Run) -> str:
    """Step 1 of 7: Create the certificate authorities (CAs).

        inv gen-ca

    Creates two CAs in pki.dir: ca.pem signs server and client certificates, and
    peer-ca.pem signs the certificates that members present to each other.
    Existing CAs are kept. To use your own CA, put its ca.pem and ca-key.pem there
    first. Does not touch any host.
    """
    from etcdops.tasks.certificates.generate import gen_ca

    gen_ca(run)
    return "gen-server-cert"


@task(
    "dry_run",
    group=Group.STEPS,
    guide_step=True,
    runtimes=ANY_RUNTIME,
    help={
        "requests": (
            "Write certificate signing requests instead, for a CA whose key is kept"
            " elsewhere."
        )
    },
)
def gen_server_cert(run: Run, requests: bool = False) -> str:
    """Step 2 of 7: Create the members' certificates.

        inv gen-server-cert

    Writes certificates for each member, and a client certificate for you, to
    pki.dir. Valid certificates are kept unless they expire soon. Does not touch
    any host.
    """
    from etcdops.tasks.certificates.generate import gen_server_cert

    return gen_server_cert(run, only_requests=requests)


@task("dry_run", "without", "yes", group=Group.ACCESS, sync=Sync.NEVER_BLOCKED)
def rotate_certs(run: Run) -> None:
    """Replace all members' certificates without a restart.

        inv rotate-certs

    Issues new certificates for every member and for you, even if the old ones
    have expired. Then checks that both ports of every member serve the new
    certificates. If the run is interrupted, run the same command again. For the
    certificates of applications, use inv client.renew.
    """
    from etcdops.tasks.certificates.rotate_certs import rotate_certs

    rotate_certs(run)


@task(
    "dry_run",
    "json",
    "without",
    "yes",
    group=Group.ACCESS,
    destructive=True,
    canary=True,
    sync=Sync.DEPLOYS | Sync.NEW_CAS,
    help={
        "without": (
            "If the CAs have expired, skip these members, because their hosts are lost."
        ),
        "ca_cert": (
            "The certificate file of your own CA for clients (default: generate a CA)."
        ),
        "ca_key": "The private key file of that CA.",
    },
)
def rotate_ca(run: Run, ca_cert: str = "", ca_key: str = "") -> None:
    """Replace the CAs while clients keep writing.

        inv rotate-ca
        inv rotate-ca --ca-cert=company-ca.pem --ca-key=company-ca-key.pem

    1. Every member trusts both the old and the new CAs.
    2. Every member gets certificates signed by the new CAs.
    3. Every member trusts only the new CAs.

    Members restart one at a time. You are asked to confirm any step that locks
    out clients that do not have the new CA or a new certificate yet. Restart
    each application after you copy its files. If the run is interrupted, run the
    same command again; inv status shows the current stage.
    """
    from etcdops.tasks.certificates.rotate_ca import rotate_ca

    rotate_ca(run, ca_cert, ca_key)


@task(
    "dry_run",
    group=Group.ACCESS,
    member_arguments=["source"],
    help={"source": "The CA's certificate file, or a member that already has the CA."},
)
def trust_ca(run: Run, source: str) -> None:
    """Accept clients with certificates from an additional CA.

        inv trust-ca company-ca.pem
        inv trust-ca etcd01

    Copies the CA certificate to pki.dir/trusted. The next inv deploy distributes
    it and restarts the members, one at a time. Given a member name, imports the
    CAs that were added by hand on that host. Anyone with a certificate from the
    CA can then connect.
    """
    from etcdops.tasks.certificates.trust_ca import trust_ca

    trust_ca(run, source)


@task(
    "json",
    group=Group.ACCESS,
    runtimes=ANY_RUNTIME,
    read_only=True,
    help={
        "days": "Only certificates that expire within this many days (default: all)."
    },
)
def certs(run: Run, days: int = 0) -> None:
    """Show when each certificate expires.

        inv certs
        inv certs --days=30

    Lists the certificates in pki.dir (CAs, members, applications and your own),
    and the client certificates of Kubernetes API servers on the members' hosts.
    To check the other certificates on the hosts, run inv doctor.
    """
    from etcdops.tasks.certificates.certs import certs

    certs(run, days)
