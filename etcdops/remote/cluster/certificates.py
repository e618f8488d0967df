"""Bring the certificates in pki.dir up to date, as a step of a task that needs them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from etcdops.errors import UsageError
from etcdops.output import MANY_CHANGES, count
from etcdops.pki.keystore import MISSING, FileAction
from etcdops.pki.layout import MEMBERS
from etcdops.remote.cluster import revoke_member
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step


def require_tls(run: Run) -> None:
    """``UsageError`` if the cluster uses plain http."""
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
    """Before a cluster is made anew on the hosts ``facts``: no other host gets into it,
    and each of them has certificates."""
    lost = revoke_member.lost_hosts(run, facts)
    return [revoke_member.revocation_step(run, lost), step(run, without=lost)]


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
    """What ``issue`` would do to the files in pki.dir, one line each. That a key
    becomes private is none: every checkout of git would have a plan.

    ``without``: members whose present certificates are moved away before.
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
    """Make the CAs and certificates that are missing or about to expire; none for plain
    http.

    ``facts``: of the hosts that get them, which may have some from another copy of
    pki.dir. ``is_new``: there is no cluster with certificates yet. Returns whether
    anything in pki.dir has changed.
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
    """``Keystore.update`` for the CAs and all certificates of the cluster."""
    keystore = run.keystore
    leaves = keystore.requests(run.config.members)
    cas = keystore.ca_stems(is_new=is_new)
    on_hosts = {serial for fact in facts for serial in revoke_member.on_host(fact)}
    return keystore.update(
        run.now(), leaves, cas=cas, on_hosts=on_hosts, dry_run=dry_run
    )


def show_progress(run: Run, items: Sequence[FileAction]) -> None:
    """A line for each file; only their number if they are many, and all are new."""
    are_new = all(item.action == "make" for item in items)
    if are_new and len(items) > MANY_CHANGES and not run.ui.details:
        run.ui.line(count(len(items), "certificate"))
        return
    for item in items:
        run.ui.line(f"{item.action:<6} {item.path}  ({item.why})")
