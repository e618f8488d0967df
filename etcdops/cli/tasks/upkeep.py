"""Tasks that run and schedule upkeep, the cluster's routine maintenance."""

from __future__ import annotations

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync


@task("dry_run", "json", sync=Sync.REPORTS_STALE | Sync.OBSERVES)
def upkeep(run: Run) -> None:
    """Do what is due: certificates, backups, database space.

        inv upkeep --dry-run
        inv upkeep

    Renews the members' certificates and reminds you of the others, makes or collects
    backups and tests one now and then, archives the WAL of continuous backups,
    deletes old backups and old data as config.yaml says, compacts a full database,
    and defragments. Restarts no member, and asks nothing. Safe at any time.
    inv upkeep.schedule lets it run by itself, and its --help says how to hear of
    failures.
    """
    from etcdops.tasks.upkeep.upkeep import upkeep

    upkeep(run)


@task("dry_run")
def schedule(run: Run) -> None:
    r"""Run upkeep and the WAL archiver on this machine.

        inv upkeep.schedule

    Installs a systemd timer, for root or for you, whoever calls it, with upkeep.every
    of config.yaml. With backup.continuous, it also installs the WAL archiver as a
    service. On a machine without systemd, it prints the line for cron.

    To post each failure to a chat such as Slack or Mattermost, put the address of its
    webhook in the place of URL. This needs jq and curl: here, and for
    inv snapshot.schedule also on the hosts.

        inv config notify.command "jq -Rs '{text: .}' | \
            curl -fsS -H 'Content-Type: application/json' -d @- URL"

    For mail, and for a service that notices missing runs: docs/upkeep.md#notifications
    """
    from etcdops.tasks.upkeep.schedule import schedule

    schedule(run)


@task("dry_run", sync=Sync.NEVER_BLOCKED)
def unschedule(run: Run) -> None:
    """Stop upkeep and the WAL archiver on this machine.

        inv upkeep.unschedule

    The members continue with their own backups until inv snapshot.unschedule.
    """
    from etcdops.tasks.upkeep.schedule import unschedule

    unschedule(run)
