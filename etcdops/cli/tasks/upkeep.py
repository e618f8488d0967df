"""Tasks that run and schedule upkeep, the cluster's routine maintenance."""

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync
from etcdops.task_spec import ANY_RUNTIME, Group


@task(
    "dry_run",
    "json",
    group=Group.EVERY_DAY,
    runtimes=ANY_RUNTIME,
    sync=Sync.REPORTS_STALE | Sync.OBSERVES,
    on_other_cluster="skip",
    help={
        "test_notification": (
            "Run no jobs; send a test failure from this machine to notify.url and"
            " notify.command. A monitoring service shows upkeep as failed until its"
            " next successful run."
        )
    },
)
def upkeep(run: Run, test_notification: bool = False) -> None:
    """Run due maintenance: certificates, backups, database space.

        inv upkeep --dry-run
        inv upkeep

    Renews the members' certificates and reminds you about the others, takes or
    collects backups and periodically tests one, archives the WAL for continuous
    backups, deletes old backups and old data as configured in config.yaml,
    compacts a full database, and defragments. Never restarts a member or asks for
    confirmation, and is safe to run at any time.

    To run it automatically, use inv upkeep.schedule, whose --help also explains
    failure notifications.
    """
    from etcdops.tasks.upkeep.notification_check import send_test_notification
    from etcdops.tasks.upkeep.upkeep import upkeep

    if test_notification:
        send_test_notification(run)
    else:
        upkeep(run)


@task("dry_run", group=Group.EVERY_DAY, runtimes=ANY_RUNTIME)
def schedule(run: Run) -> None:
    r"""Schedule upkeep and the WAL archiver on this machine.

        inv upkeep.schedule

    Installs a systemd timer for the calling user (root or you), with the interval
    from upkeep.every in config.yaml. If backup.continuous has a shorter interval,
    also installs the WAL archiver as a service. On a machine without systemd,
    prints a crontab line instead.

    To post failures to a chat service such as Slack or Mattermost, run the
    command below with URL replaced by your webhook. It requires jq and curl on
    this machine, and also on the hosts if you use inv snapshot.schedule.

        inv config notify.command "jq -Rs '{text: .}' | \
            curl -fsS -H 'Content-Type: application/json' -d @- URL"

    For email, and for a service that detects missed runs, see
    docs/upkeep.md#notifications.
    """
    from etcdops.tasks.upkeep.schedule import schedule

    schedule(run)


@task("dry_run", group=Group.EVERY_DAY, runtimes=ANY_RUNTIME, sync=Sync.NEVER_BLOCKED)
def unschedule(run: Run) -> None:
    """Stop upkeep and the WAL archiver on this machine.

        inv upkeep.unschedule

    Scheduled backups on the hosts continue until you run inv snapshot.unschedule.
    """
    from etcdops.tasks.upkeep.schedule import unschedule

    unschedule(run)
