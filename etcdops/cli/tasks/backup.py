"""Make a backup."""

from __future__ import annotations

import re

from etcdops.cli import guesses
from etcdops.cli.task import Run, task
from etcdops.errors import UsageError


@task(
    "json",
    help={
        "file": "Also write it to this new file, or into this folder",
        "follow": "Store what is new in the log every few seconds, until Ctrl-C.",
        "new_store": "Go on although the last backup is no longer in the store.",
    },
)
def backup(
    run: Run, file: str = "", new_store: bool = False, follow: bool = False
) -> None:
    """Make a backup of the cluster, and verify it.

    Takes a snapshot from a healthy member, verifies it, and stores it in
    backup.dir, or in the store that config.yaml names. Then it deletes the old
    backups that backup.keep does not keep. Asks nothing, so cron can run it.
    """
    if file and not re.search(r"[/.]", file):
        raise UsageError(
            f"unknown word '{file}'",
            hint=guesses.task_for(f"backup {file}") or f"a file is ./{file}",
        )
    if not follow:
        from etcdops.backup.create import backup

        backup(run, file, new_store=new_store)
    elif file or new_store or run.json:
        raise UsageError(
            "--follow takes neither a file, nor --new-store or --json",
            hint="leave that out",
        )
    else:
        from etcdops.upkeep.follower import follow as follower

        follower.follow(run)
