"""The ``backup`` task, which also runs the WAL archiver."""

from __future__ import annotations

import re

from etcdops.cli import did_you_mean
from etcdops.cli.task import Run, synced, task
from etcdops.errors import NeedsAttention, UsageError
from etcdops.recovery.project_dir.policy import Sync


@task(
    "json",
    help={
        "file": "Also write it to this new file, or into this folder",
        "follow": "Run the WAL archiver: archive new writes until Ctrl-C.",
        "new_store": "Go on although backups or WAL are no longer in the store.",
        "new_timeline": "From now on back up the running cluster, not the stored one.",
    },
)
def backup(
    run: Run,
    file: str = "",
    new_store: bool = False,
    follow: bool = False,
    new_timeline: bool = False,
) -> None:
    """Make a backup of the cluster, and verify it.

        inv backup

    Takes a snapshot from a healthy member, verifies it, and stores it in
    backup.dir, or in the store that config.yaml names. Then it deletes the old
    backups that backup.keep does not keep. Asks nothing, so cron can run it.
    With a file, it also writes the backup there, even if the store is down.

    To fetch a stored backup as a plain file, decrypted and decompressed:

        inv snapshot.verify latest --to=snapshot.db
    """
    if file and not re.search(r"[/.]", file):
        raise UsageError(
            f"unknown word '{file}'",
            hint=did_you_mean.hint_for_task(f"backup {file}") or f"a file is ./{file}",
        )
    if not follow:
        from etcdops.tasks.backup.backup import backup

        with synced(run, Sync.REPORTS_STALE | Sync.OBSERVES):
            backup(run, file, new_store=new_store, new_timeline=new_timeline)
            if stale := run.sync.stale:
                message = f"the backup is complete, but {stale.message}"
                raise NeedsAttention(message, hint=stale.hint)
    elif file or new_store or new_timeline or run.json:
        raise UsageError(
            "--follow takes neither a file nor another flag",
            hint="leave that out",
        )
    else:
        from etcdops.tasks.backup.archiver import follow as archiver

        archiver.follow(run)
