"""Write restored keys and Kubernetes objects, and verify that the objects survive.

Controllers react to each write and may delete or replace a restored object, so the
objects are read back after a delay. An object is called opaque if its value is
encrypted or cannot be decoded.
"""

import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops.errors import OpsError, Refused, reason_lines
from etcdops.formats.etcd.key_format import KeyValue, to_single_line
from etcdops.formats.kubernetes import restore_order
from etcdops.formats.kubernetes.object_selector import selector_for
from etcdops.formats.kubernetes.objects import KubernetesObject, count_of_kind, summary
from etcdops.formats.kubernetes.restore_order import ObjectGraph, Objects, is_live
from etcdops.output import count
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore_keys import write_keys
from etcdops.tasks.restore_keys.hints import RestoreHints
from etcdops.tasks.restore_keys.plan_objects import (
    WritePlan,
    find_harmful,
    make_plan,
    read_current,
)
from etcdops.tasks.restore_keys.write_keys import KeyDifferences

# Kubernetes starts emptying a namespace 5 s after it sees the deletion timestamp.
SETTLE_SECONDS = 10
MAX_NAMES = 20  # per kind, in one line of output


@dataclass(frozen=True)
class KeyRestorer:
    """One run of restore-keys.

    Attributes:
        old: The Kubernetes objects among the old keys.
        source: A description of where the old keys come from, for messages.
        root_key: The key that the user requested.
        noun: What messages count: "key" or "object".
    """

    run: Run
    client: KeyClient
    old: ObjectGraph
    source: str
    commands: RestoreHints
    root_key: bytes
    noun: str

    def _plan(self, wanted: Sequence[KeyValue]) -> WritePlan:
        return make_plan(self.client, self.old, wanted, self.root_key)

    def report_kept(
        self, differences: KeyDifferences, chosen: WritePlan, kept: str, advice: str
    ) -> None:
        """Report that the ``chosen`` plan does not overwrite the changed keys.

        ``kept`` is the warning. Append ``advice`` if overwriting would work, and list
        any objects that it would harm. Raise ``Refused`` if the plan writes nothing.
        """
        if self.old.in_keys(chosen.entries):  # restored objects may depend on the kept
            advice = (
                "afterward, run the same command again to see whether they can be"
                " replaced"
            )
        plan = self._plan(differences.wanted(overwrite=True))
        replaces = any(entry.changed for entry in plan.entries)
        has_root = all(k8s_object.key != self.root_key for k8s_object in plan.left_out)
        works = replaces and has_root and not plan.harmful
        self.run.ui.warn(f"{kept}; {advice}" if works else kept)
        for line in reason_lines(self._refusals(plan.harmful)):
            self.run.ui.line(line)
        if not chosen.entries:
            hint = f"to replace the current values: {self.commands.overwrite}"
            raise nothing_restored("existing keys are kept", hint if works else "")

    def plan(self, wanted: Sequence[KeyValue]) -> WritePlan:
        """Return the write plan and report what it omits.

        Raise ``Refused`` if it would harm an existing object.
        """
        plan = self._plan(wanted)
        self._refuse_harm(plan)
        for why, group in _group_by_value(plan.left_out).items():
            self.run.ui.line(f"skipped {_describe_objects(group)} because {why}")
        for warning in self._warnings(plan):
            self.run.ui.warn(warning)
        return plan

    def _warnings(self, plan: WritePlan) -> Iterator[str]:
        if plan.has_hidden_addresses:
            yield (
                "could not check for duplicate addresses or ports, because Services"
                " are encrypted or cannot be decoded; to check:"
                " `kubectl get services --all-namespaces`"
            )
        for claim, volume in self.old.volumes(self.old.in_keys(plan.entries)):
            if not is_live(volume, plan.present):
                yield (
                    f"{volume} of {claim} was deleted, probably with its data, which"
                    " is not stored in etcd, so the claim stays Lost; if the data is in"
                    f" your storage: {self.commands.restore(volume)}"
                )
            elif claim.uid != plan.present[volume.key].claim:
                yield f"{volume} is no longer reserved for {claim}, which may stay Lost"

    def _refusals(self, harmful: Mapping[KubernetesObject, str]) -> list[Refused]:
        old = self.old
        # The hint for a Deployment also covers its ReplicaSet, so skip such objects.
        named = [
            k8s_object for k8s_object in harmful if not k8s_object.is_routine
        ] or list(harmful)
        ancestors = {owner for k8s_object in named for owner in old.lineage(k8s_object)}
        families = (
            member for k8s_object in ancestors for member in old.family(k8s_object)
        )
        volumes = [volume for _, volume in old.volumes(families)]
        present = read_current(self.client, old, [*ancestors, *volumes])
        return [
            Refused(
                f"{k8s_object} cannot be replaced: {harmful[k8s_object]}",
                hint=self.commands.conflict_hint(k8s_object, old, present),
                kind="object-in-use",
            )
            for k8s_object in named
        ]

    def _refuse_harm(self, plan: WritePlan) -> None:
        if plan.harmful:
            raise Refused(
                "nothing was written",
                hint="without --overwrite, the existing objects are left unchanged",
                kind="summary",
                reasons=self._refusals(plan.harmful),
            )

    def carry_out(self, plan: WritePlan, lines: Sequence[str]) -> int:
        """Confirm and execute the plan, and return the number of keys written.

        ``lines`` describes the plan for the operator. Raise ``OpsError`` if anything is
        still missing afterward.
        """
        run = self.run
        entries = plan.entries
        if entries:
            write_keys.confirm(run, entries, lines, self.source, self.noun)
        if run.dry_run or not entries:
            _require_no_errors(_address_conflict_errors(plan), "nothing was written")
            return 0
        if not run.yes:
            self._refuse_stale_plan(plan)
        missed = write_keys.write(run, self.client, plan.stages, plan.needs, self.noun)
        errors = [
            *_address_conflict_errors(plan),
            *self._missed_keys(missed - self.old.objects.keys()),
            *self._missing_objects(entries, missed),
        ]
        written = len(entries) - len(missed)
        _require_no_errors(errors, f"{count(written, self.noun)} written")
        return written

    def _refuse_stale_plan(self, plan: WritePlan) -> None:
        """Refuse if the cluster changed during the prompt and invalidated the plan."""
        newer = self._plan(plan.entries)
        self._refuse_harm(newer)
        for k8s_object, why in newer.left_out.items():
            raise Refused(
                f"{k8s_object} can no longer be restored, because {why}",
                hint=self.commands.again,
                kind="objects-have-changed",
            )

    def _missed_keys(self, keys: Collection[bytes]) -> Iterator[OpsError]:
        if keys:
            first = to_single_line(min(keys), self.commands.in_hex)
            yield OpsError(
                f"skipped {count(len(keys), 'key')} that changed during the restore;"
                f" the first is {first}",
                hint="run the same command again to see them",
            )

    def _missing_objects(
        self, entries: Sequence[KeyValue], missed: Collection[bytes]
    ) -> Iterator[OpsError]:
        """Wait for the controllers, then yield errors for objects that are missing."""
        old = self.old
        objects = old.in_keys(entries)
        if not objects:
            return
        self.run.ui.step(
            f"Wait {SETTLE_SECONDS} s and check that Kubernetes keeps the objects"
        )
        time.sleep(SETTLE_SECONDS)
        present = read_current(self.client, old, objects)
        written = [k8s_object for k8s_object in objects if k8s_object.key not in missed]
        others = {*missed, *self._recreated_opaque_keys(written, present)}
        gone = [
            k8s_object
            for k8s_object in objects
            if k8s_object.key in others or not is_live(k8s_object, present)
        ]
        if replaced := set(restore_order.replaced(gone, old, present)):
            self.run.ui.line(f"replaced by their controllers: {summary(replaced)}")
        lost = [k8s_object for k8s_object in gone if k8s_object not in replaced]
        yield from self._lost_object_errors(lost, missed, present)

    def _recreated_opaque_keys(
        self, written: Sequence[KubernetesObject], present: Objects
    ) -> Iterator[bytes]:
        """Yield the keys of opaque objects that were deleted and recreated.

        Their UIDs are unreadable, so the create revision is used instead. An object
        that was merely modified only gets a warning, since the change may be just a
        label.
        """
        pairs = (
            (k8s_object, present.get(k8s_object.key, k8s_object))
            for k8s_object in written
        )
        changed = [
            current
            for k8s_object, current in pairs
            if current.digest != k8s_object.digest
        ]
        created = self.client.created([current.key for current in changed])
        for current in changed:
            if created.get(current.key) == current.revision:
                yield current.key
            else:
                self.run.ui.warn(
                    f"{current} was restored but then modified; check its data"
                )

    def _lost_object_errors(
        self,
        lost: Sequence[KubernetesObject],
        missed: Collection[bytes],
        present: Objects,
    ) -> Iterator[OpsError]:
        commands = self.commands
        staying = {
            key: current for key, current in present.items() if not current.deletion
        }
        harmful = find_harmful(self.client, self.old, lost, staying)
        yield from self._refusals(harmful)
        for k8s_object in lost:
            if k8s_object.key in staying and k8s_object not in harmful:
                yield OpsError(
                    f"{k8s_object} was not restored: a controller or a user wrote it"
                    " concurrently",
                    hint=commands.replace(k8s_object),
                )
        absent = [k8s_object for k8s_object in lost if k8s_object.key not in staying]
        if skipped := [k8s_object for k8s_object in absent if k8s_object.key in missed]:
            yield OpsError(
                f"not written: {_describe_objects(skipped)}", hint=commands.again
            )
        if deleted := [
            k8s_object for k8s_object in absent if k8s_object.key not in missed
        ]:
            why = restore_order.why_gone(deleted[0], self.old, present)
            yield OpsError(
                f"Kubernetes deleted {summary(deleted)} again; the first,"
                f" {deleted[0]}, was deleted because {why}",
                hint=(
                    "to find the command that undoes the entire deletion:"
                    " `inv snapshot.changes`"
                ),
            )


