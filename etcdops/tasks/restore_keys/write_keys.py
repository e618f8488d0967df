"""Compare old keys with current ones, and write them back with compare-and-swap.

A key that a client changes after the comparison is not overwritten.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops.errors import HostsFailed, OpsError, extend_error
from etcdops.formats.etcd.key_format import KeyValue, request, unchanged_since
from etcdops.output import count
from etcdops.remote.cluster.key_client import BATCH, KeyClient
from etcdops.remote.runs.client_impact import OldValues
from etcdops.remote.runs.run import Run

BATCH_SIZE = 512 << 10  # bytes in one transaction; etcd allows 1.5 MiB
# Seconds between stages, so that watchers see one stage before the next is written.
STAGE_INTERVAL = 1.0

Stage = Sequence[Sequence[KeyValue]]  # groups of keys to write in one transaction each


@dataclass(frozen=True)
class KeyDifferences:
    """The differences between the old keys and the current ones.

    Attributes:
        missing: The old entries whose key no longer exists, with revision 0.
        changed: The old entries whose key has a different value, each with the key's
            current revision.
        same: The number of unchanged keys.
        leased: The number of keys that are skipped because they had a lease, or because
            they now have a different value and a lease that a write would detach.
        newer: The number of keys that exist only in the cluster, which are kept.
    """

    missing: Sequence[KeyValue]
    changed: Sequence[KeyValue]
    same: int
    leased: int = 0
    newer: int = 0

    def __str__(self) -> str:
        parts = {
            "missing": len(self.missing),
            "with a different value": len(self.changed),
            "unchanged": self.same,
            "with a lease (skipped, because only the application can renew it)": (
                self.leased
            ),
        }
        text = ", ".join(f"{number} {what}" for what, number in parts.items() if number)
        if self.newer:
            text += f"; the cluster also has {self.newer} newer (kept)"
        return text

    def wanted(self, *, overwrite: bool) -> list[KeyValue]:
        return [*self.missing, *(self.changed if overwrite else ())]


def compare(old: Collection[KeyValue], current: Iterable[KeyValue]) -> KeyDifferences:
    """Classify the ``old`` keys by comparing them with the ``current`` ones."""
    missing = {entry.key: entry for entry in old if not entry.lease}
    had_lease = {entry.key for entry in old if entry.lease}
    leased = len(had_lease)
    changed = []
    same = 0
    newer = 0
    for current_entry in current:
        before = missing.pop(current_entry.key, None)
        if before is None:
            if current_entry.key not in had_lease:
                newer += 1
            continue
        if before.value == current_entry.value:
            same += 1
        elif current_entry.lease:
            leased += 1
        else:
            changed.append(before._replace(changed=current_entry.changed))
    return KeyDifferences(
        [missing[key]._replace(changed=0) for key in sorted(missing)],
        changed,
        same,
        leased,
        newer,
    )


def confirm(
    run: Run, wanted: Sequence[KeyValue], plan: Sequence[str], source: str, noun: str
) -> None:
    """Ask for confirmation to write these keys, or print ``plan`` in a dry run."""
    run.announce(OldValues(frozenset(entry.key for entry in wanted)))
    if run.dry_run:
        for line in plan:
            run.ui.data(line)
        return
    replaced = sum(1 for entry in wanted if entry.changed)
    also = f" and overwrites {replaced} of them" if replaced else ""
    run.confirm(f"This writes {count(len(wanted), noun)} from {source}{also}")
    run.record_plan(plan)


def write(
    run: Run,
    client: KeyClient,
    stages: Sequence[Stage],
    needs: Mapping[bytes, set[bytes]],
    noun: str,
) -> set[bytes]:
    """Write the stages in order, and return the keys that were skipped.

    A key is skipped if a client changed it first, or if a key that it needs was
    skipped.
    """
    total = count(sum(len(group) for stage in stages for group in stage), noun)
    missed: set[bytes] = set()
    tried = 0
    run.interrupts.progress = f"0 of {total} restored"
    for number, stage in enumerate(stages):
        time.sleep(STAGE_INTERVAL if number else 0)  # let watchers catch up
        for batch in batches(stage):
            try:
                _write(client, batch, needs, missed)
            except OpsError as error:
                error_hint = "" if isinstance(error, HostsFailed) else error.hint
                hint = (
                    f"{error_hint or '`inv status`'}; then run the same command again"
                )
                raise extend_error(error, run.interrupts.progress, hint=hint) from None
            tried += len(batch)
            run.interrupts.progress = f"{tried - len(missed)} of {total} restored"
    return missed


def batches(stage: Stage) -> Iterator[list[KeyValue]]:
    """Yield the keys for each etcd transaction.

    A group is split only if it is too large for a single transaction.
    """
    batch: list[KeyValue] = []
    size = 0
    for group in stage:
        for number, key in enumerate(group):
            pending = [key] if number else group
            is_too_large = (
                size + sum(pending_key.size for pending_key in pending) > BATCH_SIZE
            )
            if batch and (is_too_large or len(batch) + len(pending) > BATCH):
                yield batch
                batch = []
                size = 0
            batch.append(key)
            size += key.size
    if batch:
        yield batch


def _write(
    client: KeyClient,
    batch: Sequence[KeyValue],
    needs: Mapping[bytes, set[bytes]],
    missed: set[bytes],
) -> None:
    """Write the keys that are still unchanged, and add the others to ``missed``.

    A failed transaction is bisected to find the conflicting keys.
    """
    for key in batch:
        if not missed.isdisjoint(needs.get(key.key, ())):
            missed.add(key.key)
    batch = [key for key in batch if key.key not in missed]
    requests = [request("put", key.key, key.value) for key in batch]
    conditions = [unchanged_since(key.changed, key.key) for key in batch]
    if not batch or client.send_all(requests, conditions):
        return
    if len(batch) == 1:
        missed.add(batch[0].key)
        return
    middle = len(batch) // 2
    _write(client, batch[:middle], needs, missed)
    _write(client, batch[middle:], needs, missed)
