"""Compares old keys with the present ones, and writes them unless somebody else changes
them in the meantime."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from etcdops.errors import HostsFailed, OpsError, extended
from etcdops.etcd.key_format import KeyValue, request, unchanged_since
from etcdops.keys.key_client import BATCH, KeyClient
from etcdops.output import count
from etcdops.runs.effects import OldValues
from etcdops.runs.run import Run

BATCH_SIZE = 512 << 10  # bytes in one transaction; etcd allows 1.5 MiB
PAUSE = 1.0  # seconds between two stages, in which those who watch see the first


@dataclass(frozen=True)
class KeyDifferences:
    """How old keys differ from the present ones.

    Keys that exist only now are not in it. ``missing`` and ``changed`` have the old
    values, each with the revision that the key has now; 0 for none. ``leased``: how
    many had a lease, or have another value and a lease now, which would be lost with
    the old value.
    """

    missing: Sequence[KeyValue]
    changed: Sequence[KeyValue]
    same: int
    leased: int = 0

    def __str__(self) -> str:
        parts = {
            "missing now": len(self.missing),
            "with another value now": len(self.changed),
            "the same": self.same,
            "with a lease: ignored, because only its application can renew it": (
                self.leased
            ),
        }
        return ", ".join(f"{number} {what}" for what, number in parts.items() if number)

    def wanted(self, *, overwrite: bool) -> list[KeyValue]:
        return [*self.missing, *(self.changed if overwrite else ())]


def compare(old: Collection[KeyValue], present: Iterable[KeyValue]) -> KeyDifferences:
    """What has happened to the ``old`` keys."""
    missing = {entry.key: entry for entry in old if not entry.lease}
    leased = len(old) - len(missing)
    changed = []
    same = 0
    for now in present:
        before = missing.pop(now.key, None)
        if before is None:
            continue
        if before.value == now.value:
            same += 1
        elif now.lease:
            leased += 1
        else:
            changed.append(before._replace(changed=now.changed))
    return KeyDifferences(
        [missing[key]._replace(changed=0) for key in sorted(missing)],
        changed,
        same,
        leased,
    )


def confirm_and_write(
    run: Run,
    client: KeyClient,
    stages: Sequence[Sequence[KeyValue]],
    plan: Sequence[str],
    source: str,
    noun: str = "key",
) -> list[KeyValue]:
    """Write the keys of one stage after the other, and return those that nobody else
    has changed first. A dry run prints the ``plan`` instead."""
    wanted = [entry for stage in stages for entry in stage]
    run.announce(OldValues(frozenset(entry.key for entry in wanted)))
    if run.dry_run:
        for line in plan:
            run.ui.data(line)
        return []
    total = count(len(wanted), noun)
    replaced = sum(1 for entry in wanted if entry.changed)
    also = f", and replaces the value of {replaced} of them" if replaced else ""
    run.confirm(f"This writes {total} of {source}{also}")
    run.record_plan(plan)
    written: list[KeyValue] = []
    for number, stage in enumerate(stages):
        time.sleep(PAUSE if number else 0)
        for batch in batches(stage):
            run.interrupts.progress = f"{len(written)} of {total} restored"
            try:
                written += _write(client, batch)
            except OpsError as error:
                way = "" if isinstance(error, HostsFailed) else error.hint
                hint = f"{way or 'inv status'}; then run the same command again"
                raise extended(error, run.interrupts.progress, hint=hint) from None
    run.interrupts.progress = f"{len(written)} of {total} restored"
    if kept := len(wanted) - len(written):
        run.ui.warn(
            f"{count(kept, noun)} changed in the meantime: kept; run the same command"
            " again to see them"
        )
    return written


def batches(keys: Iterable[KeyValue]) -> Iterator[list[KeyValue]]:
    """``keys`` in groups that fit into one transaction of etcd."""
    batch: list[KeyValue] = []
    size = 0
    for key in keys:
        if batch and (len(batch) == BATCH or size + key.size > BATCH_SIZE):
            yield batch
            batch = []
            size = 0
        batch.append(key)
        size += key.size
    if batch:
        yield batch


def _write(client: KeyClient, batch: Sequence[KeyValue]) -> list[KeyValue]:
    """Write the keys that nobody has changed in the meantime, and return them."""
    requests = [request("put", key.key, key.value) for key in batch]
    if client.send_all(
        requests, [unchanged_since(key.changed, key.key) for key in batch]
    ):
        return list(batch)
    if len(batch) == 1:
        return []
    middle = len(batch) // 2
    return _write(client, batch[:middle]) + _write(client, batch[middle:])
