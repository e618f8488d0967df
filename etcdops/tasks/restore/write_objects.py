"""Writes objects of Kubernetes so that its controllers leave them there, and then looks
whether they do."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops.errors import OpsError, Refused, reason_lines
from etcdops.formats.etcd.key_format import KeyValue, on_one_line
from etcdops.formats.kubernetes import restore_order
from etcdops.formats.kubernetes.object_selector import target_of
from etcdops.formats.kubernetes.objects import Object, count_of_kind, summary
from etcdops.formats.kubernetes.restore_order import Objects, Relations, is_there
from etcdops.output import count
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import write_keys
from etcdops.tasks.restore.hints import Commands
from etcdops.tasks.restore.plan_objects import (
    WritePlan,
    find_harmful,
    make_plan,
    read_present,
)
from etcdops.tasks.restore.write_keys import KeyDifferences

# Kubernetes begins to empty a namespace 5 s after it has seen its time of deletion.
STAY_SECONDS = 10
NAMES = 20  # of one kind in a line


@dataclass(frozen=True)
class Undo:
    """One run of restore-keys. ``old``: the objects among the keys of ``source``.
    ``asked_for``: the key that the user has named. ``noun``: what messages count."""

    run: Run
    client: KeyClient
    old: Relations
    source: str
    commands: Commands
    asked_for: bytes
    noun: str

    def _plan(self, wanted: Sequence[KeyValue]) -> WritePlan:
        return make_plan(self.client, self.old, wanted, self.asked_for)

    def warn_of_kept(
        self, differences: KeyDifferences, chosen: WritePlan, kept: str, advice: str
    ) -> None:
        """Say what the ``chosen`` plan has ``kept``. Add the ``advice`` to overwrite it
        if that would work, or else why not."""
        if self.old.in_keys(chosen.entries):  # these may come to need what is kept
            advice = "afterwards, the same command says whether they can be replaced"
        plan = self._plan(differences.wanted(overwrite=True))
        replaces = any(entry.changed for entry in plan.entries)
        has_root = all(one.key != self.asked_for for one in plan.left_out)
        works = replaces and has_root and not plan.harmful
        self.run.ui.warn(f"{kept}; {advice}" if works else kept)
        for line in reason_lines(self._refusals(plan.harmful)):
            self.run.ui.line(line)

    def plan(self, wanted: Sequence[KeyValue]) -> WritePlan:
        """Says what will be missing. ``Refused`` if it would harm a present object."""
        plan = self._plan(wanted)
        self._refuse_harm(plan)
        for why, same in _by_value(plan.left_out).items():
            self.run.ui.line(f"left out: {_some(same)}, because {why}")
        for warning in self._warnings(plan):
            self.run.ui.warn(warning)
        return plan

    def _warnings(self, plan: WritePlan) -> Iterator[str]:
        if plan.has_hidden_addresses:
            yield (
                "Services are encrypted or cannot be decoded, so it is unchecked"
                " whether two get the same address or port; to check:"
                " `kubectl get services --all-namespaces`"
            )
        for claim, volume in self.old.volumes(self.old.in_keys(plan.entries)):
            if not is_there(volume, plan.present):
                yield (
                    f"{volume} of {claim} was deleted, probably with its data, which"
                    " etcd does not have; delete the claim, or when the data is in your"
                    f" storage: {self.commands.restore(volume)}"
                )
            elif claim.uid != plan.present[volume.key].claim:
                yield f"{volume} is no longer reserved for {claim}, which may stay Lost"

    def _refusals(self, harmful: Mapping[Object, str]) -> list[Refused]:
        old = self.old
        # The line of a Deployment also has the way out for its ReplicaSet.
        named = [one for one in harmful if not one.is_routine] or list(harmful)
        above = {owner for one in named for owner in old.lineage(one)}
        families = (member for one in above for member in old.family(one))
        volumes = [volume for _, volume in old.volumes(families)]
        present = read_present(self.client, old, [*above, *volumes])
        return [
            Refused(
                f"{one} cannot be replaced: {harmful[one]}",
                hint=self.commands.way_out(one, old, present),
                kind="object-in-use",
            )
            for one in named
        ]

    def _refuse_harm(self, plan: WritePlan) -> None:
        if plan.harmful:
            raise Refused(
                "nothing was written",
                hint="without --overwrite, the present objects stay as they are",
                kind="summary",
                reasons=self._refusals(plan.harmful),
            )

    def carry_out(self, plan: WritePlan, lines: Sequence[str]) -> int:
        """Ask, write, and return how many keys were written. ``OpsError`` unless all
        is there in the end. ``lines``: the plan in words."""
        run = self.run
        entries = plan.entries
        if entries:
            write_keys.confirm(run, entries, lines, self.source, self.noun)
        if run.dry_run or not entries:
            _require_no_errors(_without_address(plan), "nothing was written")
            return 0
        if not run.yes:
            self._refuse_outdated(plan)
        missed = write_keys.write(run, self.client, plan.stages, plan.needs, self.noun)
        errors = [
            *_without_address(plan),
            *self._missed_keys(missed - self.old.objects.keys()),
            *self._missing_objects(entries, missed),
        ]
        written = len(entries) - len(missed)
        _require_no_errors(errors, f"{count(written, self.noun)} written")
        return written

    def _refuse_outdated(self, plan: WritePlan) -> None:
        """The cluster has gone on while the question was open."""
        newer = self._plan(plan.entries)
        self._refuse_harm(newer)
        for one, why in newer.left_out.items():
            raise Refused(
                f"{one} can no longer be restored, because {why}",
                hint=self.commands.again,
                kind="objects-have-changed",
            )

    def _missed_keys(self, keys: Collection[bytes]) -> Iterator[OpsError]:
        if keys:
            first = on_one_line(min(keys), self.commands.in_hex)
            yield OpsError(
                f"{count(len(keys), 'key')} changed in the meantime: kept; the first is"
                f" {first}",
                hint="run the same command again to see them",
            )

    def _missing_objects(
        self, entries: Sequence[KeyValue], missed: Collection[bytes]
    ) -> Iterator[OpsError]:
        """Each object of the plan that is not there when the controllers have acted."""
        old = self.old
        objects = old.in_keys(entries)
        if not objects:
            return
        self.run.ui.step(
            f"Wait {STAY_SECONDS} s, and look whether Kubernetes keeps them"
        )
        time.sleep(STAY_SECONDS)
        present = read_present(self.client, old, objects)
        written = [one for one in objects if one.key not in missed]
        others = {*missed, *self._made_anew_unseen(written, present)}
        gone = [
            one for one in objects if one.key in others or not is_there(one, present)
        ]
        if replaced := set(restore_order.replaced(gone, old, present)):
            self.run.ui.line(f"replaced by their controllers: {summary(replaced)}")
        lost = [one for one in gone if one not in replaced]
        yield from self._ways_back(lost, missed, present)

    def _made_anew_unseen(
        self, written: Sequence[Object], present: Objects
    ) -> Iterator[bytes]:
        """The keys of the opaque objects that were deleted and made anew, which no
        UID shows. One that was only changed may have got no more than a label."""
        pairs = ((one, present.get(one.key, one)) for one in written)
        changed = [now for one, now in pairs if now.digest != one.digest]
        created = self.client.created([now.key for now in changed])
        for now in changed:
            if created.get(now.key) == now.revision:
                yield now.key
            else:
                self.run.ui.warn(
                    f"{now} was restored, and then changed; check its data"
                )

    def _ways_back(
        self, lost: Sequence[Object], missed: Collection[bytes], present: Objects
    ) -> Iterator[OpsError]:
        commands = self.commands
        staying = {key: now for key, now in present.items() if not now.deletion}
        harmful = find_harmful(self.client, self.old, lost, staying)
        yield from self._refusals(harmful)
        for one in lost:
            if one.key in staying and one not in harmful:
                yield OpsError(
                    f"{one} is not restored: a controller or a person was faster",
                    hint=commands.replace(one),
                )
        absent = [one for one in lost if one.key not in staying]
        if skipped := [one for one in absent if one.key in missed]:
            yield OpsError(f"not written: {_some(skipped)}", hint=commands.again)
        if deleted := [one for one in absent if one.key not in missed]:
            why = restore_order.why_gone(deleted[0], self.old, present)
            yield OpsError(
                f"Kubernetes has deleted {summary(deleted)} again; the first,"
                f" {deleted[0]}, because {why}",
                hint=(
                    "to find the command for the whole deletion: `inv snapshot.changes`"
                ),
            )


def refuse_without(root: Object, plan: WritePlan) -> None:
    """``Refused`` if the plan lacks the very object that was asked for."""
    if why := plan.taken.get(root):
        raise Refused(
            f"{root} cannot be restored: {why}",
            hint=_way_to_new_address(root),
            kind="service-address-taken",
        )
    if why := plan.left_out.get(root):
        raise Refused(
            f"Kubernetes would delete {root} again, because {why}",
            hint="restore that instead; to find the command: `inv snapshot.changes`",
            kind="owner-is-deleted",
        )


def refuse_without_namespace(old: Relations, plan: WritePlan) -> None:
    """A prefix may leave out the deleted namespace of an object. The API server changes
    nothing in there, so an object with a finalizer could not even be deleted again."""
    for one in plan.left_out:
        namespace = restore_order.deleted_container(one, old, old.objects, plan.present)
        if namespace and not one.deletion:
            raise Refused(
                f"{one} cannot be restored, because {namespace} is deleted",
                hint=f"restore that first: `inv restore-keys {namespace.flags}`",
                kind="owner-is-deleted",
            )


def _way_to_new_address(one: Object) -> str:
    if one.kind == "Node":
        return "restart its kubelet, which registers it again"
    return "kubectl apply its manifest again, without that address or port"


def _without_address(plan: WritePlan) -> list[OpsError]:
    return [
        OpsError(f"{one} cannot be restored: {why}", hint=_way_to_new_address(one))
        for one, why in plan.taken.items()
    ]


def _require_no_errors(errors: Sequence[OpsError], done: str) -> None:
    if errors:
        raise OpsError(f"the restore is not complete: {done}", reasons=errors)


def require_none_was_dying(left_out: Iterable[Object], source: str) -> None:
    """``OpsError`` if the time was too late for an object that somebody misses."""
    for one in left_out:
        if one.deletion and not one.is_routine:
            raise OpsError(
                f"{one} is not restored: in {source}, it is being deleted already",
                hint=(
                    "to find the time before:"
                    f" `inv restore-keys {target_of(one).flags}`"
                ),
            )


def by_kind(objects: Iterable[Object]) -> list[str]:
    """A line for each kind, such as '2 Services: shop/db, shop/web'."""
    kinds = _by_value({one: one.kind for one in objects})
    return [
        f"{count_of_kind(len(same), kind)}: {names(same)}"
        for kind, same in sorted(kinds.items())
    ]


def names(objects: Collection[Object]) -> str:
    shown = sorted(one.full_name for one in objects)[:NAMES]
    more = len(objects) - len(shown)
    return ", ".join(shown) + (f" and {more:,} more" if more else "")


def _some(objects: Sequence[Object]) -> str:
    return str(objects[0]) if len(objects) == 1 else summary(objects)


def _by_value(texts: Mapping[Object, str]) -> dict[str, list[Object]]:
    objects = defaultdict(list)
    for one, text in texts.items():
        objects[text].append(one)
    return objects
