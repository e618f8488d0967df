"""``init --from``: create a project directory from the store, or reconcile the two.

Changes on both sides are kept. If both sides changed the same thing, the operator picks
one, and any replaced files are set aside.
"""

import glob
import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from etcdops import atomic_file, gitignore, local_files
from etcdops.atomic_file import NewFile
from etcdops.config.edit_config import Draft
from etcdops.config.settings import Config
from etcdops.errors import NeedsAttention, Refused, UsageError
from etcdops.output import count
from etcdops.recovery.project_dir.comparison import conflict_reason
from etcdops.recovery.project_dir.directory import ProjectDir
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.recovery.project_dir.sync import Syncer, ask_about_conflicts, sync_lock
from etcdops.recovery.project_dir.update import Update, entry_of
from etcdops.recovery.project_dir.versions import NO_DECISIONS, Decisions, describe
from etcdops.remote.runs.run import Run
from etcdops.tasks.init.adapt_config import (
    with_hosts,
    with_identity,
    with_pki_inside,
    with_store,
)
from etcdops.tasks.init.from_store import StoredProject, existing_config, read_source
from etcdops.tasks.init.new_config import missing_companions, parse_logins

RESTORE_HINT = "restore the writes that reached the store: `inv restore latest`"


def fetch_directory(
    run: Run,
    address: str,
    identity: str,
    hosts: str,
    name: str,
    keep: str = "",
    *,
    ask: bool = False,
) -> StoredProject:
    """Create or update the project directory of ``run``.

    Args:
        address: The address of the store.
        identity: The path of the age identity file, or ''.
        hosts: New addresses for the members, separated by commas.
        name: The name of the cluster, if it is known.
        keep: The side that wins every conflict, or '' to ask.
        ask: Prompt for an alias's address if necessary.
    """
    if keep not in ("", "mine", "theirs"):
        raise UsageError(f"--keep must be mine or theirs, not '{keep}'")
    existing = existing_config(run.path)
    if existing and name not in ("", existing.cluster.name):
        raise _config_exists_refusal(
            run, f"describes the cluster {existing.cluster.name}"
        )
    source = read_source(run, address, identity, name)
    if existing and not source.record:
        raise _config_exists_refusal(
            run, "already exists, and the store has no copy of the directory"
        )

    def adapted(content: bytes) -> bytes:
        draft = with_hosts(Draft.parse(content, run.path), parse_logins(hosts), ask=ask)
        draft = draft if existing else without_missing_key(run, with_pki_inside(draft))
        draft = with_identity(with_store(draft, source.store), source.identity)
        return draft.render("adapt the stored settings to this machine")

    def write_companions() -> None:
        atomic_file.write(missing_companions(run.path))
        if source.identity:
            gitignore.add(source.identity)

    if not source.record:
        config = NewFile(run.path, adapted(source.files[CONFIG]), 0o644)
        write_companions()
        atomic_file.write([config])
        return source
    stored = Draft.parse(source.files[CONFIG], run.path)
    directory = ProjectDir(existing or with_pki_inside(stored).valid_config)
    plan = partial(Update.plan, directory, source.history, source.record, source.keys)
    update = plan(NO_DECISIONS)
    if not existing:  # the file may be the unmodified sample
        update = replace(update, own={**update.own, CONFIG: update.stored[CONFIG]})
    conflicts = update.merge.conflicts
    lost = {file for file in update.lost if entry_of(file) not in update.merge.incoming}
    # A decision on a conflict must not delete a key as a side effect.
    if keep == "mine" and existing and lost and not conflicts:
        run.ui.warn(f"this deletes {describe(lost)} in every directory")
        update = plan(Decisions(made={*map(entry_of, lost)}))
    elif keep == "mine":
        update = update.keeping(ours=conflicts)
    elif keep:
        update = update.keeping(theirs=conflicts)
    update = ask_about_conflicts(run, update)
    if update.merge.conflicts:
        options = [f"--from={address}", f"--identity={identity}", *parse_logins(hosts)]
        reason = conflict_reason(update, shlex.join(["init", *options]))
        raise Refused(reason.message, hint=reason.hint, kind="stale-directory")
    merged = adapted(update.files[CONFIG])
    with sync_lock(run.path):
        number = max(source.skipped_numbers, default=-1) + 1
        aside = update.apply(run.path.parent, merged, number)
    write_companions()
    if aside:
        run.ui.step(f"Set aside the previous files in {aside}")
    for warning in update.warnings(aside):
        run.ui.warn(warning)
    if existing and update.changed:
        run.ui.line(f"from the store: {describe(update.changed)}")
    if existing and not hosts and not source.skipped_numbers:
        Syncer(run, Sync.LOCAL, is_attended=True).push()
    return replace(source, is_update=bool(existing))


