"""Rules for the hosts' file systems, their free space, and the database sizes."""

from etcdops import paths
from etcdops.formats.etcd.quota_and_defrag import members_near_quota
from etcdops.formats.etcd.why_down import CHANGE_DISK
from etcdops.output import MIB, format_size
from etcdops.remote.hosts import preflight
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, findings
from etcdops.tasks.space.defrag import databases

# WAL files are 64 MB each, and etcd preallocates the next before the current one is
# full.
SPACE_FOR_WAL = 256 * MIB
MEMORY_FILESYSTEMS = ("tmpfs", "ramfs")
REMOTE_FILESYSTEMS = ("nfs", "cifs", "smb2", "fuseblk", "ceph", "9p", "v9fs")
LOCAL_DISK_HINT = f"etcd needs a local disk: {CHANGE_DISK}"


def room(cluster: Inspection) -> FindingsAndSummary:
    """Report unsuitable file systems, and too little free space for the WAL."""
    free_bytes = []
    for name, host in cluster.hosts.items():
        directory = paths.DATA_DIR
        if host.filesystem in MEMORY_FILESYSTEMS:
            yield Finding(
                "error",
                f"{directory} is in memory ({host.filesystem}): a reboot deletes the"
                " member's data",
                name,
                LOCAL_DISK_HINT,
            )
        elif host.filesystem in REMOTE_FILESYSTEMS:
            yield Finding(
                "warning",
                f"{directory} is on a remote file system ({host.filesystem})",
                name,
                LOCAL_DISK_HINT,
            )
        space = host.free_space
        wal_path = host.wal_path
        if space.get(wal_path, SPACE_FOR_WAL) < SPACE_FOR_WAL:
            yield Finding(
                "warning",
                f"{format_size(space[wal_path])} free for its WAL in {wal_path}: a"
                " full disk stops the member",
                name,
                f"keep at least {format_size(SPACE_FOR_WAL)} free there",
            )
        if directory in space:
            free_bytes.append(space[directory])
    if free_bytes:
        uses_state_dir = cluster.runtime.data_dir == paths.STATE_DIR  # as with kubeadm
        shown_dir = paths.STATE_DIR if uses_state_dir else paths.DATA_DIR
        yield f"at least {format_size(min(free_bytes))} free for {shown_dir}"


def database(cluster: Inspection) -> FindingsAndSummary:
    """Report databases that are nearly full, mostly unused, or may outgrow the disk."""
    yield from findings(preflight.release.never_compacts(cluster.config))
    by_member = databases(cluster.hosts)
    for name, text in members_near_quota(by_member).items():
        yield Finding(
            "error",
            text,
            name,
            "to free space, unless the keys themselves fill it: `inv space`",
        )
    for name, sizes in by_member.items():
        if sizes.is_worth_defragmenting:
            yield Finding("warning", str(sizes), name, "to reclaim it: `inv defrag`")
        may_grow = sizes.quota - sizes.size
        if sizes.quota and sizes.free < may_grow:
            yield Finding(
                "warning",
                f"{format_size(sizes.free)} free on the disk, but its database may"
                f" grow by {format_size(may_grow)}: a full disk stops the member,"
                " while a full quota only blocks writes",
                name,
                "free some space, or set quota-backend-bytes in cluster.settings, then"
                " `inv deploy`",
            )
    if by_member:
        largest = format_size(max(sizes.size for sizes in by_member.values()))
        share = 100 * max(sizes.share for sizes in by_member.values())
        memory = max(
            (member_metrics.memory for member_metrics in cluster.metrics.values()),
            default=0,
        )
        in_memory = (
            f"; etcd uses up to {format_size(memory)} of memory" if memory else ""
        )
        yield f"at most {largest}, {share:.0f} % of the quota{in_memory}"
