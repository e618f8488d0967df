"""Tasks that change the membership or the leader, or destroy the cluster."""

from __future__ import annotations

from etcdops.cli.task import Run, task
from etcdops.errors import UsageError
from etcdops.recovery.project_dir.policy import Sync


@task(
    "dry_run",
    sync=Sync.NEVER_BLOCKED,
    help={"to": "The new leader [the voter with the most recent data]"},
)
def move_leader(run: Run, to: str = "") -> None:
    """Make another member the leader.

        inv move-leader
        inv move-leader etcd02

    Without a name, it takes the voter with the most recent data.
    """
    from etcdops.tasks.members.move_leader import move_leader

    move_leader(run, run.config.name_of(to))


@task(
    "dry_run",
    "yes",
    help={
        "name": "The name of the new member; with only its address, the next free name",
        "address": (
            "The IP address of its host [that in config.yaml, if the member is there"
            " already]"
        ),
        "ssh": "HOST or HOST:PORT for SSH, if the IP address does not work for that",
    },
)
def add_member(run: Run, name: str, address: str = "", ssh: str = "") -> None:
    """Add a new member to the running cluster.

        inv add-member 10.0.0.14
        inv add-member etcd04 10.0.0.14

    Checks and prepares the host, adds the member as a learner, and makes it a
    voter when it has all data. Then it adds the member to config.yaml. If
    something fails before that, or you press Ctrl-C, the changes are undone. If a
    run was killed, run the same command again.
    """
    from etcdops.config.types import is_ip_address
    from etcdops.tasks.members.add import add_member, next_name

    run.config.require_address(address)
    if is_ip_address(name) and not address:
        address = name
        name = run.config.name_of(address)
        if name == address:
            name = next_name(run.config.names)
            run.ui.line(f"the new member is called {name}")
    add_member(run, name, address, ssh)


@task(
    "dry_run",
    "yes",
    sync=Sync.NEVER_BLOCKED,
    help={"name": "The name, id or address of the member"},
)
def remove_member(run: Run, name: str) -> None:
    """Remove a member from the cluster for good.

        inv remove-member etcd03

    Refuses if the other members would have no quorum. Removes the member from the
    cluster, stops etcd on its host, and removes it from config.yaml. Its data is
    renamed on the host, not deleted. Works if the host is dead. If a run was
    killed, run the same command again.
    """
    from etcdops.tasks.members.remove import remove_member

    remove_member(run, name)


@task(
    "dry_run",
    "yes",
    variadic=True,
    sync=Sync.NEVER_BLOCKED,
    help={
        "old": "The name of the lost member",
        "with": "The name of the new member [the same]",
        "address": "The IP address of the new host [the same]",
        "ssh": "HOST or HOST:PORT for SSH, if the IP address does not work for that",
    },
)
def replace_member(
    run: Run, old: str, address: str = "", with_: str = "", ssh: str = ""
) -> None:
    """Replace a member by a new one: a lost host, or a new machine.

        inv replace-member etcd02
        inv replace-member etcd02 10.0.0.14
        inv replace-member etcd02 etcd04 10.0.0.14

    For a dead host, a dead disk or lost data, and for another machine. Checks the
    new host first. Then it removes the old member, adds the new one as a learner,
    and makes it a voter when it has all data. If a run was killed, run the same command
    again.
    """
    from etcdops.tasks.members.replace import replace_member

    new, _, address = address.rpartition(",")
    if new and with_:
        raise UsageError(f"--with={with_} and {new}: write one name")
    try:
        run.config.require_address(address)
    except UsageError as error:  # probably a new name without an address
        member = run.config.member(run.config.name_of(old))
        command = f"`inv replace-member {member.name} {address} {member.address}`"
        error.hint = f"for a new name on the same host: {command}"
        raise
    replace_member(run, run.config.name_of(old), with_ or new, address, ssh)


@task(
    "dry_run",
    "yes",
    help={
        "name": "The name of the member",
        "address": "The new IP address of its host, if it is not in config.yaml yet",
    },
)
def move_member(run: Run, name: str, address: str = "") -> None:
    """Tell the cluster the new address of a member.

        inv move-member etcd02 10.0.0.22

    For a host that has a new IP address and still has its data. A new machine
    needs inv replace-member. Changes the member list, the certificates,
    etcd.conf and config.yaml, and restarts the member.
    """
    from etcdops.tasks.members.move import move_member

    move_member(run, run.config.name_of(name), address)


@task(
    "dry_run",
    "yes",
    help={
        "delete_data": (
            "Also delete the data on the hosts, with old data and scheduled backups."
        ),
    },
)
def destroy(run: Run, delete_data: bool = False) -> None:
    """Remove the whole cluster from its hosts, after a last backup.

        inv destroy --dry-run
        inv destroy

    Shows the plan and the connected clients, and asks for the name of the cluster.
    Then it removes etcd, its timers and its firewall rules. The data is renamed on
    the hosts, not deleted. This directory and the store stay, so inv restore latest
    brings back every write. If a run was killed, run the same command again.
    """
    from etcdops.tasks.destroy.destroy import destroy

    destroy(run, delete_data=delete_data)
