"""Tasks that change the etcd version."""

from etcdops.cli.task import Run, task
from etcdops.task_spec import Group

VERSION_HELP = {
    "to": "The etcd version, such as 3.6.16.",
    "plan": (
        "Show the intermediate versions, what will change, and how to roll back,"
        " without changing anything."
    ),
}


@task(
    "dry_run",
    "json",
    group=Group.EVERY_DAY,
    rejects_empty=True,
    help=VERSION_HELP,
    canary=True,
)
def upgrade(run: Run, to: str = "", plan: bool = False) -> None:
    """Upgrade etcd, one member at a time.

        inv upgrade
        inv upgrade 3.7.4 --plan
        inv upgrade 3.7.4

    Without a version, upgrades to the version in config.yaml if a member has an
    older one, and otherwise to the newest patch release. To see the other
    possible releases, run inv upgrade --plan.

    Takes a backup first. Steps through each intermediate minor version, and
    migrates the settings in config.yaml. If a member does not start with the new
    version, it is rolled back to the old one and the run stops.
    """
    from etcdops.tasks.upgrade.upgrade import upgrade

    upgrade(run, to, plan=plan)


@task("dry_run", "json", group=Group.EVERY_DAY, help=VERSION_HELP, canary=True)
def downgrade(run: Run, to: str = "", plan: bool = False) -> None:
    """Downgrade etcd, one member at a time.

        inv downgrade 3.6.16 --plan
        inv downgrade 3.6.16

    Works like upgrade. You can downgrade to an older patch release, or to an
    older minor release down to 3.5. To go from 3.5 to 3.4, restore a backup from
    before the upgrade instead.
    """
    from etcdops.tasks.upgrade.upgrade import downgrade

    downgrade(run, to, plan=plan)
