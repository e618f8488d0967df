"""List the settings in config.yaml, or show, change or remove one of them."""

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace

from etcdops.config import keys
from etcdops.config.edit_config import Draft
from etcdops.config.settings import EXAMPLE_RECIPIENT, BackupSection, Config
from etcdops.config.values import as_text, entries, find, is_within, leaves
from etcdops.errors import UsageError
from etcdops.formats.etcd.known_bugs import data_loss_bug
from etcdops.formats.etcd.releases import LATEST_PATCHES, minor
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.output.markup import quoted
from etcdops.recovery.store.address import store_address
from etcdops.recovery.store.age_keys import key_mismatch, new_key_mismatch
from etcdops.remote.runs.run import Run
from etcdops.tasks.config import listing, store_migration, suggestions

# The tasks that apply a changed setting to the hosts or to the control machine's timer.
FOLLOW_UP_TASKS = {
    "cluster": "deploy",
    "firewall": "deploy",
    "pki.names": "deploy",
    "backup.schedule": "snapshot.schedule",
    "backup.continuous": "upkeep.schedule",
    "upkeep": "upkeep.schedule",
    "notify": "upkeep.schedule snapshot.schedule",
}
# The effect that changing these keys has on a cluster that is already deployed.
WARNINGS = {
    "cluster.name": (
        "a deployed cluster cannot be renamed: deploy refuses hosts that belong to"
        " {old}"
    ),
    "cluster.client_port": (
        "this replaces the port: the next deploy closes port {old}, which cuts off"
        " every client that still uses it"
    ),
    "backup.schedule.dir": (
        "any backups in {old} stay on the hosts, unencrypted, and neither restore nor"
        " destroy looks there"
    ),
}
# Subcommands that git and other tools take before the key, and our equivalent flags.
VERBS = {"get": "", "show": "", "unset": "--unset "}


def show_all(run: Run) -> None:
    settings = listing.effective_settings(_valid_draft(run))
    if run.json:
        run.ui.json(listing.document(settings))
        return
    for line in listing.lines(settings):
        run.ui.data(line)
    run.ui.line("~/.ssh/config overrides the defaults of ssh")
    run.ui.line(
        "docs/config.md explains each setting; to change one: `inv config --help`"
    )


def show(run: Run, key: str) -> None:
    """Print the effective value. Reveal a secret only if ``key`` names it exactly."""
    draft = _valid_draft(run)
    key = _resolve_key(draft, key)
    value = _effective_value(draft, key)
    if run.json:
        run.ui.json(
            listing.document(listing.effective_settings(draft, key), revealed=key)
        )
    elif value in (None, ""):
        run.ui.line(f"{key} is not set")
    elif isinstance(value, dict):
        run.ui.data(keys.format_value(key, value))
    else:
        run.ui.data(as_text(value))


def set_value(run: Run, key: str, typed: str, *, dry_run: bool) -> None:
    if key in VERBS:
        hint = f"`inv config {VERBS[key]}{shlex.quote(typed)}`"
        raise UsageError(f"unknown subcommand '{key}'", hint=hint)
    old = Draft.read(run.path)
    full_key = keys.full_key(key)
    _reject_member_key(full_key)
    try:
        new = old.with_typed(full_key, typed)
    except UsageError as error:
        if keys.is_known(full_key):
            why = str(error)
            raise suggestions.for_invalid_value(old, full_key, typed, why) from None
        raise suggestions.for_unknown_key(old, key, has_value=True) from None
    _write(run, f"set {full_key}", old, new, dry_run=dry_run)
    value = keys.format_value(full_key, find(new.values, full_key))
    state = "would be" if dry_run else "is now"
    result = f"{key} {state} {value if keys.HIDDEN in value else typed}"
    _report(run, full_key, old, new, result)


