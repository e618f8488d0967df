"""Writes objects of Kubernetes so that its controllers leave them there, and then looks
whether they do."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from etcdops.errors import OpsError
from etcdops.etcd.key_format import KeyValue
from etcdops.keys.key_client import KeyClient
from etcdops.kubernetes import way_back
from etcdops.kubernetes.keys import container_keys
from etcdops.kubernetes.objects import Object, count_of_kind, read_objects, summary
from etcdops.kubernetes.target import target_of
from etcdops.kubernetes.way_back import Objects, Relations, is_there
from etcdops.runs.run import Run

# Kubernetes begins to empty a namespace 5 s after it has seen its time of deletion.
STAY_SECONDS = 10
NAMES = 20  # of one kind in a line


def read_present(
    client: KeyClient, old: Relations, objects: Iterable[Object]
) -> Objects:
    """What is now in the keys of these objects, and of those that they depend on."""
    keys = set()
    for one in objects:
        keys |= {one.key, *container_keys(one.place)}
        keys |= {owner.key for owner in old.owners(one)}
    return read_objects(client.read_each(sorted(keys)))


def plan_stages(
    run: Run,
    client: KeyClient,
    old: Relations,
    wanted: Sequence[KeyValue],
    asked_for: bytes = b"",
) -> tuple[list[list[KeyValue]], dict[Object, str]]:
    """The ``wanted`` keys in the order to write them, and the objects that are left out
    with the reason. Says what will be missing."""
    entries = {entry.key: entry for entry in wanted}
    objects = [old.objects[key] for key in entries if key in old.objects]
    volumes = old.volumes(objects)
    present = read_present(client, old, [*objects, *(volume for _, volume in volumes)])
    left_out = way_back.left_out(old, objects, present, asked_for)
    for why, same in _by_value(left_out).items():
        run.ui.line(f"left out: {_some(same)}, because {why}")
    for claim, volume in volumes:
        if claim not in left_out and not is_there(volume, present):
            run.ui.warn(
                f"{volume} of {claim} was deleted, probably with its data, which etcd"
                " does not have; restore it from your storage, or delete the claim"
            )
    coming = [one for one in objects if one not in left_out]
    stages = [
        [entry for entry in wanted if entry.key not in old.objects],
        *(
            [entries[one.key] for one in stage]
            for stage in way_back.stages(old, coming, present)
        ),
    ]
    return [stage for stage in stages if stage], left_out


def require_they_stay(
    run: Run, client: KeyClient, old: Relations, written: Iterable[KeyValue]
) -> None:
    """``OpsError`` if Kubernetes deletes some of the objects that were just written."""
    objects = [old.objects[entry.key] for entry in written if entry.key in old.objects]
    if not objects:
        return
    run.ui.step(f"Wait {STAY_SECONDS} s, and look whether Kubernetes keeps them")
    time.sleep(STAY_SECONDS)
    present = read_present(client, old, objects)
    gone = [one for one in objects if not is_there(one, present)]
    if replaced := way_back.replaced(gone, old, present):
        run.ui.line(f"replaced by their controllers: {summary(replaced)}")
    if lost := [one for one in gone if one not in replaced]:
        why = way_back.why_gone(lost[0], old, present)
        raise OpsError(
            f"Kubernetes has deleted {summary(lost)} again; the first, {lost[0]},"
            f" because {why}",
            hint="inv snapshot.changes names the command for the whole deletion",
        )


def require_none_was_dying(left_out: Iterable[Object], source: str) -> None:
    """``OpsError`` if the moment was too late for an object that somebody misses."""
    for one in left_out:
        if one.deletion and not one.is_routine:
            raise OpsError(
                f"{one} is not restored: in {source}, it is being deleted already",
                hint=f"inv restore-keys {target_of(one).flags} finds the moment before",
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
