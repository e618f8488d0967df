"""restore-keys with --namespace or --object: takes back a `kubectl delete`, while the
cluster serves."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from datetime import timedelta

from etcdops.errors import OpsError, Refused
from etcdops.formats.kubernetes.keys import REGISTRY
from etcdops.formats.kubernetes.object_selector import Target
from etcdops.formats.kubernetes.objects import Object, read_objects, summary
from etcdops.formats.kubernetes.restore_order import Relations
from etcdops.output import count
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime, parse_wanted
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot_ref import parse_stored
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.changes import time_of_change
from etcdops.tasks.keys.history.collect_changes import KeyFilter, Seen, seen_until_now
from etcdops.tasks.keys.history.historical_keys import read_from
from etcdops.tasks.restore import write_objects
from etcdops.tasks.restore.hints import Commands
from etcdops.tasks.restore.plan_objects import find_harmful
from etcdops.tasks.restore.write_keys import compare
from etcdops.tasks.restore.write_objects import Undo

# After etcd's own history: the nearer the search begins, the less WAL it replays.
LOOK_BACK = (timedelta(hours=1), timedelta(days=1), timedelta(days=30))
END_SECONDS = 120  # for a deletion that is under way; pods usually get 30
POLL_SECONDS = 2
NAME_THE_TIME = (
    "to see what was deleted, and in which namespace: `inv snapshot.changes`; or name"
    " a time at which it was there: --at=TIME, or --snapshot=NAME"
)
ONLY_OBJECTS = (
    "etcd has only the objects: pods start anew, and what was deleted elsewhere stays"
    " so, such as the data of a volume or a load balancer's address"
)


def restore_objects(
    run: Run,
    target: Target,
    which: str | None,
    *,
    at: str | None,
    revision: str | None,
    overwrite: bool,
    raw: bool = False,
) -> None:
    """Write the ``target`` and all that belongs to it, as far as that is missing now.

    They are as in the backup ``which``, or ``at`` a time or a ``revision``; without
    these, as right before the target was deleted.
    """
    stored = None if which is None else parse_stored(which, raw=raw)
    wanted = parse_wanted(run, stored, at, revision)
    client = KeyClient(run)
    with find.open_backups(run, client.cluster_id()) as backups:
        if not wanted and not stored:
            wanted = _before_deletion(backups, target)
        source, keys, _ = read_from(
            backups, wanted or stored, REGISTRY, target.may_concern
        )
    old = Relations(read_objects(keys.values()))
    root = target.choose(old.objects.values())
    if not root:
        raise OpsError(f"{source} has no {target}", hint=NAME_THE_TIME)
    write_objects.require_none_was_dying([root], source)
    commands = Commands(target.flags, which, wanted, raw)
    undo = Undo(run, client, old, source, commands, root.key, "object")
    family = _family(run, client, old, root)
    run.ui.step("Compare the old objects with the cluster")
    ending = [] if overwrite else _wait_for_deletion(run, client, old, family)
    present = client.read_each([one.key for one in family if one not in ending])
    differences = compare([keys[one.key] for one in family], present)
    run.ui.line(f"{source} has {count(len(family), 'object')}: {differences}")
    plan = undo.plan(differences.wanted(overwrite=overwrite))
    if differences.changed and not overwrite:
        kept = f"kept as they are now: {summary(old.in_keys(differences.changed))}"
        undo.warn_of_kept(differences, plan, kept, "--overwrite replaces them")
    write_objects.refuse_without(root, plan)
    lines = write_objects.by_kind(old.in_keys(plan.entries))
    for line in () if run.dry_run else lines:
        run.ui.line(line)
    if lines:
        run.ui.line(ONLY_OBJECTS)
    written = undo.carry_out(plan, lines)
    if not lines:
        run.ui.result("nothing to do")
    elif not run.dry_run:
        run.ui.result(f"{root} is back: {count(written, 'object')} restored")


def _before_deletion(backups: find.Backups, target: Target) -> AtRevision:
    """The revision before the request that has deleted the ``target`` last."""
    run = backups.run
    run.ui.step(f"Find the deletion of {target}")
    for seen in _ever_further_back(backups):
        matching = [
            one for one in seen.deletions if any(map(target.matches, one.objects))
        ]
        if matching and (deletion := matching[-1]).has_begin:
            when = time_of_change(deletion, seen.known)
            run.ui.line(f"{when}  revision {deletion.first}  {deletion}".lstrip())
            return AtRevision(deletion.first - 1)
    if matching:
        why = "that is older than the WALs, or in a value that cannot be read"
        message = f"it is unknown when the deletion of {target} began: {why}"
    else:
        message = f"no deletion of {target} is known after revision {seen.after}"
    raise OpsError(message, hint=NAME_THE_TIME)


def _ever_further_back(backups: find.Backups) -> Iterator[Seen]:
    """The changes in etcd's own history, then those of each span of ``LOOK_BACK``."""
    keys = KeyFilter(REGISTRY)
    yield (seen := seen_until_now(backups, None, keys))
    for span in LOOK_BACK:
        since = AtTime(backups.run.now() - span)
        if since.revision_before(seen.known) < seen.after:
            yield (seen := seen_until_now(backups, since, keys))
        if since.revision_before(seen.known) < seen.after:
            return  # nothing older is known


def _family(run: Run, client: KeyClient, old: Relations, root: Object) -> list[Object]:
    """``root`` and what belongs to it. Of opaque objects, only the name can tell."""
    family = old.family(root)
    opaque = old.opaque_beside(family)
    present = {entry.key for entry in client.read_each([one.key for one in opaque])}
    missing = [one for one in opaque if one.key not in present]
    owned = [one for one in missing if any(by.seems_to_own(one) for by in family)]
    if others := [one for one in missing if one not in owned]:
        run.ui.warn(
            f"also deleted, and {others[0].opaque}, so their owners are unknown:"
            f" {write_objects.names(others)}; --object restores each of them"
        )
    # A present one may be overwritten, so the name of a Deployment is not enough.
    members = {*family}
    existing = [one for one in opaque if one.key in present]
    owned += [one for one in existing if members.intersection(old.seeming_owners(one))]
    return family + owned


def _wait_for_deletion(
    run: Run, client: KeyClient, old: Relations, family: Sequence[Object]
) -> list[Object]:
    """Wait while Kubernetes still deletes some of these objects: it would take along
    what is written now. A dry run does not wait, and returns them."""
    ending = [one for one in family if not one.deletion]
    for turn in range(END_SECONDS // POLL_SECONDS):
        present = read_objects(client.read_each([one.key for one in ending]))
        ending = [one for one in ending if one.key in present]
        ending = [one for one in ending if present[one.key].deletion]
        if ending and not turn:
            run.ui.line(
                f"Kubernetes is still deleting {summary(ending)}; the restore waits up"
                f" to {END_SECONDS} s for that"
            )
        if not ending or run.dry_run:
            return ending
        time.sleep(POLL_SECONDS)
    hint = "kubectl describe shows the finalizers that it waits for"
    present = read_objects(client.read_each([one.key for one in family]))
    if not find_harmful(client, old, family, present, family):
        hint += "; --overwrite takes the deletion back where it stands"
    raise Refused(
        f"Kubernetes is still deleting {ending[0]}",
        hint=hint,
        kind="deletion-under-way",
    )