def unset(run: Run, key: str, typed: str | None, *, dry_run: bool) -> None:
    """Remove a setting or section, even an unknown or invalid one."""
    old = Draft.read(run.path)
    _reject_member_key(key)
    if typed is not None or re.search(r"[.\[]\d+\]?$", key):  # an item of a list
        hint = "to remove an item from a list, set the list without it"
        raise UsageError(
            "--unset removes a whole setting, and takes no value",
            hint="; ".join([hint, *suggestions.describe_lists(old, key)]),
        )
    if key not in dict(entries(old.values)):
        key = _resolve_key(old, key)
    if key not in dict(entries(old.values)):
        document = listing.document(listing.effective_settings(old, key))
        run.emit(document, f"{key} is not in {run.path.name}; nothing to do")
        return
    try:
        new = old.without(key)
    except UsageError as error:
        raise suggestions.for_required_key(old, key, str(error)) from None
    _write(run, f"remove {key}", old, new, dry_run=dry_run)
    default = _effective_value(new, key)
    result = f"{key} {'would be' if dry_run else 'is now'} unset"
    if default not in (None, "") and not isinstance(default, dict):
        result += f", so its default applies: {as_text(default)}"
    _report(run, key, old, new, result)


def _write(run: Run, action: str, old: Draft, new: Draft, *, dry_run: bool) -> None:
    new.write(action, check_only=True)
    before = _with_store(old)
    after = _with_store(new)
    if before and after:
        _confirm_store_change(run, before, after, asks=run.can_confirm and not dry_run)
    if not dry_run:
        new.write(action)


def _confirm_store_change(run: Run, old: Config, new: Config, *, asks: bool) -> None:
    """Ask before replacing the store or dropping this machine's age key.

    The change is shared as soon as it is written, so a later warning is too late. A
    script still gets only a warning.
    """
    if asks and store_migration.replaces_chosen_store(old, new):
        run.confirm(
            f"This replaces the store {store_address(old)} with"
            f" {store_address(new)}, and does not move the existing backups"
        )
    if mismatch := new_key_mismatch(old, new):
        run.ui.warn_once(mismatch.text)
        if asks:
            run.confirm(_describe_key_loss(old.backup, new.backup))


def _describe_key_loss(old: BackupSection, new: BackupSection) -> str:
    removes_key = old.age and new.age and {*old.age.recipients} - {*new.age.recipients}
    if removes_key and old.include_folder:
        return (
            "This revokes the recipients that it removes, and listing them again does"
            " not fully undo that"
        )
    return "This leaves you without a key for new backups"


def _with_store(draft: Draft) -> Config | None:
    """Return a configuration with the draft's store, even if its cluster is invalid."""
    required = {
        "cluster": {"name": "prod", "version": max(LATEST_PATCHES.values())},
        "members": [{"name": "etcd01", "address": "10.0.0.11"}],
    }
    return replace(draft, values={**draft.values, **required}).valid_part


def _valid_draft(run: Run) -> Draft:
    """Read the file, raising ``ConfigError`` if it is invalid.

    An invalid file has no effective values to show.
    """
    return Draft.read(run.config.path)


def _resolve_key(draft: Draft, key: str) -> str:
    """Return the full name of ``key``, or raise ``UsageError`` if it is unknown."""
    full_key = keys.full_key(key)
    if keys.is_known(full_key) or find(draft.values, full_key) is not None:
        return full_key
    if "=" in key:
        raise UsageError("write a space instead of '='", hint="`inv config KEY VALUE`")
    raise suggestions.for_unknown_key(draft, key, has_value=False)


def _reject_member_key(key: str) -> None:
    if re.match(r"members[.\[]", key):
        raise UsageError(
            f"{key}: config cannot change individual members",
            hint="edit the file, or use add-member, remove-member or move-member",
        )


def _effective_value(draft: Draft, key: str) -> object:
    """Return the value of ``key`` in the file, or else its default, or else None."""
    written = find(draft.values, key)
    return find(listing.defaults(draft), key) if written is None else written


def _report(run: Run, key: str, old: Draft, new: Draft, result: str) -> None:
    """Print ``result`` with the previous value and the consequences of the change."""
    before = leaves(old.values)
    after = leaves(new.values)
    changed = [name for name in before | after if before.get(name) != after.get(name)]
    result += f" (before: {quoted(keys.format_value(key, _effective_value(old, key)))})"
    if step := _next_step([key, *changed], old.valid_part, new.valid_part):
        result += f"; {step}"
    run.emit(listing.document(listing.effective_settings(new, key)), result)
    for name in changed:
        if not is_within(name, key):
            removed = quoted(keys.format_value(name, before[name]))
            run.ui.line(f"this removes {name}: {removed}")
    for problem in new.problems:
        run.ui.warn(f"{run.path.name} still has an error: {problem.text}")
    if old.valid_part and new.valid_part:
        for warning in _warnings(key, old.valid_part, new.valid_part):
            run.ui.warn_once(warning)
    _warn_of_new_store(run, _with_store(old), _with_store(new))


