"""Tasks that inspect the cluster's health, logs and history, and the ``ssh`` task."""

from etcdops.cli.task import Run, exit_on_failure, task
from etcdops.task_spec import ANY_RUNTIME, UNITS, UNITS_AND_PODS, Group


@task(
    "json",
    group=Group.STEPS,
    listed_last=True,
    guide_step=True,
    runtimes=ANY_RUNTIME,
    read_only=True,
)
def health(run: Run) -> None:
    """Step 7 of 7: Check that every member is healthy.

        inv health

    The exit code is 5 if a member is unhealthy, and 4 if a host is unreachable.
    """
    from etcdops.tasks.status.health import health

    health(run)


@task(
    "json", group=Group.EVERY_DAY, guide_step=True, runtimes=ANY_RUNTIME, read_only=True
)
def status(run: Run) -> None:
    """Show the cluster: members, leader, backups, certificates.

        inv status

    Shows each member's role, health, version, database size, lag in raft entries,
    alarms, and days until its certificate expires. Changes nothing, and works
    even if hosts are down.
    """
    from etcdops.tasks.status.status import status

    status(run)


@task(
    "json", group=Group.MEMBERS, guide_step=True, runtimes=ANY_RUNTIME, read_only=True
)
def members(run: Run) -> None:
    """Show the member list as etcd reports it.

        inv members

    To also see each member's health, run inv status.
    """
    from etcdops.tasks.status.members import members

    members(run)


@task(
    "json",
    group=Group.EVERY_DAY,
    runtimes=ANY_RUNTIME,
    checks_updates=True,
    read_only=True,
    help={"all": "Also list the checks that passed."},
)
def doctor(run: Run, all_: bool = False) -> None:
    """Find problems in the cluster and suggest fixes.

        inv doctor

    Checks members, settings, versions, alarms, free space, disks, network,
    clocks, certificates and backups. Changes nothing, and works even if hosts are
    down. The exit code is 5 if something needs attention.
    """
    from etcdops.tasks.doctor.doctor import doctor

    doctor(run, show_all=all_)


@task(
    group=Group.EVERY_DAY,
    lock=False,  # the command is the operator's own
    runtimes=ANY_RUNTIME,
    forwards=True,
    words=True,
)
def ssh(run: Run) -> None:
    """Log in to a member's host: inv ssh etcd02.

        inv ssh etcd02
        inv ssh all df -h

    Uses the SSH user, key and jump host from config.yaml. With "all", runs the
    command as root on all hosts in parallel.
    """
    from etcdops.tasks.status.ssh_task import log_in

    exit_on_failure(log_in(run))


@task(
    group=Group.EVERY_DAY,
    runtimes=UNITS_AND_PODS,
    variadic=True,
    read_only=True,
    member_arguments=["member"],
    help={
        "member": "Only these members (default: all).",
        "lines": "The number of lines per member (default: 100).",
        "since": "Show all lines since this time: 14:00, or 1h for an hour ago.",
        "errors": "Only warnings and errors.",
        "follow": "Keep printing new lines until Ctrl-C.",
    },
)
def logs(
    run: Run,
    member: str = "",
    lines: int = 100,
    since: str = "",
    errors: bool = False,
    follow: bool = False,
) -> None:
    """Show etcd's logs from the hosts.

        inv logs etcd02
        inv logs --errors --since=1d
        inv logs --follow

    Prints the most recent lines from each host's journal or pod log, merged in
    chronological order. Times are in UTC.
    """
    from etcdops.tasks.status.logs import logs

    names = run.config.selected_names(member)
    logs(run, names, lines, since, errors=errors, follow=follow)


@task(
    "json",
    group=Group.EVERY_DAY,
    runtimes=ANY_RUNTIME,
    takes_keys=True,
    read_only=True,
    help={
        "prefix": "Only keys with this prefix (default: all).",
        "since": "Start at this time: 14:00, or 10m for ten minutes ago (default: 1h).",
        "hex": "Read and print keys in hexadecimal.",
    },
)
def who(run: Run, prefix: str = "", since: str = "1h", hex: bool = False) -> None:
    """Show which clients write most, and whose requests are slow.

        inv who
        inv who /school/ --since=10m

    Use this when the cluster is unexpectedly busy. Clients are identified by
    their certificate or user name. For slow requests (over 300 ms), only the
    client's address is known. Changes nothing.
    """
    from etcdops.tasks.status.who import who

    who(run, prefix, since, in_hex=hex)


@task("json", group=Group.START, runtimes=ANY_RUNTIME, read_only=True)
def check(run: Run) -> None:
    """Check that the hosts are ready for deploy.

        inv check

    Looks for host problems that would make deploy refuse, measures disk speed,
    and tests whether the hosts can reach each other. The disk test writes a
    temporary file of half a megabyte on each host. The exit code is 5 if
    something needs attention.
    """
    from etcdops.tasks.doctor.check_hosts import check

    check(run)


@task("json", group=Group.TROUBLE, runtimes=ANY_RUNTIME, read_only=True)
def alarms(run: Run) -> None:
    """Show etcd's alarms: NOSPACE and CORRUPT.

        inv alarms

    To clear NOSPACE, run inv space. For advice on CORRUPT, run inv check-data.
    The exit code is 5 if there is an alarm.
    """
    from etcdops.tasks.space.alarms import alarms

    alarms(run)


@task("json", group=Group.TROUBLE, runtimes=ANY_RUNTIME, read_only=True)
def check_data(run: Run) -> None:
    """Check that all members have the same data.

        inv check-data

    Compares hashes of the data. The exit code is 5 if they differ.
    """
    from etcdops.tasks.status.check_data import check_data

    check_data(run)


@task(group=Group.TROUBLE, runtimes=UNITS, words=True, read_only=True)
def verify(run: Run) -> None:
    """Test the files, ports and TLS setup of every host.

        inv verify

    Checks files, modes, owners, the systemd unit and the certificates on each
    host, and that clients without a certificate are rejected. Changes nothing.
    Uses pytest-testinfra, and passes it any arguments after --, such as a
    file with your own tests.
    """
    from etcdops.tasks.doctor.start_verify import verify

    exit_on_failure(verify(run))


@task(
    "json",
    group=Group.EVERY_DAY,
    runtimes=ANY_RUNTIME,
    read_only=True,
    help={
        "which": "A run ID, part of one, or latest (default: list the runs).",
        "limit": "The number of runs to list, or 0 for all (default: 20).",
        "calls": "Show each remote call on its own line.",
        "since": (
            "List all runs since this time: 14:00, yesterday, or 30d for 30 days ago."
        ),
    },
)
def history(
    run: Run, which: str = "", limit: int = 20, calls: bool = False, since: str = ""
) -> None:
    """Show past runs of tasks that make changes, from this machine.

        inv history            # list the runs
        inv history latest     # what the latest run found and did

    Reads the run records in .etcdops/runs, next to config.yaml. Does not contact
    any host.
    """
    from etcdops.remote.runs import time_args
    from etcdops.tasks.status.history import history

    start_time = time_args.parse_and_report(run, since, "--since") if since else None
    history(run, which, limit, start_time, calls=calls)
