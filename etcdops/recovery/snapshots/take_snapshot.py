"""Take a snapshot of one member.

The member's host saves the snapshot and sends it to the control machine, and both sides
verify it.
"""

import secrets
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from etcdops import __version__, host_scripts
from etcdops.errors import HostError
from etcdops.formats.etcd.etcdctl_output import parse_object, parse_view
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.file_damage import DamagedFile
from etcdops.formats.etcd_files.verify import (
    RecordedMember,
    SnapshotInfo,
    verify_snapshot,
)
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.output import Progress
from etcdops.recovery.snapshots import temporary_certificates
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.hosts.script_report import Report, decode
from etcdops.remote.ssh import CommandResult, Host, timeout_for_size
from etcdops.remote.ssh.compression import block_digests

DATABASE_SIZE = host_scripts.MEMBER.then(
    'find_member; stat -c %s -- "$member_data/member/snap/db" || echo 0'
)
DESCRIBE = host_scripts.REPORT_MEMBER.then(
    """status=$(client endpoint status --write-out=json) || exit
members=$(client member list --write-out=json) || exit
report taken "$(date +%s)"
report_member "$status" "$members"
"""
)


def take(
    host: Host,
    cluster: str,
    target: Path,
    *,
    quorum: bool,
    progress: Progress,
    similar: Path | None = None,
) -> Manifest:
    """Save a snapshot of the running member on ``host`` to the new file ``target``.

    With ``quorum``, the snapshot includes everything that the cluster had committed
    when this function was called. Otherwise, it includes only what this member has. The
    blocks that it shares with the file ``similar`` are not transferred.

    Raise ``HostError`` if the host failed, in which case another member may succeed.
    Any other ``OpsError`` is a failure on the control machine.
    """
    script = partial(
        host.run_with_credentials,
        host_scripts.SNAPSHOT,
        "l" if quorum else "s",
        block_digests(similar) if similar else "",
    )
    report, info = fetch(host, script, target, progress, similar=similar)
    if info.revision < int(report["asked"]):
        raise HostError(
            f"its snapshot is stale: revision {info.revision}, while the cluster was at"
            f" {report['asked']}",
            host=host.name,
        )
    manifest = build_manifest(host, cluster, report, info, MemberData())
    return manifest.model_copy(update={"entry": last_entry_in(target)})


def describe_member(host: Host) -> dict[str, str]:
    """Return the report about a running member that ``build_manifest`` needs."""
    return Report(host.run_with_credentials(DESCRIBE).stdout)


def save_stopped_member(
    host: Host,
    cluster: str,
    bin_dir: str,
    target: Path,
    log: wal.Wal,
    log_end: int,
    progress: Progress,
) -> tuple[Manifest, bool]:
    """Save a snapshot of a stopped member, including every entry in its WAL.

    A temporary etcd runs on a copy of the member's data to produce the snapshot.

    Return the manifest, and whether the database has entries that are missing from the
    WAL. In that case, the snapshot includes only committed entries.

    Args:
        bin_dir: The directory on the host that contains the etcd binary.
        log: The summary of the member's WAL, which must not be damaged.
        log_end: The offset at which the complete records in the last WAL file end.
    """
    size = int(host.run(DATABASE_SIZE).stdout)
    seconds = temporary_certificates.START_TIMEOUT + timeout_for_size(size)
    record = "".join(f"\\{byte:03o}" for byte in log.commit_record())
    arguments = (
        host_scripts.SAVE_STOPPED_MEMBER,
        str(seconds),
        str(log_end),
        record,
        bin_dir,
    )
    script = partial(host.run, *arguments, stdin=temporary_certificates.certificates())
    report, info = fetch(host, script, target, progress, silent_seconds=seconds)
    data = (
        compare_data.from_fields(report)
        if report["revision"] == str(info.revision)
        else MemberData()
    )
    # If the WAL is missing, take the IDs from the host's identity file.
    identity = parse_object(decode(report.get("identity", "")))
    for name, id_ in (("cluster_id", log.cluster_id), ("member_id", log.member_id)):
        report[name] = str(id_ or int(identity.get(name, "0"), 16))
    return build_manifest(host, cluster, report, info, data), bool(report["ahead"])


def fetch(
    host: Host,
    script: Callable[..., CommandResult],
    target: Path,
    progress: Progress,
    silent_seconds: float = 0,
    similar: Path | None = None,
) -> tuple[dict[str, str], SnapshotInfo]:
    """Run a script that sends a snapshot, save it to ``target``, and verify it.

    Return the script's report and the snapshot's metadata. See ``fetch_file`` for the
    transfer.
    """
    report = fetch_file(host, script, target, progress, silent_seconds, similar)
    try:
        return report, verify_snapshot(target)
    except DamagedFile as damage:
        # etcd copies damaged pages into a snapshot without noticing.
        problem = damage.describe("its snapshot")
        raise HostError(
            f"{problem}; its own database may have the same damage",
            host=host.name,
        ) from None


def build_manifest(
    host: Host,
    cluster: str,
    report: dict[str, str],
    info: SnapshotInfo,
    data: MemberData,
) -> Manifest:
    member_list = decode(report["members"])
    members = tuple(
        RecordedMember(
            f"{member.id:x}",
            member.name,
            member.peer_urls,
            member.client_urls,
            member.learner,
        )
        for member in parse_view({"members": member_list}, {}).members or ()
    )
    return Manifest(
        cluster=cluster,
        cluster_id=f"{int(report['cluster_id']):x}",
        token=report["token"],
        member=host.name,
        member_id=f"{int(report['member_id']):x}",
        etcd_version=report["version"],
        # Use the host's clock, because a laptop's clock may be hours behind.
        taken=datetime.fromtimestamp(int(report["taken"]), UTC),
        revision=info.revision,
        digits=f"{secrets.randbelow(10_000):04}",
        keys=data.keys,
        hash=data.hash,
        compact_revision=data.compact_revision,
        members=members or info.members,
        times=tuple(decode(report["times"]).splitlines()),
        scheduled="scheduled" in report,
        size=info.size,
        sha256=info.sha256,
        tool_version=__version__,
        stored_size=info.size,
        stored_sha256=info.sha256,
    )
