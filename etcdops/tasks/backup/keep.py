"""The ``snapshot.keep`` task: protect one backup from deletion, or release it."""

from etcdops.errors import OpsError, Unhealthy
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.stored_backup import name_of_backup, stored_backup
from etcdops.recovery.snapshots import backups_on_hosts
from etcdops.recovery.store.manifest import FILE_NAME
from etcdops.recovery.store.protection import protection_file
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.collect import collect


def keep(run: Run, word: str) -> None:
    """Protect a backup, first copying it into the store if only a host has it."""
    repository = Repository(run)
    name = name_of_backup(repository, word)
    if host := _collect_if_only_on_host(repository, name):
        if run.dry_run:
            run.ui.result(f"{name}  would be copied from {host} and protected")
            return
        repository.forget_listing()
    stored_backup(repository, name)
    if run.dry_run:
        run.ui.result(f"{name}  would be protected")
        return
    if name not in repository.listing().protected:
        with repository.writing() as store:
            store.put(protection_file(name), b"")
    stored_backup(repository, name)  # another run may have deleted it meanwhile
    if name not in repository.listing().protected:
        raise OpsError(
            f"{repository.store.where} does not list {protection_file(name)}, so the"
            " backup is not protected",
            hint="run the same command again",
        )
    run.ui.result(f"{name}  protected")
    run.ui.line(f"to undo this: `inv snapshot.keep {name} --release`")


def release(run: Run, word: str) -> None:
    """Remove a backup's protection, even if the backup is damaged or gone."""
    repository = Repository(run)
    name = name_of_backup(repository, word)
    if name not in repository.listing().protected:
        stored_backup(repository, name)
        run.ui.result(f"nothing to do: {name} is not protected")
    elif run.dry_run:
        run.ui.result(f"{name}  would be released")
    else:
        with repository.writing() as store:
            store.delete(protection_file(name))
        run.ui.result(f"{name}  released")


def _collect_if_only_on_host(repository: Repository, name: str) -> str:
    """Copy a scheduled backup into the store, and return its host's name, or ''.

    The hosts' timers cannot see the store, so they delete their own copies regardless.
    """
    run = repository.run
    is_stored = any(backup.name == name for backup in repository.manifests())
    if is_stored or not FILE_NAME.fullmatch(f"{name}.json"):
        return ""
    on_hosts = backups_on_hosts.manifests_by_host(run)
    for host, backups in on_hosts.items():
        for backup in backups:
            if backup.name == name:
                try:
                    if not run.dry_run:
                        collect(run, [(host, backup)])
                except Unhealthy as dispute:  # it is stored all the same
                    run.ui.warn(str(dispute))
                return host
    for error in on_hosts.errors.values():
        run.ui.warn(f"could not list the backups on a host: {error}")
    return ""