def without_missing_key(run: Run, draft: Draft) -> Draft:
    """Remove an ssh.key that exists only on the machine that stored the copy."""
    key = draft.valid_config.ssh.key
    if not key or os.access(draft.valid_config.resolve(key), os.F_OK):
        return draft
    problem = _why_unavailable(draft.valid_config.resolve(key))
    run.ui.warn(
        f"ssh.key is omitted, because {key} {problem} on this machine; unless your"
        " SSH agent or default key can log in: `inv config ssh.key FILE`"
    )
    return draft.without("ssh.key")


def _why_unavailable(path: Path) -> str:
    return "does not exist" if local_files.is_missing(path) else "cannot be read"


def _config_exists_refusal(run: Run, why: str) -> Refused:
    hint = "run the same command in an empty directory"
    return Refused(f"{run.path} {why}", hint=hint, kind="config-exists")


def report(run: Run, source: StoredProject) -> None:
    """Report what was written, what is missing, and what to do next."""
    config = run.config
    warn_of_missing_files(run)
    hosts = ", ".join(f"{member.name} at {member.address}" for member in config.members)
    run.ui.line(
        f"cluster {config.cluster.name}, etcd {config.cluster.version}: {hosts}"
    )
    if source.record:
        files = count(len(source.files) - 1, "file")
        what = f"{run.path} and {files} of {config.pki.dir} from {source.record.path}"
    else:
        what = str(run.path)
        run.ui.warn(
            "the store has no copy of the project directory, so this file is based"
            " only on the backup manifests: check the hosts and the retention, and"
            f" add your other settings; without your {config.pki.dir}, all clients"
            " need new certificates"
        )
    if source.skipped_numbers:
        raise NeedsAttention(
            f"wrote {what}, but a newer copy may be among those that were skipped",
            hint=f"if the cluster is lost, {RESTORE_HINT}",
        )
    local_pki = PkiMetadata.of(run.keystore)
    stored_pki = source.history.facts_for(local_pki)
    outdated = local_pki.describe_outdated(stored_pki, "that copy")
    if outdated and local_pki.cas:
        raise NeedsAttention(
            f"wrote {what}, but {outdated}",
            hint=(
                "run the same command in the directory where that change was made; if"
                f" that directory and the cluster are lost, {RESTORE_HINT}"
            ),
        )
    if source.is_update:
        run.ui.result(f"merged {what}")
        return
    run.ui.result(f"wrote {what}; if the cluster is lost, {RESTORE_HINT}")


def warn_of_missing_files(run: Run) -> None:
    for key, path in missing_files(run.config):
        run.ui.warn(
            f"{key} refers to {path}, which {_why_unavailable(path)} on this machine;"
            " copy it here, or change the setting"
        )


def missing_files(config: Config) -> Iterator[tuple[str, Path]]:
    """Yield (key, path) for each file that config.yaml names but that is missing."""
    paths_by_key = {
        "ssh.key": config.ssh.key,
        "release.archive": config.release.archive,
    }
    if config.ssh.host_keys == "strict":
        paths_by_key["ssh.known_hosts"] = config.ssh.known_hosts
    if config.notify.url.startswith("file:"):
        paths_by_key["notify.url"] = config.notify.url.removeprefix("file:")
    with suppress(ValueError):  # unbalanced quotes
        argv = shlex.split(config.notify.command)
        paths_by_key["notify.command"] = argv[0] if argv and "/" in argv[0] else ""
    for key, name in paths_by_key.items():
        path = config.resolve(name.replace("{version}", config.cluster.version))
        pattern = glob.escape(str(path)).replace("{arch}", "*")
        if name and not glob.glob(pattern):  # noqa: PTH207 - the pattern is absolute
            yield key, path
