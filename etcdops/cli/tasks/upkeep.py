"""Let the cluster look after itself."""

from __future__ import annotations

from etcdops.cli.task import Run, task


@task("dry_run", "json")
def upkeep(run: Run) -> None:
    """Do what is due: certificates, backups, database space.

    Renews the members' certificates and reminds you of the others, makes or collects
    backups and tests one now and then, archives the WAL of continuous backups,
    deletes old backups and old data as config.yaml says, compacts a full database,
    and defragments. Restarts no member, and asks nothing. Safe at any time.
    inv upkeep.schedule lets it run by itself.
    """
    from etcdops.tasks.upkeep.upkeep import upkeep

    upkeep(run)


@task("dry_run")
def schedule(run: Run) -> None:
    """Run upkeep from a timer on the control machine.

    Installs a systemd timer, for root or for you, whoever calls it, with upkeep.every
    of config.yaml. On a machine without systemd, it prints the line for cron.
    """
    from etcdops.tasks.upkeep.schedule import schedule

    schedule(run)


@task("dry_run")
def unschedule(run: Run) -> None:
    """Remove the timer of upkeep from the control machine."""
    from etcdops.tasks.upkeep.schedule import unschedule

    unschedule(run)
