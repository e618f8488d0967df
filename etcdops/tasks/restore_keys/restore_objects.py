"""Undo a ``kubectl delete`` in a running cluster.

This implements restore-keys with --namespace or --object.
"""

import time
from collections.abc import Iterator, Sequence

from etcdops.errors import OpsError, Refused
from etcdops.formats.kubernetes.keys import REGISTRY
from etcdops.formats.kubernetes.object_selector import ObjectSelector
from etcdops.formats.kubernetes.objects import KubernetesObject, read_objects, summary
from etcdops.formats.kubernetes.restore_order import ObjectGraph
from etcdops.output import count
from etcdops.recovery.plan.recovery_target import AtRevision, parse_point_target
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot_ref import parse_snapshot_ref
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.changes import format_change_time
from etcdops.tasks.keys.history.collect_changes import (
    ChangeLog,
    KeyFilter,
    collect_until_now,
    earlier_change_logs,
)
from etcdops.tasks.keys.history.historical_keys import read_from
from etcdops.tasks.restore_keys import write_objects
from etcdops.tasks.restore_keys.hints import RestoreHints
from etcdops.tasks.restore_keys.plan_objects import find_harmful
from etcdops.tasks.restore_keys.write_keys import compare
from etcdops.tasks.restore_keys.write_objects import KeyRestorer

DELETION_TIMEOUT = 120  # seconds; a pod's grace period is usually 30
POLL_INTERVAL = 2  # seconds
SPECIFY_TIME_HINT = (
    "to see what was deleted, and in which namespace: `inv snapshot.changes`; or"
    " specify a time when it still existed: --at=TIME or --snapshot=NAME"
)
ONLY_OBJECTS_NOTE = (
    "only the objects in etcd are restored: pods start from scratch, and anything"
    " deleted outside etcd, such as a volume's data or a load balancer's address,"
    " stays deleted"
)


def restore_objects(
    run: Run,
    target: ObjectSelector,
    which: str | None,
    *,
    at: str | None,
    revision: str | None,
    overwrite: bool,
    raw: bool = False,
) -> None:
    """Restore ``target`` and everything that belongs to it, where missing.

    The objects come from the backup ``which``, the time ``at``, or ``revision``. By
    default, they are restored as they were just before the target was deleted.
    """
    stored = None if which is None else parse_snapshot_ref(which, raw=raw)
    wanted = parse_point_target(run, stored, at, revision)
    client = KeyClient(run)
    with find.open_backups(run, client.cluster_id()) as backups:
        if not wanted and not stored:
            wanted = _revision_before_deletion(backups, target)
        source, keys, _ = read_from(
            backups, wanted or stored, REGISTRY, target.may_concern
        )
    old = ObjectGraph(read_objects(keys.values()))
    root = target.choose(old.objects.values())
    if not root:
        raise OpsError(f"{source} has no {target}", hint=SPECIFY_TIME_HINT)
    write_objects.require_none_terminating([root], source)
    commands = RestoreHints(target.flags, which, wanted, raw)
    restorer = KeyRestorer(run, client, old, source, commands, root.key, "object")
    family = _family(run, client, old, root)
    run.ui.step("Compare the old objects with the cluster")
    terminating = [] if overwrite else _wait_for_deletion(run, client, old, family)
    current = client.read_each(
        [k8s_object.key for k8s_object in family if k8s_object not in terminating]
    )
    differences = compare([keys[k8s_object.key] for k8s_object in family], current)
    run.ui.line(f"{source} has {count(len(family), 'object')}: {differences}")
    plan = restorer.plan(differences.wanted(overwrite=overwrite))
    write_objects.refuse_if_root_omitted(root, plan)
    if differences.changed and not overwrite:
        kept = f"kept unchanged: {summary(old.in_keys(differences.changed))}"
        restorer.report_kept(differences, plan, kept, "use --overwrite to replace them")
    lines = write_objects.by_kind(old.in_keys(plan.entries))
    for line in () if run.dry_run else lines:
        run.ui.line(line)
    if lines:
        run.ui.line(ONLY_OBJECTS_NOTE)
    written = restorer.carry_out(plan, lines)
    if not lines:
        run.ui.result("nothing to do")
    elif not run.dry_run:
        run.ui.result(f"{root} is back: {count(written, 'object')} restored")