def nothing_restored(why: str, hint: str = "") -> Refused:
    return Refused(
        f"no key was restored, because {why}", hint=hint, kind="all-keys-kept"
    )


def refuse_if_root_omitted(root: KubernetesObject, plan: WritePlan) -> None:
    """Raise ``Refused`` if the plan omits the very object that was requested."""
    if why := plan.taken.get(root):
        raise Refused(
            f"{root} cannot be restored: {why}",
            hint=_address_conflict_hint(root),
            kind="service-address-taken",
        )
    if why := plan.left_out.get(root):
        raise Refused(
            f"Kubernetes would delete {root} again, because {why}",
            hint="restore that instead; to find the command: `inv snapshot.changes`",
            kind="owner-is-deleted",
        )


def refuse_without_namespace(old: ObjectGraph, plan: WritePlan) -> None:
    """Raise ``Refused`` if an object's namespace is deleted and is not being restored.

    A prefix can select an object without its namespace. The API server rejects changes
    in a missing namespace, so an object with a finalizer could not even be deleted.
    """
    for k8s_object in plan.left_out:
        namespace = restore_order.deleted_container(
            k8s_object, old, old.objects, plan.present
        )
        if namespace and not k8s_object.deletion:
            raise Refused(
                f"{k8s_object} cannot be restored, because {namespace} is deleted",
                hint=f"restore that first: `inv restore-keys {namespace.flags}`",
                kind="owner-is-deleted",
            )


