"""What status says of the log in the store. It reads the store while it asks the hosts,
because backup --follow may run on another machine."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from etcdops.backup.log.file_names import FOLDER, StoredFile, files_in
from etcdops.backup.log.reach import Reach
from etcdops.backup.manifest import Manifest
from etcdops.backup.of_this_cluster import own_backups
from etcdops.config.settings import Config, ContinuousSection
from etcdops.errors import OpsError, Reason
from etcdops.runs.run import Run
from etcdops.ssh.background import in_background

PATIENCE = 15.0  # seconds that a store may take longer than the hosts


@dataclass(frozen=True)
class StoredLogState:
    """``reach`` is None if the store was not read."""

    reach: Reach | None = None
    reasons: Sequence[Reason] = ()
    files: Sequence[StoredFile] = ()
    backups: Sequence[Manifest] = ()

    @property
    def document(self) -> list[dict[str, Any]]:
        return self.reach.document if self.reach else []


@dataclass(frozen=True)
class LookAtStore:
    """A look that may still be under way."""

    settings: ContinuousSection
    content: Future[tuple[list[Manifest], list[StoredFile]]]

    def state(self, run: Run, cluster_id: str) -> StoredLogState:
        """``cluster_id`` is '' if no member has told it."""
        try:
            manifests, files = self.content.result(PATIENCE)
        except TimeoutError:
            return _unknown(f"no answer within {PATIENCE:.0f} s", "inv snapshot.list")
        except OpsError as error:
            return _unknown(str(error), error.hint)
        own = own_backups(run, manifests, cluster_id, rescues=True)
        reach = Reach.of(files, own, run.now())
        reasons = list(reach.reasons(self.settings, cluster_id))
        return StoredLogState(reach, reasons, files, own)


def _unknown(why: str, hint: str) -> StoredLogState:
    reason = Reason(f"it is not known how far the stored log reaches: {why}", hint)
    return StoredLogState(reasons=[reason])


def start_to_look(config: Config) -> LookAtStore | None:
    """None without ``backup.continuous``."""
    settings = config.backup.continuous
    if not settings:
        return None
    from etcdops.backup.stores.choose import open_store  # `inv status` is faster so

    def read() -> tuple[list[Manifest], list[StoredFile]]:
        with open_store(config) as store:
            return store.manifests(), files_in(store.files(FOLDER))

    return LookAtStore(settings, in_background(read))
