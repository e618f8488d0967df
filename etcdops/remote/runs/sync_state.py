"""What a run knows about its project directory after comparing it with the store."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops.errors import Reason, Refused

if TYPE_CHECKING:
    from etcdops.config.edit_config import Edit


@dataclass
class SyncState:
    """The result of the last comparison, shared by a run and its derived runs.

    ``recovery.project_dir`` fills it in, and the layers below that package read it.
    Only ``written`` and ``applied`` come from the task, and become its ``Outcome``.

    Attributes:
        stale: Why the directory is out of date and could not be updated.
        has_removed_recipient: The store's newer copy omits one of this directory's age
            recipients, so nothing may be encrypted with the local settings.
        store_error: Why the last attempt to read or store the directory failed, or ''.
        issued: Application names by certificate serial number, covering every copy of
            the project directory. None if the store does not have this information.
        lost: The files in pki.dir that were missing although they are in use.
        refresh: Merges the store's changes again.
        on_lock: Called when the run has taken the cluster lock.
        checkpoint: Called before the hosts receive settings or certificates.
    """

    stale: Reason | None = None
    has_removed_recipient: bool = False
    store_error: str = ""
    issued: Mapping[int, str] | None = None
    lost: set[Path] = field(default_factory=set)
    written: set[str] = field(default_factory=set)
    applied: set[str] = field(default_factory=set)
    refresh: Callable[[], object] = lambda: None
    on_lock: Callable[[], object] = lambda: None
    checkpoint: Callable[[], object] = lambda: None

    def write_config(self, edit: Edit) -> None:
        """Write ``edit`` as the task's own change, which is therefore never a draft."""
        edit.write()
        self.written |= edit.keys

    def require_current(self) -> None:
        """Raise ``Refused`` if the directory is stale."""
        if stale := self.stale:
            raise Refused(stale.message, hint=stale.hint, kind="stale-directory")

    def require_recipients(self) -> None:
        """Raise ``Refused`` if a removed key could read what we would store."""
        if self.stale and self.has_removed_recipient:
            raise Refused(
                "cannot store anything, because backup.age.recipients has changed:"
                f" {self.stale.message}",
                hint=self.stale.hint,
                kind="stale-directory",
            )
