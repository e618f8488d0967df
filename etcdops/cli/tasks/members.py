"""Tasks that change the membership or the leader, or destroy the cluster."""

from etcdops.cli.task import Run, task
from etcdops.errors import UsageError
from etcdops.recovery.project_dir.policy import Sync
from etcdops.task_spec import ANY_RUNTIME, Group


@task(
    "dry_run",
    group=Group.MEMBERS,
    guide_step=True,
    runtimes=ANY_RUNTIME,
    sync=Sync.NEVER_BLOCKED,
    member_arguments=["to"],
    help={
        "to": "The new leader (default: the other voting member with the newest data)."
    },
)
def move_leader(run: Run, to: str = "") -> None:
    """Transfer leadership to another member.

        inv move-leader
        inv move-leader etcd02

    Without a name, picks the other voting member with the most recent data.
    """
    from etcdops.tasks.members.move_leader import move_leader

    move_leader(run, run.config.name_of(to))


@task(
    "dry_run",
    "yes",
    group=Group.MEMBERS,
    guide_step=True,
    destructive=True,
    repairs=True,
    variadic=True,  # to explain that several addresses are not supported
    sync=Sync.NEW_MEMBERS,
    help={
        "name": (
            "The name of the new member. If you pass an address instead, the next"
            " free name is used."
        ),
        "address": (
            "ADDRESS or USER@ADDRESS of its host (default: its address in"
            " config.yaml, if it is already listed)."
        ),
        "ssh": "HOST or HOST:PORT for SSH, if SSH cannot use the IP address.",
    },
)
def add_member(run: Run, name: str, address: str = "", ssh: str = "") -> None:
    """Add a new member to the running cluster.

        inv add-member 10.0.0.14
        inv add-member etcd04 10.0.0.14

    Checks and prepares the host, adds the member as a learner, and promotes it to
    a voting member once it has caught up. Then adds the member to config.yaml. If
    anything fails or you press Ctrl-C before the promotion, the new member is
    removed. If the run stops later, or is killed, run the same command again.
    """
    from etcdops.config.member_rules import ONE_AT_A_TIME, next_name
    from etcdops.config.types import is_ip_address
    from etcdops.tasks.members.add import add_member

    config = run.config
    config.require_address(address)
    is_host = "@" in name or is_ip_address(name)
    host = address.rpartition("@")[2]
    is_own = name == host or any(
        (member.name, member.address) == (name, host) for member in config.members
    )
    if "," in name + address or (is_host and address and not is_own):
        raise UsageError("several hosts were given", hint=ONE_AT_A_TIME)
    is_unnamed = is_host and not address and name not in config.names
    address, ssh = _split_login(name if is_unnamed else address, ssh)
    if is_unnamed:
        known = (member.name for member in config.members if member.address == address)
        if not (name := next(known, "")):
            name = next_name(config.names, address)
            run.ui.line(f"the new member is named {name}")
    add_member(run, name, address, ssh)


def _split_login(address: str, ssh: str) -> tuple[str, str]:
    """Move the user in USER@ADDRESS to the SSH destination, unless that has its own."""
    user, _, address = address.rpartition("@")
    if user and "@" not in ssh:
        ssh = f"{user}@{ssh or address}"
    return address, ssh


@task(
    "dry_run",
    "yes",
    group=Group.MEMBERS,
    guide_step=True,
    destructive=True,
    sync=Sync.NEVER_BLOCKED,
    on_other_cluster="skip",
    help={"name": "The name, ID or address of the member."},
)
def remove_member(run: Run, name: str) -> None:
    """Permanently remove a member from the cluster.

        inv remove-member etcd03

    Removes the member from the cluster, stops etcd on its host, and removes it
    from config.yaml. Its data is set aside on the host, not deleted. Refuses if
    the remaining members would have no quorum. Works even if the host is dead. If
    the run is interrupted, run the same command again.

    Also revokes its certificates, and restarts the members that have open client
    connections, one at a time. Exits with code 5 if that would lose the quorum.
    """
    from etcdops.tasks.members.remove import remove_member

    remove_member(run, name)


