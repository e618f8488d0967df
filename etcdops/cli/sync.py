"""Runs a task between the two halves of a sync with the store."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Any

from etcdops.recovery.project_dir.policy import Sync

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run


def synced(
    run: Run, policy: Sync | None, given: Mapping[str, Any] = {}
) -> AbstractContextManager[None]:
    """Store what the task changes in config.yaml or pki.dir."""
    may_change = run.operation or run.task in {"backup", "config", "monitoring"}
    if not may_change or given.get("follow") or run.task.startswith(("lab.", "dev.")):
        return nullcontext()
    from etcdops.tasks.backup import store_folder

    return store_folder.afterwards(run)
