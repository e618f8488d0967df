"""Tasks that reclaim database space."""

from __future__ import annotations

import sys

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync


@task(
    "dry_run",
    sync=Sync.NEVER_BLOCKED,
    help={
        "member": "Only this member [all]",
        "force": "Do it even if there is little to free.",
    },
)
def defrag(run: Run, member: str = "", force: bool = False) -> None:
    """Make the database files smaller, one member at a time.

        inv defrag
        inv defrag etcd02

    A member does not answer while its file is rewritten, so this is only done if
    less than half of the file is in use and more than 100 MiB can be freed, or if
    the quota is nearly full. The leader comes last, after another member has taken
    the lead.
    """
    from etcdops.tasks.space.defrag import defrag

    defrag(run, run.config.name_of(member), force=force)


@task(
    "dry_run",
    sync=Sync.NEVER_BLOCKED,
    help={"keep": "How many of the newest revisions to keep [1000]"},
)
def compact(run: Run, keep: int = 1000) -> None:
    """Delete old revisions of the keys; current values stay.

        inv compact --keep=1000

    A watcher that is further behind has to read everything again. The database
    files do not get smaller: run inv defrag for that.
    """
    from etcdops.tasks.space.compact import compact

    compact(run, keep)


@task("dry_run", "yes", sync=Sync.NEVER_BLOCKED)
def space(run: Run) -> None:
    """Show database sizes; reclaim space above 80 % of the quota.

        inv space --dry-run
        inv space

    If more than 80 % of the quota is used, or the alarm NOSPACE is raised, it makes
    a backup, deletes all old revisions (current values stay), and defragments every
    member. On a terminal it asks first, unless the alarm is raised. If there is enough
    space then, it ends the alarm and tests that every member accepts writes.
    """
    from etcdops.tasks.space.space import space

    space(run, ask=sys.stdin.isatty())