def _revision_before_deletion(
    backups: find.Backups, target: ObjectSelector
) -> AtRevision:
    """Return the revision just before the latest deletion of ``target`` started."""
    run = backups.run
    run.ui.step(f"Find the deletion of {target}")
    for change_log in _widening_change_logs(backups):
        matching = [
            candidate
            for candidate in change_log.deletions
            if any(map(target.matches, candidate.objects))
        ]
        if matching and (deletion := matching[-1]).is_start_known:
            when = format_change_time(deletion, change_log.known)
            run.ui.line(f"{when}  revision {deletion.first}  {deletion}".lstrip())
            return AtRevision(deletion.first - 1)
    if matching:
        why = "the start predates the WALs or is recorded in an unreadable value"
        message = f"could not determine when the deletion of {target} started: {why}"
    else:
        message = f"found no deletion of {target} after revision {change_log.after}"
    raise OpsError(message, hint=SPECIFY_TIME_HINT)


def _widening_change_logs(backups: find.Backups) -> Iterator[ChangeLog]:
    """Yield the changes in etcd's own history, then those in each lookback span."""
    keys = KeyFilter(REGISTRY)
    yield (change_log := collect_until_now(backups, None, keys))
    yield from earlier_change_logs(backups, change_log, keys)


def _family(
    run: Run, client: KeyClient, old: ObjectGraph, root: KubernetesObject
) -> list[KubernetesObject]:
    """Return ``root`` and the objects that belong to it.

    An opaque object (one whose value is encrypted or cannot be decoded) has no readable
    owner references, so its owner is inferred from its name.
    """
    family = old.family(root)
    opaque = old.opaque_in_same_namespaces(family)
    current = {
        entry.key
        for entry in client.read_each([k8s_object.key for k8s_object in opaque])
    }
    missing = [k8s_object for k8s_object in opaque if k8s_object.key not in current]
    owned = [
        k8s_object
        for k8s_object in missing
        if any(owner.seems_to_own(k8s_object) for owner in family)
    ]
    if others := [k8s_object for k8s_object in missing if k8s_object not in owned]:
        run.ui.warn(
            "these objects were also deleted, but their owners are unknown because"
            f" they are {others[0].opaque}: {write_objects.names(others)}; use"
            " --object to restore each one"
        )
    # An existing object may be overwritten, so it needs stronger evidence: its name
    # must match a custom resource, and not just a Deployment, for example.
    members = {*family}
    existing = [k8s_object for k8s_object in opaque if k8s_object.key in current]
    owned += [
        k8s_object
        for k8s_object in existing
        if members.intersection(old.inferred_owners(k8s_object))
    ]
    return family + owned


def _wait_for_deletion(
    run: Run, client: KeyClient, old: ObjectGraph, family: Sequence[KubernetesObject]
) -> list[KubernetesObject]:
    """Wait until Kubernetes has finished deleting these objects.

    A deletion in progress would also remove whatever is restored. A dry run does not
    wait, and returns the objects that are still being deleted.
    """
    terminating = [k8s_object for k8s_object in family if not k8s_object.deletion]
    for attempt in range(DELETION_TIMEOUT // POLL_INTERVAL):
        current = read_objects(
            client.read_each([k8s_object.key for k8s_object in terminating])
        )
        terminating = [
            k8s_object for k8s_object in terminating if k8s_object.key in current
        ]
        terminating = [
            k8s_object for k8s_object in terminating if current[k8s_object.key].deletion
        ]
        if terminating and not attempt:
            run.ui.line(
                f"Kubernetes is still deleting {summary(terminating)}; the restore"
                f" waits up to {DELETION_TIMEOUT} s for it to finish"
            )
        if not terminating or run.dry_run:
            return terminating
        time.sleep(POLL_INTERVAL)
    hint = "use kubectl describe to see which finalizers it is waiting for"
    current = read_objects(client.read_each([k8s_object.key for k8s_object in family]))
    if not find_harmful(client, old, family, current, family):
        hint += "; or use --overwrite to undo the deletion without waiting"
    raise Refused(
        f"Kubernetes is still deleting {terminating[0]}",
        hint=hint,
        kind="deletion-under-way",
    )
