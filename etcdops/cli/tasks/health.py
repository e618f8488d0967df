"""Tasks that inspect the cluster's health, logs and history, and the ``ssh`` task."""

from __future__ import annotations

from etcdops.cli.task import Run, exit_on_failure, task


@task("json", read_only=True)
def health(run: Run) -> None:
    """Check that every member is healthy.

        inv health

    The exit code is 5 if a member is not healthy, and 4 if a host cannot be
    reached.
    """
    from etcdops.tasks.status.health import health

    health(run)


@task("json", read_only=True)
def status(run: Run) -> None:
    """Show the cluster: members, leader, backups, certificates.

        inv status

    For each member: role, health, version, size of the database, entries that it
    is behind, alarms, and days until its certificate expires. Changes nothing, and
    works even if hosts are down.
    """
    from etcdops.tasks.status.status import status

    status(run)


@task("json", read_only=True)
def members(run: Run) -> None:
    """Show etcd's own list of members.

        inv members

    inv status also shows how they are.
    """
    from etcdops.tasks.status.members import members

    members(run)


@task("json", read_only=True, help={"all": "Also list the checks that passed"})
def doctor(run: Run, all_: bool = False) -> None:
    """Find problems in the cluster, and say what to do.

        inv doctor

    Checks members, settings, versions, alarms, free space, disks, network, clocks,
    certificates and backups. Changes nothing, and works even if hosts are down.
    The exit code is 5 if something needs care.
    """
    from etcdops.tasks.doctor.doctor import doctor

    doctor(run, show_all=all_)


@task(words=True)
def ssh(run: Run) -> None:
    """Log in to the host of a member: inv ssh etcd02.

        inv ssh etcd02
        inv ssh all df -h

    With the user, the key and the jump host of config.yaml. With all, the command runs
    on all hosts at once, as root.
    """
    from etcdops.tasks.status.ssh_task import log_in

    exit_on_failure(log_in(run))


@task(
    variadic=True,
    read_only=True,
    help={
        "member": "Only this member, or these [all]",
        "lines": "How many lines of each member [100]",
        "since": "All lines from this time on: 14:00, or 1h for an hour ago",
        "errors": "Only warnings and errors.",
        "follow": "Keep printing new lines, until Ctrl-C.",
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
    """Show what etcd has logged on its hosts.

        inv logs etcd02
        inv logs --errors --since=1d
        inv logs --follow

    The newest lines from the journal of each host, in the order of time (UTC).
    """
    from etcdops.tasks.status.logs import logs

    names = run.config.selected_names(member)
    logs(run, names, lines, since, errors=errors, follow=follow)


@task(
    "json",
    read_only=True,
    help={
        "prefix": "Only keys that begin with this text [all]",
        "since": "From this time on: 14:00, or 10m for ten minutes ago [1h]",
        "hex": "Read and print keys in hexadecimal.",
    },
)
def who(run: Run, prefix: str = "", since: str = "1h", hex: bool = False) -> None:
    """Show which clients write most, and whose requests are slow.

        inv who
        inv who /school/ --since=10m

    Use it when the cluster is busy and nobody knows why. A client has the name of
    its certificate or user. Requests that take more than 300 ms have only the
    client's address. Changes nothing.
    """
    from etcdops.tasks.status.who import who

    who(run, prefix, since, in_hex=hex)


@task("json", read_only=True)
def check(run: Run) -> None:
    """Check that the hosts are ready for deploy.

        inv check

    Checks everything that deploy would refuse; also the speed of the disks, and
    whether the hosts reach each other. For the disks, it writes a test file of
    half a megabyte on each host and deletes it again. The exit code is 5 if
    something needs care.
    """
    from etcdops.tasks.doctor.check_hosts import check

    check(run)


@task("json", read_only=True)
def alarms(run: Run) -> None:
    """Show the alarms of etcd: NOSPACE and CORRUPT.

        inv alarms

    inv space ends NOSPACE, and inv check-data says what to do about CORRUPT.
    The exit code is 5 if there is an alarm.
    """
    from etcdops.tasks.space.alarms import alarms

    alarms(run)


@task("json", read_only=True)
def check_data(run: Run) -> None:
    """Check that all members have the same data.

        inv check-data

    Compares hashes of the data. The exit code is 5 if they differ.
    """
    from etcdops.tasks.status.check_data import check_data

    check_data(run)


@task(words=True, read_only=True)
def verify(run: Run) -> None:
    """Test files, ports and TLS of every host.

        inv verify

    Checks files, modes, owners, the systemd unit and the certificates on each
    host, and that clients without a certificate are refused. Changes nothing. Uses
    pytest-testinfra, and gives it the words after --. Needs sudo without a
    password unless the user is root.
    """
    from etcdops.tasks.doctor.start_verify import verify

    exit_on_failure(verify(run))


@task(
    "json",
    read_only=True,
    help={
        "which": "The id of a run, or a part of it, or latest [a table of all runs]",
        "limit": "How many runs the table shows; 0 shows all [20]",
        "calls": "Show each remote call in a line of its own.",
        "since": "All runs from this time on: 14:00, yesterday, or 30d for 30 days ago",
    },
)
def history(
    run: Run, which: str = "", limit: int = 20, calls: bool = False, since: str = ""
) -> None:
    """Show the runs on this machine of tasks that change something.

        inv history            # a table of the runs
        inv history latest     # what the newest run saw and did

    Reads the records in .etcdops/runs beside config.yaml, and asks no host.
    """
    from etcdops.remote.runs import time_args
    from etcdops.tasks.status.history import history

    start_time = time_args.parse_and_report(run, since, "--since") if since else None
    history(run, which, limit, start_time, calls=calls)