@task(
    "dry_run",
    "yes",
    group=Group.MEMBERS,
    destructive=True,
    repairs=True,
    variadic=True,
    sync=Sync.NEVER_BLOCKED,
    on_other_cluster="skip",
    member_arguments=["old"],
    help={
        "old": "The name of the member to replace.",
        "with": "The name of the new member (default: unchanged).",
        "address": "ADDRESS or USER@ADDRESS of the new host (default: unchanged).",
        "ssh": "HOST or HOST:PORT for SSH, if SSH cannot use the IP address.",
    },
)
def replace_member(
    run: Run, old: str, address: str = "", with_: str = "", ssh: str = ""
) -> None:
    """Replace a member after a failure, or with a new machine.

        inv replace-member etcd02
        inv replace-member etcd02 10.0.0.14
        inv replace-member etcd02 etcd04 10.0.0.14

    Use this for a dead host, a failed disk or lost data, or to move to a
    different machine. Checks the new host first. Then removes the old member,
    adds the new one as a learner, and promotes it once it has caught up. Ends
    with the same restarts as remove-member. If the run is interrupted, run the
    same command again.
    """
    from etcdops.config.member_rules import name_at
    from etcdops.config.types import is_ip_address
    from etcdops.tasks.members.replace import replace_member

    new, _, address = address.rpartition(",")
    if "@" in new or (is_ip_address(new) and new != address.rpartition("@")[2]):
        raise UsageError(
            "several new hosts were given",
            hint="replace one member at a time: `inv replace-member OLD ADDRESS`",
        )
    if new and with_:
        raise UsageError(
            f"both --with={with_} and {new} were given; pass only one new name"
        )
    try:
        run.config.require_address(address)
    except UsageError as error:  # probably a new name without an address
        member = run.config.member(run.config.name_of(old))
        command = f"`inv replace-member {member.name} {address} {member.address}`"
        error.hint = f"for a new name on the same host: {command}"
        raise
    address, ssh = _split_login(address, ssh)
    old = run.config.name_of(old)
    new = with_ or new
    # A member that is named after its host does not pass that name on to another host.
    if address and not new and is_ip_address(old):
        new = name_at(old, address)
    replace_member(run, old, new, address, ssh)


@task(
    "dry_run",
    "yes",
    group=Group.MEMBERS,
    destructive=True,
    sync=Sync.NEW_MEMBERS,
    member_arguments=["name"],
    help={
        "name": "The name of the member.",
        "address": "The new IP address of its host, if it is not in config.yaml yet.",
    },
)
def move_member(run: Run, name: str, address: str = "") -> None:
    """Update a member's address after its IP has changed.

        inv move-member etcd02 10.0.0.22

    Use this for a host that has a new IP address but still has its data. For a
    new machine, use inv replace-member. Updates the member list, the
    certificates, etcd.conf and config.yaml, and restarts the member.
    """
    from etcdops.tasks.members.move import move_member

    move_member(run, run.config.name_of(name), address)


@task(
    "dry_run",
    "yes",
    group=Group.MEMBERS,
    destructive=True,
    help={
        "delete_data": (
            "Also delete the data on the hosts, including set-aside data and"
            " scheduled backups."
        ),
    },
)
def destroy(run: Run, delete_data: bool = False) -> None:
    """Take a final backup and remove the cluster from its hosts.

        inv destroy --dry-run
        inv destroy

    Shows the plan and the connected clients, and asks you to type the cluster's
    name. Then removes etcd, its timers and its firewall rules. Unless you pass
    --delete-data, the data is set aside on the hosts. The project directory and
    the store are kept, so inv restore latest recovers every write. If the run is
    interrupted, run the same command again.
    """
    from etcdops.tasks.destroy.destroy import destroy

    destroy(run, delete_data=delete_data)