def _address_conflict_hint(k8s_object: KubernetesObject) -> str:
    if k8s_object.kind == "Node":
        return "restart its kubelet, which registers it again"
    return "kubectl apply its manifest again, without that address or port"


def _address_conflict_errors(plan: WritePlan) -> list[OpsError]:
    return [
        OpsError(
            f"{k8s_object} cannot be restored: {why}",
            hint=_address_conflict_hint(k8s_object),
        )
        for k8s_object, why in plan.taken.items()
    ]


def _require_no_errors(errors: Sequence[OpsError], done: str) -> None:
    if errors:
        raise OpsError(f"the restore is incomplete: {done}", reasons=errors)


def require_none_terminating(left_out: Iterable[KubernetesObject], source: str) -> None:
    """Raise ``OpsError`` if an object was already being deleted in ``source``.

    Objects that controllers routinely replace are ignored.
    """
    for k8s_object in left_out:
        if k8s_object.deletion and not k8s_object.is_routine:
            raise OpsError(
                f"{k8s_object} was not restored: it was already being deleted in"
                f" {source}",
                hint=(
                    "to restore it from before the deletion:"
                    f" `inv restore-keys {selector_for(k8s_object).flags}`"
                ),
            )


def by_kind(objects: Iterable[KubernetesObject]) -> list[str]:
    """Return one line per kind, such as '2 Services: shop/db, shop/web'."""
    kinds = _group_by_value({k8s_object: k8s_object.kind for k8s_object in objects})
    return [
        f"{count_of_kind(len(group), kind)}: {names(group)}"
        for kind, group in sorted(kinds.items())
    ]


def names(objects: Collection[KubernetesObject]) -> str:
    shown = sorted(k8s_object.full_name for k8s_object in objects)[:MAX_NAMES]
    more = len(objects) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "")


def _describe_objects(objects: Sequence[KubernetesObject]) -> str:
    return str(objects[0]) if len(objects) == 1 else summary(objects)


def _group_by_value(
    texts: Mapping[KubernetesObject, str],
) -> dict[str, list[KubernetesObject]]:
    objects = defaultdict(list)
    for k8s_object, text in texts.items():
        objects[text].append(k8s_object)
    return objects
