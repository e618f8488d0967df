"""Issue and renew the certificates in pki.dir as one step of a larger task."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial

from etcdops.errors import UsageError
from etcdops.output import MANY_CHANGES, count
from etcdops.pki.keystore import MISSING, FileAction
from etcdops.pki.layout import MEMBERS
from etcdops.pki.renewal import issuers_of, valid_until
from etcdops.remote.cluster import revoke_member
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step

# rotate-ca gives every client new files, so do not suggest it earlier than this.
CA_NOTICE = timedelta(days=365)


def require_tls(run: Run) -> None:
    """Raise ``UsageError`` if the cluster uses plain HTTP."""
    if not run.config.cluster.tls:
        raise UsageError(
            f"{run.config.path}: cluster.tls is false, and a plain-http cluster has no"
            " certificates",
            hint=(
                "for a running cluster: `inv enable-tls`; for a new one: set"
                " cluster.tls to true"
            ),
        )


def for_new_cluster(run: Run, facts: Iterable[HostFacts]) -> list[Step]:
    """Return the steps that prepare certificates for a recreated cluster.

    ``facts`` describes the hosts of the new cluster. The steps revoke the certificates
    of lost hosts, so that those cannot join, and then issue any missing ones.
    """
    lost = revoke_member.lost_hosts(run, facts)
    return [revoke_member.revocation_step(run, lost), step(run, without=lost)]


def step(
    run: Run,
    facts: Mapping[str, HostFacts] = {},
    *,
    is_new: bool = False,
    without: Sequence[str] = (),
) -> Step:
    """Return a plan step that calls ``issue``. See ``plan`` for ``without``."""
    lines = []
    if run.config.cluster.tls:
        lines = plan(run, is_new=is_new, without=without)
    return Step(
        [f"here  {line}" for line in lines], partial(issue, run, facts, is_new=is_new)
    )


def plan(run: Run, *, is_new: bool = False, without: Sequence[str] = ()) -> list[str]:
    """Return one line for each file in pki.dir that ``issue`` would change.

    Tightening a key's permissions is omitted, because otherwise no fresh Git checkout
    would have an empty plan. ``without`` lists the members whose current certificates
    an earlier step sets aside.
    """
    items = update_all(run, is_new=is_new, dry_run=True)
    moved = tuple(f"{MEMBERS}/{name}/" for name in without)
    items = [
        replace(item, action="make", why=MISSING)
        if item.path.startswith(moved)
        else item
        for item in items
        if item.action != "tighten"
    ]
    return [
        f"{item.action} {run.config.pki.dir}/{item.path}  ({item.why})"
        for item in items
        if item.action != "keep"
    ]


def issue(
    run: Run, facts: Mapping[str, HostFacts] = {}, *, is_new: bool = False
) -> bool:
    """Create the CAs and certificates that are missing or about to expire.

    Return whether anything in pki.dir changed. Do nothing if the cluster has no TLS.

    Args:
        facts: The hosts that will receive the certificates. They may already have some
            that were issued by a different copy of pki.dir.
        is_new: Whether this is the first time that the cluster gets certificates.
    """
    if not run.config.cluster.tls:
        return False
    items = update_all(run, facts.values(), is_new=is_new)
    revoke_member.record_other_copies(run, facts.values())
    changed = [item for item in items if item.action != "keep"]
    if changed:
        run.ui.step(f"Issue certificates in {run.config.pki.dir}")
        show_progress(run, changed)
    return bool(changed)


def update_all(
    run: Run,
    facts: Iterable[HostFacts] = (),
    *,
    is_new: bool = False,
    dry_run: bool = False,
) -> list[FileAction]:
    """Call ``Keystore.update`` for all of the cluster's CAs and certificates."""
    keystore = run.keystore
    leaves = keystore.requests(run.config.members)
    cas = keystore.ca_stems(is_new=is_new)
    on_hosts = {serial for fact in facts for serial in revoke_member.on_host(fact)}
    return keystore.update(
        run.now(), leaves, cas=cas, on_hosts=on_hosts, dry_run=dry_run
    )


def show_progress(run: Run, items: Sequence[FileAction]) -> None:
    """Print one line per file, or only a count if there are many and all are new."""
    are_new = all(item.action == "make" for item in items)
    if are_new and len(items) > MANY_CHANGES and not run.ui.details:
        run.ui.line(count(len(items), "certificate"))
        return
    for item in items:
        run.ui.line(f"{item.action:<6} {item.path}  ({item.why})")


def show_expiry(run: Run) -> None:
    """Print when the members' certificates expire, and how to renew them."""
    keystore = run.keystore
    cas = keystore.all_ca_pems()
    stems = keystore.requests(run.config.members)
    pems = [*filter(None, (keystore.read(f"{stem}.pem") for stem in stems))]
    if not (run.config.cluster.tls and pems):  # start works without pki.dir
        return
    first = min(pems, key=lambda pem: valid_until(pem, cas))
    end = valid_until(first, cas)
    expiry = f"the certificates expire on {end:%Y-%m-%d}"
    if any(ca.not_after == end for ca in issuers_of(first, cas)):
        if end - datetime.now(UTC) > CA_NOTICE:
            run.ui.line(expiry)
            return
        hint = "to renew them and their CA before then: `inv rotate-ca`"
    elif revoke_member.can_issue(run):
        hint = "to renew them automatically: `inv upkeep.schedule`"
    else:
        hint = "to request new ones when they are due: `inv gen-server-cert --requests`"
    run.ui.line(f"{expiry}; {hint}")
