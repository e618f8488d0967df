"""The restore-keys task: restore deleted or changed keys in a running cluster."""

import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from etcdops.errors import LockLost, OpsError, Refused, UsageError
from etcdops.formats.etcd.key_format import (
    KeyValue,
    parse_key,
    range_end,
    to_single_line,
    with_prefix,
)
from etcdops.output import count
from etcdops.recovery.plan.recovery_target import AtRevision, parse_point_target
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot_file import reject_address
from etcdops.recovery.snapshots.snapshot_ref import parse_snapshot_ref
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history import before_deletion
from etcdops.tasks.keys.history.before_deletion import LatestBackup
from etcdops.tasks.keys.history.historical_keys import (
    OTHER_SOURCE_HINT,
    read_backup,
    read_document,
    read_from,
    read_history,
)
from etcdops.tasks.restore_keys import write_objects
from etcdops.tasks.restore_keys.hints import RestoreHints, key_argument
from etcdops.tasks.restore_keys.plan_objects import (
    WritePlan,
    objects_among,
    with_current_owners,
)
from etcdops.tasks.restore_keys.write_keys import KeyDifferences, compare
from etcdops.tasks.restore_keys.write_objects import KeyRestorer

MAX_SHOWN_KEYS = 100  # in the plan


@dataclass(frozen=True)
class Selection:
    """The keys to restore.

    Attributes:
        start: The key prefix, or the entire key if ``exact`` is set.
        target: What replaces ``start`` in the keys that are written.
        in_hex: Whether keys are given and shown in hexadecimal.
    """

    start: bytes
    target: bytes
    exact: bool
    in_hex: bool

    @property
    def arguments(self) -> str:
        """The command-line arguments for this selection, without --to."""
        return key_argument(self.start, self.in_hex) + (
            " --exact" if self.exact else ""
        )

    def among(self, keys: Mapping[bytes, KeyValue]) -> dict[bytes, KeyValue]:
        """Return the selected ones of ``keys``, which all start with ``start``."""
        return {
            key: entry
            for key, entry in keys.items()
            if key == self.start or not self.exact
        }

    def read_current(self, client: KeyClient) -> Iterable[KeyValue]:
        """Read the keys that a restore would write to."""
        if self.exact:
            return client.read_each([self.target])
        return client.read(self.target or b"\0", range_end(self.target))

    def command_for(self, wanted: AtRevision | None) -> str:
        """Return the command that reads a revision, or else the latest backup."""
        backup = None if wanted else "latest"
        return RestoreHints(self.arguments, backup, wanted, in_hex=self.in_hex).again

    def describe_missing(self, source: str) -> str:
        """Return the message for a ``source`` that has none of the selected keys."""
        if self.exact:
            return f"{source} has no key {to_single_line(self.start, self.in_hex)}"
        return f"{source} has {with_prefix('no key', self.start, self.in_hex)}"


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
    """Restore the keys that start with ``prefix`` to an earlier state.

    Without a source or ``to``, that is the state just before they were deleted.

    Args:
        which: The backup or JSON export to read.
        at: The point in time to restore.
        revision: The revision to restore. Without ``which``, it is read from the
            running cluster if that still has it.
        to: A replacement for the prefix in the keys that are written.
        exact: Whether to restore only the key ``prefix`` itself.
        overwrite: Whether to replace keys that exist with a different value.
    """
    start = parse_key(prefix, in_hex)
    stored = None if which is None else parse_snapshot_ref(which, raw=raw)
    if to == "":
        raise UsageError(
            "--to is empty",
            hint="to write the keys under their original names, omit it",
        )
    target = parse_key(to, in_hex) if to else start
    wanted = parse_point_target(run, stored, at, revision)
    client = KeyClient(run)
    old = None
    source_hint = OTHER_SOURCE_HINT
    selection = Selection(start, target, exact, in_hex)
    if {which, wanted, to} == {None}:
        with find.open_backups(run, client.cluster_id()) as backups:
            default = _read_default(backups, client, selection, overwrite)
        source, old, source_hint, wanted = default
    elif isinstance(wanted, AtRevision) and not stored:
        source = f"revision {wanted.revision}"
        run.ui.step(f"Read the keys at {source}")
        old = read_history(client, start, wanted.revision)
    elif which and which.endswith(".json"):
        if wanted:
            raise UsageError(
                f"{which} contains the keys from a single point in time",
                hint="omit --at and --revision, or specify a backup",
            )
        reject_address(which)
        source = which
        old = read_document(Path(which), in_hex)
        old = {key: entry for key, entry in old.items() if key.startswith(start)}
    if old is None:
        source, old, source_hint = read_backup(
            run, client.cluster_id(), wanted or stored, start
        )
    run.ui.step("Compare the old keys with the cluster")
    differences = _compare_with_cluster(
        run, client, selection, source, old, source_hint
    )
    if not differences.missing and not differences.changed:
        run.ui.line(
            f"any keys that are still missing were deleted earlier; {source_hint}"
        )
    # Under a different prefix, Kubernetes does not see the keys as objects.
    objects = objects_among(client, old.values()) if target == start else {}
    relations = with_current_owners(client, objects)
    backup = which or (None if wanted else source)
    arguments = selection.arguments
    if target != start:
        arguments += " " + shlex.quote(f"--to={to}")
    commands = RestoreHints(arguments, backup, wanted, raw, in_hex)
    restorer = KeyRestorer(run, client, relations, source, commands, start, "key")
    plan = restorer.plan(differences.wanted(overwrite=overwrite))
    write_objects.refuse_without_namespace(relations, plan)
    if differences.changed and not overwrite:
        restorer.report_kept(
            differences,
            plan,
            f"kept {count(len(differences.changed), 'key')} with a different value",
            f"use --overwrite to restore the values from {source}; to list later"
            " values: `inv snapshot.changes KEY`",
        )
    if differences.leased and not (
        differences.same or differences.wanted(overwrite=True)
    ):
        raise write_objects.nothing_restored(
            "all of them have or had a lease", "let the application write them again"
        )
    _restore(restorer, plan, in_hex)


