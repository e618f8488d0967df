"""gen-ca and gen-server-cert: the guide's cfssl steps. They write to pki.dir on this
machine, and to no host."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from etcdops.cluster import revoke_member
from etcdops.errors import UsageError
from etcdops.hosts.facts import HostFacts
from etcdops.output import MANY_CHANGES, count
from etcdops.pki import signing_requests
from etcdops.pki.folder import MEMBERS
from etcdops.pki.keystore import MISSING, FileAction
from etcdops.runs.run import Run
from etcdops.runs.steps import Step


def gen_ca(run: Run) -> None:
    """Make a CA for clients and one for peers, unless there are valid ones."""
    require_tls(run)
    _show_results(run, _make_ca(run))


def _make_ca(run: Run) -> list[FileAction]:
    cas = run.keystore.ca_stems(is_new=True)
    return run.keystore.update(run.now(), cas=cas, dry_run=run.dry_run)


def gen_server_cert(run: Run, *, only_requests: bool = False) -> None:
    """Make a server and a peer certificate for each member, and the operator's client
    certificate."""
    keystore = run.keystore
    require_tls(run)
    if only_requests:
        _refuse_needless_requests(run)
    made: list[FileAction] = []
    if keystore.needs_ca_for_members:
        made = [item for item in _make_ca(run) if item.action == "make"]
        _show_results(run, made)
    if only_requests:
        _write_requests(run, signs_for_members=bool(made))
        return
    leaves = keystore.requests(run.config.members)
    _show_results(run, keystore.update(run.now(), leaves, dry_run=run.dry_run))


def _refuse_needless_requests(run: Run) -> None:
    if None in [ca for _, ca in run.keystore.cas()]:
        raise UsageError(
            f"{run.config.pki.dir}: there is no CA yet",
            hint=(
                f"put the certificate of your CA into {run.config.pki.dir}/ca.pem; its"
                " key can stay where it is"
            ),
        )
    if revoke_member.can_issue(run):
        raise UsageError(
            f"{run.config.pki.dir}: the key of the CA is here",
            hint="inv gen-server-cert signs with it",
        )


def _write_requests(run: Run, *, signs_for_members: bool) -> None:
    """Write signing requests for the certificates that are due and that no CA here can
    sign."""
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
            "have your CA sign each .csr, and put the answer beside it with the ending"
            " .pem; then inv deploy"
        )
    else:
        run.ui.result("nothing to do: no certificate is missing or expires soon")


def require_tls(run: Run) -> None:
    """``UsageError`` if the cluster uses plain http."""
    if not run.config.cluster.tls:
        raise UsageError(
            f"{run.config.path}: cluster.tls is false, and a plain-http cluster has no"
            " certificates",
            hint=(
                "for a running cluster: inv enable-tls; for a new one: set cluster.tls"
                " to true"
            ),
        )


def _show_results(run: Run, items: Sequence[FileAction]) -> None:
    for item in items:
        run.ui.result(
            f"{item.action:<6} {run.config.pki.dir}/{item.path}  ({item.why})"
        )


def for_new_cluster(run: Run, facts: Iterable[HostFacts]) -> list[Step]:
    """Before a cluster is made anew on the hosts ``facts``: no other host gets into it,
    and each of them has certificates."""
    lost = revoke_member.lost_hosts(run, facts)
    return [revoke_member.revocation_of(run, lost), step(run, without=lost)]


def step(
    run: Run,
    facts: Mapping[str, HostFacts] = {},
    *,
    is_new: bool = False,
    without: Sequence[str] = (),
) -> Step:
    """``issue`` as a step of a plan. ``without``: as for ``plan``."""
    lines = []
    if run.config.cluster.tls:
        lines = plan(run, is_new=is_new, without=without)
    return Step(
        [f"here  {line}" for line in lines], partial(issue, run, facts, is_new=is_new)
    )


def plan(run: Run, *, is_new: bool = False, without: Sequence[str] = ()) -> list[str]:
    """What ``issue`` would do to the files in pki.dir, one line each.

    ``without``: members whose present certificates are moved away before.
    """
    items = update_all(run, is_new=is_new, dry_run=True)
    moved = tuple(f"{MEMBERS}/{name}/" for name in without)
    items = [
        replace(item, action="make", why=MISSING)
        if item.path.startswith(moved) and item.action != "tighten"
        else item
        for item in items
    ]
    return [
        f"{item.action} {run.config.pki.dir}/{item.path}  ({item.why})"
        for item in items
        if item.action != "keep"
    ]


def issue(
    run: Run, facts: Mapping[str, HostFacts] = {}, *, is_new: bool = False
) -> bool:
    """Make the CAs and certificates that are missing or about to expire; none for plain
    http.

    ``facts``: of the hosts that get them, which may have some from another copy of
    pki.dir. ``is_new``: there is no cluster with certificates yet. Returns whether
    anything in pki.dir has changed.
    """
    if not run.config.cluster.tls:
        return False
    items = update_all(run, is_new=is_new)
    revoke_member.note_other_copies(run, facts.values())
    made = [item for item in items if item.action != "keep"]
    if made:
        run.ui.step(f"Issue certificates in {run.config.pki.dir}")
        show_progress(run, made)
    return bool(made)


def update_all(
    run: Run, *, is_new: bool = False, dry_run: bool = False
) -> list[FileAction]:
    """``Keystore.update`` for the CAs and all certificates of the cluster."""
    keystore = run.keystore
    leaves = keystore.requests(run.config.members)
    cas = keystore.ca_stems(is_new=is_new)
    return keystore.update(run.now(), leaves, cas=cas, dry_run=dry_run)


def show_progress(run: Run, items: Sequence[FileAction]) -> None:
    """A line for each file; only their number if they are many, and all are new."""
    are_new = all(item.action == "make" for item in items)
    if are_new and len(items) > MANY_CHANGES and not run.ui.details:
        run.ui.line(count(len(items), "certificate"))
        return
    for item in items:
        run.ui.line(f"{item.action:<6} {item.path}  ({item.why})")
