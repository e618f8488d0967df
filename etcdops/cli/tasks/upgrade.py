"""Tasks that change the etcd version."""

from __future__ import annotations

from etcdops.cli.task import Run, task

VERSION_HELP = {
    "to": "The etcd version, such as 3.6.16",
    "plan": (
        "Show the versions in between, what changes, and how to go back. Change"
        " nothing."
    ),
}


@task("dry_run", "json", help=VERSION_HELP, canary=True)
def upgrade(run: Run, to: str = "", plan: bool = False) -> None:
    """Change to a newer etcd version, one member at a time.

        inv upgrade
        inv upgrade 3.7.4 --plan
        inv upgrade 3.7.4

    Without a version, to that of config.yaml, or else to the newest patch release;
    inv upgrade --plan also names the other releases that are possible.

    Makes a backup first. Goes through each minor version in between, and translates
    the settings in config.yaml. If a member does not start with the new version, it
    gets the old one back, and the run stops there.
    """
    from etcdops.tasks.upgrade.upgrade import upgrade

    upgrade(run, to, plan=plan)


@task("dry_run", "json", help=VERSION_HELP, canary=True)
def downgrade(run: Run, to: str = "", plan: bool = False) -> None:
    """Change to an older etcd version, one member at a time.

        inv downgrade 3.6.16 --plan
        inv downgrade 3.6.16

    To an older patch version, from 3.7 to 3.6, or from 3.6 to 3.5. Works like
    upgrade. Not from 3.5 to 3.4: restore a backup from before instead.
    """
    from etcdops.tasks.upgrade.upgrade import downgrade

    downgrade(run, to, plan=plan)
