"""Tells the store of changes in the cluster's folder. That never fails a task."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from etcdops import atomic_file, paths
from etcdops.config.load import load_config
from etcdops.config.settings import Config
from etcdops.config.types import ON_EVERY_HOST
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.pki import passwords
from etcdops.pki.folder import PkiFolder
from etcdops.pki.public_facts import PublicFacts
from etcdops.recovery.repository.folder_files import accept_config, read_files
from etcdops.recovery.repository.repository import Repository, open_repository
from etcdops.recovery.repository.stored_folder import StoredFolder
from etcdops.recovery.store.folder_record import digest_of
from etcdops.recovery.store.manifest import FILE_NAME
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.run import Run

# These look at the store even if they have changed nothing.
CATCH_UP = {"backup", "upkeep", "deploy", "restore", "recover"}
# So do these, because they hand out what is in pki.dir: an old copy must be found out.
CATCH_UP |= {
    "auth-enable",
    "client.add",
    "client.renew",
    "gen-server-cert",
    "monitoring",
}
LOOK_AT_TIMERS = {
    "backup",
    "upkeep",
    "snapshot.schedule",
    "snapshot.unschedule",
    "export-metrics",
    "export-metrics --remove",
}
TIMERS = {
    "snapshot.schedule": paths.BACKUP_TIMER,
    "export-metrics": paths.METRICS_TIMER,
}
LATER = "try again: `inv backup`"


class FolderState(NamedTuple):
    """All that the store gets from a folder. ``digest`` is that of its files."""

    facts: PublicFacts
    digest: str

    @classmethod
    def of(cls, path: Path) -> FolderState | None:
        """None if the config.yaml ``path`` or its pki.dir cannot be read."""
        with suppress(OpsError, OSError):
            config = load_config(path)
            facts = PublicFacts.of(PkiFolder(config.resolve(config.pki.dir)))
            is_included = config.backup.include_folder
            return cls(facts, digest_of(read_files(config)) if is_included else "")
        return None


@contextmanager
def afterwards(run: Run) -> Iterator[None]:
    """Store what the task in the block changes, also if it fails halfway."""
    before = FolderState.of(run.path)
    try:
        yield
    except OpsError as error:
        # upkeep fails whenever it has something to tell
        is_upkeep = run.task == "upkeep" and not isinstance(error, Refused | UsageError)
        if is_upkeep or FolderState.of(run.path) != before:
            catch_up(run)
        raise
    timers = _timers_on_hosts(run) if run.task in LOOK_AT_TIMERS else None
    if run.task in CATCH_UP or timers is not None or FolderState.of(run.path) != before:
        catch_up(run, timers, before.facts if before else None)


def catch_up(
    run: Run, timers: tuple[str, ...] | None = None, before: PublicFacts | None = None
) -> bool:
    """Store what is new in the folder. False if that is still to be done.

    ``before``: the folder before the task of this run, if that has succeeded.
    """
    try:
        config = load_config(run.path)  # the task may have changed it
        opening = open_repository(run.with_config(config))
        with opening as repository, _one_at_a_time(config):
            store = repository.store
            # the first backup makes the store: until then, its disk may not be mounted
            if not _has_backup(config, store):
                return False
            if before:
                _note_what_is_in_force(run, config, store, before)
            stored = StoredFolder.read(config, store)
            outdated = stored.save(
                store,
                timers,
                with_other_cas=bool(before and _has_chosen_cas(run, stored)),
                before_adding=lambda: _require_stored_hosts(repository),
            )
    except (OpsError, OSError) as error:
        what = "the store does not know this folder as it is now"
        run.ui.warn(f"{what}: {error}; {LATER}")
        return False
    if outdated:
        run.ui.warn(outdated.text)
    return True


def _note_what_is_in_force(
    run: Run, config: Config, store: Store, before: PublicFacts
) -> None:
    """What the cluster has just got from this folder is the newest, whatever the store
    knows."""
    if run.task == "deploy":
        accept_config(config)
    if run.task in {"client.add", "client.renew"}:
        stored = StoredFolder.read(config, store)
        for name, count in stored.own_facts.passwords.items():
            if count != before.passwords.get(name):
                known = stored.facts.passwords.get(name, 0)
                passwords.put_after(run.keystore.folder, name, known)


def warn_of_newer_copy(run: Run) -> None:
    """Before a change that the store would not take from an old copy."""
    with suppress(OpsError, OSError), open_repository(run) as repository:
        if outdated := StoredFolder.read(run.config, repository.store).why_outdated:
            run.ui.warn(outdated.text)


def _require_stored_hosts(repository: Repository) -> None:
    """A folder with other hosts than the chosen timeline may be that of a rehearsal.

    If it were stored, the folder of the real cluster would count as an old one.
    """
    config = repository.run.config
    catalog = repository.catalog()
    chosen = catalog.history.chosen
    addresses = {one for id_ in chosen for one in catalog.addresses_of(id_)}
    addresses -= {*ON_EVERY_HOST}  # an adopted single member may have such a peer URL
    if addresses and addresses.isdisjoint(config.peer_hosts):
        raise OpsError(
            f"it has {config.cluster.name} at {', '.join(sorted(addresses))}, and takes"
            " a folder with other hosts only after a restore there, or a backup from"
            " there"
        )


def _has_chosen_cas(run: Run, stored: StoredFolder) -> bool:
    """Whether the CAs that the hosts have from this folder are meant to stay.

    Somebody may have renewed a CA by hand before a deploy. But an old copy stays one,
    and CAs that stand in for lost ones must not hide a copy of these.
    """
    is_old = stored.own_facts.trusts_retired_cas_of(stored.facts)
    is_renewed = run.task == "deploy" and not (is_old or stored.has_other_copy)
    return is_renewed or run.task == "rotate-ca"


@contextmanager
def _one_at_a_time(config: Config) -> Iterator[None]:
    """The archiver and a task must not both give the next number to a record."""
    if config.resolve(config.pki.dir).resolve() == config.path.parent.resolve():
        yield  # that is locked while it is read
        return
    with atomic_file.locked(config.path.parent):
        yield


def _has_backup(config: Config, store: Store) -> bool:
    names = filter(None, map(FILE_NAME.fullmatch, store.files()))
    return any(name["cluster"] == config.cluster.name for name in names)


def _timers_on_hosts(run: Run) -> tuple[str, ...] | None:
    """The tasks whose timers are on the hosts, if the store is to know that."""
    if not run.config.backup.include_folder:
        return None
    script = 'for path; do [ ! -e "$path" ] || echo "$path"; done'
    answers = run.fleet.try_all(lambda host: host.run(script, *TIMERS.values()).stdout)
    if not answers:
        return None
    installed = "".join(answers.values())
    return tuple(task for task, path in TIMERS.items() if path in installed)
