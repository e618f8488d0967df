"""Read the backups of a different cluster, for ``restore --of-cluster``.

The *source* is the cluster whose backups are restored, and this cluster becomes its
*copy*. The source's store is only read, and its hosts are never contacted.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from etcdops.config.settings import Config
from etcdops.errors import OpsError, UsageError
from etcdops.output import Reporter
from etcdops.output.markup import SEPARATOR, Clause, clauses
from etcdops.recovery.plan.catalog import Catalog, catalog_of
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.repository import Repository


class SourceRepository(Repository):
    """The source cluster's store, which is read-only.

    Its ``run`` has the source's cluster name and store, but this cluster's hosts.
    """

    is_own = False

    def catalog(self, *ids: str) -> Catalog:
        """Return the catalog, ignoring our hosts' addresses, which are unrelated."""
        config = self.run.config.with_members([])
        return catalog_of(self.listing(), config, self.run.now(), ids)

    def require_store(self) -> None:
        """Also raise ``UsageError`` if the store has only other clusters' backups."""
        super().require_store()
        name = self.run.config.cluster.name
        names = sorted({backup.cluster for backup in self.manifests()})
        if names and name not in names and not self.no_access:
            raise UsageError(
                f"--of-cluster={name}: {self.store.where} has no such cluster",
                hint=f"it has backups of {', '.join(names)}",
            )


class CopyReporter(Reporter):
    """A reporter that adapts the commands in messages for the copy's directory."""

    def __init__(self, ui: Reporter, cluster: str) -> None:
        super().__init__()
        self._ui = ui
        self._cluster = cluster

    def _print_message(self, text: str) -> None:
        self._ui._print_message(rewrite_hint_for_copy(text, self._cluster))


def rewrite_hint_for_copy(text: str, cluster: str) -> str:
    """Adapt the commands in ``text`` for the project directory of a copy.

    Hints assume the project directory of the source, ``cluster``. In the copy's
    directory, ``restore`` needs --of-cluster, and any other task would act on the copy,
    so it must be run in the source's directory.
    """
    return SEPARATOR.join(str(_for_copy(clause, cluster)) for clause in clauses(text))


def _for_copy(clause: Clause, cluster: str) -> Clause:
    match clause.command.split(" "):
        case ["inv", "restore", *arguments] if "--of-cluster" not in clause.command:
            argv = ["inv", "restore", f"--of-cluster={cluster}", *arguments]
            return Clause(clause.text, " ".join(argv))
        case ["inv", task, *_] if task != "restore":
            label = f"in the project directory of {cluster}: {clause.text}"
            return Clause(label, clause.command)
    return clause


def source_config(config: Config, cluster: str) -> Config:
    """Return ``config`` with the name and the store of the source ``cluster``.

    Unless ``copy_of`` names that cluster, both clusters share the same store.
    """
    backup = config.backup
    if config.copy_of and config.copy_of.cluster == cluster:
        location = {key: getattr(config.copy_of, key) for key in ("dir", "s3", "sftp")}
        backup = backup.model_copy(update=location)
    renamed = config.cluster.model_copy(update={"name": cluster})
    return config.model_copy(update={"cluster": renamed, "backup": backup})


@contextmanager
def open_source_backups(cluster: str, own: Backups) -> Iterator[Backups]:
    """Open the backups of ``cluster``, or yield ``own`` if it is '' or this cluster."""
    if cluster in ("", own.run.config.cluster.name):
        yield own
        return
    run = own.run.with_config(source_config(own.run.config, cluster))
    run = run.derive(ui=CopyReporter(own.run.ui, cluster))
    repository = SourceRepository(run, is_optional=True)
    try:
        yield Backups(repository, own.work, own.trusts_wal)
    except OpsError as error:
        error.hint = rewrite_hint_for_copy(error.hint, cluster)
        raise