def _next_step(changed: list[str], old: Config | None, new: Config | None) -> str:
    """Return how to apply the ``changed`` keys, or '' if no task is needed.

    Only the hosts know whether the cluster exists, so the advice covers both cases.
    """
    if old and new and old.cluster.name != new.cluster.name:
        return ""
    if new and "cluster.version" in changed:
        version = new.cluster.version
        if bug := data_loss_bug(version):
            fixed = LATEST_PATCHES[minor(version)]
            return f"{bug}; next: `inv config cluster.version {fixed}`"
    if old and new and (steps := list(_steps_instead_of_deploy(old, new))):
        return (
            f"next, if the cluster is running: {'; and '.join(steps)};"
            " for a new cluster: `inv deploy`"
        )
    commands = dict.fromkeys(
        f"`inv {task}`"
        for section, tasks in FOLLOW_UP_TASKS.items()
        if any(is_within(name, section) for name in changed)
        for task in tasks.split()
    )
    return f"next: {'; and '.join(commands)}" if commands else ""


def _steps_instead_of_deploy(old: Config, new: Config) -> Iterator[str]:
    """Yield a step for each change that deploy may refuse on a running cluster."""
    before = old.cluster
    after = new.cluster
    change = VersionStep(before.version, after.version)
    if change.needs_restore:
        # The user may only be undoing an edit that never reached the hosts.
        yield (
            f"on etcd {minor(change.end)}: `inv deploy`; on a later release, undo this"
            " change, or restore a backup from before the upgrade, which loses all"
            " later writes: `inv restore BACKUP`"
        )
    elif change.start != change.end:
        yield f"`inv {'downgrade' if change.is_downgrade else 'upgrade'} {change.end}`"
    if before.tls != after.tls:
        yield "`inv enable-tls`" if after.tls else "`inv disable-tls`"
    if before.peer_port != after.peer_port:
        for member in new.members:
            if member.peer_port is None:
                yield f"`inv move-member {member.name}`"
    if (before.data_dir, before.wal_dir) != (after.data_dir, after.wal_dir):
        yield "see docs/config.md#move-the-data"


def _warn_of_new_store(run: Run, old: Config | None, new: Config | None) -> None:
    if old and new and store_migration.leaves_backups_behind(old, new):
        run.ui.warn(store_migration.warning(old, new))
        for command in store_migration.copy_commands(old, new):
            run.ui.line(f"`{command}`")


def _warnings(key: str, old: Config, new: Config) -> Iterator[str]:
    """Yield the effects of changing ``key`` that the user may not expect."""
    for name, warning in WARNINGS.items():
        before = find(old.model_dump(), name)
        if before != find(new.model_dump(), name):
            revert_hint = f"to revert: `inv config {name} {before}`"
            yield f"{warning.format(old=before)}; {revert_hint}"
    if not is_within(key, "backup"):
        return
    backup = new.backup
    if key == "backup.dir" and (backup.s3 or backup.sftp):
        yield (
            f"backups still go to {store_address(new)}; to store them in this"
            " directory instead: `inv config --unset"
            f" backup.{'s3' if backup.s3 else 'sftp'}`"
        )
    if backup.keep.deletes_backups and not old.backup.keep.deletes_backups:
        yield (
            "backups that no rule in backup.keep selects will now be deleted; to list"
            " them: `inv snapshot.prune --dry-run`"
        )
    if old.backup.age and not backup.age:
        yield "new backups are not encrypted, and no task can read the encrypted ones"
    if backup.age and EXAMPLE_RECIPIENT in backup.age.recipients:
        yield (
            f"{EXAMPLE_RECIPIENT} is only an example, so you cannot decrypt backups"
            " encrypted for it; generate your own key: docs/stores.md#encrypt-backups"
        )
    if mismatch := key_mismatch(new):
        yield mismatch.text
