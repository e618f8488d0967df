"""Tasks that reclaim database space."""

import sys

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync
from etcdops.task_spec import ANY_RUNTIME, Group


@task(
    "dry_run",
    group=Group.TROUBLE,
    runtimes=ANY_RUNTIME,
    sync=Sync.NEVER_BLOCKED,
    member_arguments=["member"],
    help={
        "member": "Only this member (default: all).",
        "force": "Defragment even if there is little space to reclaim.",
    },
)
def defrag(run: Run, member: str = "", force: bool = False) -> None:
    """Shrink the database files, one member at a time.

        inv defrag
        inv defrag etcd02

    A member cannot respond while it is being defragmented. It is therefore
    defragmented only if less than half of its file is in use and more than 100
    MiB can be freed, or if the quota is nearly full. The leader goes last, after
    leadership has moved to another member.
    """
    from etcdops.tasks.space.defrag import defrag

    defrag(run, run.config.name_of(member), force=force)


@task(
    "dry_run",
    group=Group.TROUBLE,
    destructive=True,
    runtimes=ANY_RUNTIME,
    sync=Sync.NEVER_BLOCKED,
    help={"keep": "The number of recent revisions to keep (default: 1000)."},
)
def compact(run: Run, keep: int = 1000) -> None:
    """Delete old revisions of the keys, keeping current values.

        inv compact --keep=1000

    A watcher that is behind the compacted revision has to read everything again.
    The database files do not shrink until you run inv defrag.
    """
    from etcdops.tasks.space.compact import compact

    compact(run, keep)


@task(
    "dry_run",
    "yes",
    group=Group.TROUBLE,
    destructive=True,
    runtimes=ANY_RUNTIME,
    sync=Sync.NEVER_BLOCKED,
)
def space(run: Run) -> None:
    """Show database sizes; reclaim space above 80 % of the quota.

        inv space --dry-run
        inv space

    If more than 80 % of the quota is used or the NOSPACE alarm is raised, takes a
    backup, compacts all old revisions (keeping current values), and defragments
    every member. On a terminal, asks for confirmation first unless the alarm is
    raised. If that frees enough space, clears the alarm and checks that every
    member accepts writes.
    """
    from etcdops.tasks.space.space import space

    space(run, ask=sys.stdin.isatty())
