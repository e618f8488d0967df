"""restore-keys: brings back keys that were deleted or changed, while the cluster
serves."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from etcdops.backup.stored import parse_stored
from etcdops.errors import HostsFailed, OpsError, UsageError, extended
from etcdops.etcd.key_format import (
    KeyValue,
    on_one_line,
    parse_key,
    range_end,
    request,
    that_begins_with,
    unchanged_since,
)
from etcdops.keys.key_client import KeyClient
from etcdops.output import count
from etcdops.past.before_deletion import last_revision_with
from etcdops.past.past_keys import (
    ELSEWHERE,
    read_backup,
    read_document,
    read_history,
)
from etcdops.past.wanted_moment import AtRevision, parse_wanted
from etcdops.runs.run import Run

BATCH = 100  # keys in one transaction; etcd allows 128
BATCH_SIZE = 512 << 10  # their bytes; etcd allows 1.5 MiB
SHOWN = 100  # keys in the plan


@dataclass(frozen=True)
class Selection:
    """The keys that begin with ``start``, or only the key ``start``; in their new
    names, ``target`` stands instead."""

    start: bytes
    target: bytes
    exact: bool
    in_hex: bool

    def __str__(self) -> str:
        """The words behind 'no key' in a message."""
        if self.exact:
            return f" {on_one_line(self.start, self.in_hex)}"
        return that_begins_with(self.start, self.in_hex)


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


def restore_keys(
    run: Run,
    prefix: str,
    which: str | None,
    *,
    at: str | None,
    revision: str | None,
    to: str | None,
    exact: bool,
    overwrite: bool,
    in_hex: bool,
    raw: bool = False,
) -> None:
    """Write the keys that begin with ``prefix`` as they were in a backup.

    ``at`` and ``revision``: as they were at an earlier moment. Without a backup
    ``which``, a revision is read from the running cluster. ``to`` replaces the prefix
    in the names that are written. A key that exists with another value stays, unless
    ``overwrite`` is set. ``exact``: only the key ``prefix`` itself.
    """
    start = parse_key(prefix, in_hex)
    stored = None if which is None else parse_stored(which, raw=raw)
    if to == "":
        raise UsageError(
            "--to is empty",
            hint="to write the keys under their own names, leave it out",
        )
    target = parse_key(to, in_hex) if to else start
    wanted = parse_wanted(run, stored, at, revision)
    client = KeyClient(run)
    old = None
    elsewhere = ELSEWHERE
    if isinstance(wanted, AtRevision) and not stored:
        source = f"revision {wanted.revision}"
        run.ui.step(f"Read the keys at {source}")
        old = read_history(client, start, wanted.revision)
    elif which and which.endswith(".json"):
        if wanted:
            raise UsageError(
                f"{which} has the keys of one moment only",
                hint="leave out --at and --revision, or name a backup",
            )
        source = which
        old = read_document(Path(which), in_hex)
        old = {key: entry for key, entry in old.items() if key.startswith(start)}
    if old is None:
        source, old, elsewhere = read_backup(
            run, client.cluster_id(), wanted or stored, start
        )
    selection = Selection(start, target, exact, in_hex)
    run.ui.step("Compare them with the cluster")
    differences = _look(run, client, selection, source, old, elsewhere)
    if differences.missing and {which, wanted, to} == {None}:
        last, newer = _before_deletion(client, start, differences.missing)
        if newer:
            source = f"revision {last} (right before they were deleted)"
            differences = _look(run, client, selection, source, newer, elsewhere)
        else:
            run.ui.warn(
                f"{source} has nothing that was written later, and the cluster no"
                " longer has these keys in its history; --at=10m takes them from ten"
                " minutes ago"
            )
    if not differences.missing and not differences.changed:
        run.ui.line(f"if keys are missing, they were deleted before that; {elsewhere}")
    _restore(run, client, differences, source, overwrite=overwrite, in_hex=in_hex)


def _look(
    run: Run,
    client: KeyClient,
    selection: Selection,
    source: str,
    old: Mapping[bytes, KeyValue],
    elsewhere: str,
) -> KeyDifferences:
    """Compare the ``old`` keys with the present ones, and say how they differ."""
    start = selection.start
    target = selection.target
    if selection.exact:
        old = {key: entry for key, entry in old.items() if key == start}
    if not old:
        raise OpsError(f"{source} has no key{selection}", hint=elsewhere)
    renamed = [
        entry._replace(key=target + key.removeprefix(start))
        for key, entry in old.items()
    ]
    differences = compare(renamed, client.read(target or b"\0", range_end(target)))
    run.ui.line(f"{source} has {count(len(old), 'key')}: {_describe(differences)}")
    return differences


def _before_deletion(
    client: KeyClient, prefix: bytes, missing: Sequence[KeyValue]
) -> tuple[int, dict[bytes, KeyValue] | None]:
    """The revision right before the ``missing`` keys were deleted, and the keys at that
    time; None if the cluster has dropped that history."""
    names = [key.key for key in missing]
    begin = max(key.changed for key in missing)
    revision = last_revision_with(client, names, begin)
    keys = read_history(client, prefix, revision)
    # a restore in between may have brought them back
    return revision, keys if keys and keys.keys() >= {*names} else None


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


def _describe(differences: KeyDifferences) -> str:
    parts = {
        "missing now": len(differences.missing),
        "with another value now": len(differences.changed),
        "the same": differences.same,
        "with a lease: ignored, because only its application can renew it": (
            differences.leased
        ),
    }
    return ", ".join(f"{number} {what}" for what, number in parts.items() if number)


def _restore(
    run: Run,
    client: KeyClient,
    differences: KeyDifferences,
    source: str,
    *,
    overwrite: bool,
    in_hex: bool,
) -> None:
    wanted = [*differences.missing, *(differences.changed if overwrite else ())]
    if differences.changed and not overwrite:
        run.ui.warn(
            f"{count(len(differences.changed), 'key')} with another value: kept;"
            f" --overwrite writes that of {source}; inv snapshot.changes KEY names"
            " later ones"
        )
    if not wanted:
        run.ui.result("nothing to do")
        return
    plan = [
        f"{on_one_line(key.key, in_hex)} "
        f" {'another value' if key.changed else 'missing'}"
        for key in wanted[:SHOWN]
    ]
    if len(wanted) > SHOWN:
        plan.append(f"... and {len(wanted) - SHOWN} more")
    if run.dry_run:
        for line in plan:
            run.ui.data(line)
        return
    replaced = len(wanted) - len(differences.missing)
    also = f", and replaces the value of {replaced} of them" if replaced else ""
    run.confirm(f"This writes {count(len(wanted), 'key')} of {source}{also}")
    run.record_plan(plan)
    restored = 0
    for batch in batches(wanted):
        run.interrupts.progress = f"{restored} of {count(len(wanted), 'key')} restored"
        try:
            restored += _write(client, batch)
        except OpsError as error:
            way = "" if isinstance(error, HostsFailed) else error.hint
            hint = f"{way or 'inv status'}; then run the same command again"
            raise extended(error, run.interrupts.progress, hint=hint) from None
    run.ui.result(f"{count(restored, 'key')} restored")
    if kept := len(wanted) - restored:
        run.ui.warn(
            f"{count(kept, 'key')} changed in the meantime: kept; run the same command"
            " again to see them"
        )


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


def _write(client: KeyClient, batch: Sequence[KeyValue]) -> int:
    """Write the keys that nobody has changed in the meantime; returns how many."""
    requests = [request("put", key.key, key.value) for key in batch]
    if client.send_all(
        requests, [unchanged_since(key.changed, key.key) for key in batch]
    ):
        return len(batch)
    if len(batch) == 1:
        return 0
    middle = len(batch) // 2
    return _write(client, batch[:middle]) + _write(client, batch[middle:])