def _compare_with_cluster(
    run: Run,
    client: KeyClient,
    selection: Selection,
    source: str,
    old: Mapping[bytes, KeyValue],
    source_hint: str,
) -> KeyDifferences:
    """Compare the ``old`` keys with the current ones and report the differences."""
    start = selection.start
    target = selection.target
    old = selection.among(old)
    if not old:
        raise OpsError(selection.describe_missing(source), hint=source_hint)
    renamed = [
        entry._replace(key=target + key.removeprefix(start))
        for key, entry in old.items()
    ]
    differences = compare(renamed, selection.read_current(client))
    run.ui.line(f"{source} has {count(len(old), 'key')}: {differences}")
    return differences


def _read_default(
    backups: find.Backups, client: KeyClient, selection: Selection, overwrite: bool
) -> tuple[str, dict[bytes, KeyValue], str, AtRevision | None]:
    """Read the keys from just before their deletion, or else from the latest backup.

    Return the same as ``read_backup``, and the revision unless the backup is used.
    """
    ui = backups.run.ui
    start = selection.start
    name = ""
    stored: dict[bytes, KeyValue] = {}
    hint = OTHER_SOURCE_HINT
    no_backup = None
    try:
        name, stored, hint = read_from(backups, None, start)
    except LockLost:
        raise
    except OpsError as error:  # the history may be enough
        no_backup = error
    backup, existing = _compare_backup(client, selection, stored, overwrite)
    for manifest in backups.repository.manifests():
        if manifest.name == name:
            backup = replace(backup, revision=manifest.revision)
    ui.step("Find the deletion")
    try:
        choice = before_deletion.find_deletion(
            backups, start, existing, backup, exact=selection.exact
        )
    except OpsError as error:
        if name:
            instead = f"to use the backup instead: {selection.command_for(None)}"
            error.hint = "; ".join(filter(None, [error.hint, instead]))
        raise
    others = before_deletion.describe(
        choice.others, selection.command_for, selection.in_hex
    )
    if choice.is_ambiguous:
        raise Refused(
            f"cannot tell which of {len(choice.others):,} deletions to undo",
            details=others,
            hint="to undo several, run their commands in this order",
            kind="several-deletions",
        )
    for other in others:
        ui.line(f"not restored: {other}")
    left_deleted = {key for loss in choice.others for key in loss.missing}
    wanted = AtRevision(choice.loss.first - 1) if choice.loss else None
    if wanted:
        name = f"revision {wanted.revision} (just before they were deleted)"
        hint = OTHER_SOURCE_HINT
        stored = (
            read_history(client, start, wanted.revision)
            or read_from(backups, wanted, start)[1]
        )
    elif no_backup:
        ui.line("the history has no deletion to undo")
        raise no_backup
    elif backup.missing - left_deleted:
        ui.warn(
            f"the history does not show when these keys were deleted, and {name} does"
            " not include later writes; use --at=TIME to restore them from a specific"
            " time"
        )
    keys = {key: entry for key, entry in stored.items() if key not in left_deleted}
    return name, keys, hint, wanted


def _compare_backup(
    client: KeyClient,
    selection: Selection,
    stored: Mapping[bytes, KeyValue],
    overwrite: bool,
) -> tuple[LatestBackup, set[bytes]]:
    """Compare the ``stored`` keys with the cluster; also return the existing keys."""
    existing = set()

    def current() -> Iterator[KeyValue]:
        for entry in selection.read_current(client):
            existing.add(entry.key)
            yield entry

    stored = selection.among(stored)
    differences = compare(stored.values(), current())
    backup = LatestBackup(
        has_keys=bool(stored),
        missing={entry.key for entry in differences.missing},
        would_overwrite=overwrite and bool(differences.changed),
    )
    return backup, existing


def _restore(restorer: KeyRestorer, plan: WritePlan, in_hex: bool) -> None:
    run = restorer.run
    entries = plan.entries
    lines = [
        f"{to_single_line(key.key, in_hex)} "
        f" {'different value' if key.changed else 'missing'}"
        for key in entries[:MAX_SHOWN_KEYS]
    ]
    if len(entries) > MAX_SHOWN_KEYS:
        lines.append(f"... and {len(entries) - MAX_SHOWN_KEYS} more")
    for line in write_objects.by_kind(restorer.old.in_keys(entries)):
        run.ui.line(line)
    if written := restorer.carry_out(plan, lines):
        run.ui.result(f"{count(written, 'key')} restored")
    write_objects.require_none_terminating(plan.left_out, restorer.source)
    if not entries:
        if root := restorer.old.objects.get(restorer.root_key):
            write_objects.refuse_if_root_omitted(root, plan)
        if plan.left_out:
            raise write_objects.nothing_restored("all that differ were skipped")
        run.ui.result("nothing to do")
