"""The gen-ca and gen-server-cert tasks, which generate the CAs and certificates.

Both write only to pki.dir on the control machine, and never to a host.
"""

from collections.abc import Sequence

from etcdops.errors import UsageError
from etcdops.pki import signing_requests
from etcdops.pki.keystore import MISSING, FileAction
from etcdops.remote.cluster import revoke_member
from etcdops.remote.cluster.certificates import require_tls
from etcdops.remote.runs.run import Run


def gen_ca(run: Run) -> None:
    """Generate the client CA and the peer CA, unless valid ones exist."""
    require_tls(run)
    _show_results(run, _generate_cas(run))


def _generate_cas(run: Run) -> list[FileAction]:
    cas = run.keystore.ca_stems(is_new=True)
    return run.keystore.update(run.now(), cas=cas, dry_run=run.dry_run)


def gen_server_cert(run: Run, *, only_requests: bool = False) -> str:
    """Generate each member's certificates and the operator's client certificate.

    With ``only_requests``, write signing requests for an external CA instead. Return
    the task to run next, or '' if the requests have to be signed first.
    """
    keystore = run.keystore
    require_tls(run)
    if only_requests:
        _require_external_ca(run)
    created: list[FileAction] = []
    if keystore.needs_peer_ca:
        created = [item for item in _generate_cas(run) if item.action == "make"]
        _show_results(run, created)
    if only_requests:
        _write_requests(run, signs_for_members=bool(created))
        return ""
    leaves = keystore.requests(run.config.members)
    items = keystore.update(run.now(), leaves, dry_run=run.dry_run)
    _show_results(run, items)
    is_renewal = any(item.action == "renew" for item in items)
    return "distribute" if is_renewal else "install"


def _require_external_ca(run: Run) -> None:
    if None in [ca for _, ca in run.keystore.cas()]:
        raise UsageError(
            f"{run.config.pki.dir}: there is no CA yet",
            hint=(
                f"put your CA's certificate in {run.config.pki.dir}/ca.pem; its key"
                " can stay where it is"
            ),
        )
    if revoke_member.can_issue(run):
        raise UsageError(
            f"{run.config.pki.dir}: the CA's key is available, so no signing requests"
            " are needed",
            hint="to sign with it: `inv gen-server-cert`",
        )


def _write_requests(run: Run, *, signs_for_members: bool) -> None:
    """Write signing requests for the due certificates that no local CA can sign."""
    wanted = {}
    for stem, request in run.keystore.requests(run.config.members).items():
        ca = run.keystore.issuer(request).ca
        is_signed_here = signs_for_members and request.role == "peer"
        if not is_signed_here and not (ca and ca.key_pem):
            wanted[stem] = request
    items = signing_requests.update(
        run.keystore, wanted, run.now(), dry_run=run.dry_run
    )
    _show_results(run, items)
    if items:
        run.ui.result(
            "have your CA sign each .csr, and save the certificate next to it with the"
            " extension .pem; then `inv deploy`"
        )
    else:
        run.ui.result("nothing to do: no certificate is missing or expires soon")


def _show_results(run: Run, items: Sequence[FileAction]) -> None:
    for item in items:
        why = "" if item.why == MISSING else f"  ({item.why})"
        run.ui.result(f"{item.action:<6} {run.config.pki.dir}/{item.path}{why}")
