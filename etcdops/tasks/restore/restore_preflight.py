"""Preflight checks for a restore. Some are shared with recover and destroy."""

from collections.abc import Collection, Iterable, Iterator

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.config.types import HostPort
from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.releases import parse_version, unsupported_release_reason
from etcdops.formats.etcd.why_down import FREE_SPACE, MOUNT_POINT_HINT
from etcdops.formats.etcd_files.stored_data import SPACE_FOR_WAL, space_to_restore
from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.host_results import HostResults
from etcdops.output import format_size
from etcdops.pki.layout import MEMBERS
from etcdops.pki.read_certificate import PemError, inspect
from etcdops.recovery.snapshots.snapshot import Snapshot, etcd_version
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import host_changes
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.preflight.settings import exceeds_quota
from etcdops.remote.hosts.stored_data import read_stored_data
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import client_access
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.other_installation import replacement_warnings, unread_data
from etcdops.tasks.restore.probe_members import client_urls, probe_members
from etcdops.tolerated import tolerate


def check(run: Run, old: OldCluster, snapshot: Snapshot, of_cluster: str) -> None:
    """Raise ``Refused`` with every reason not to restore this snapshot here."""
    preflight.refuse(
        [
            *data_cannot_be_replaced(run, old),
            *not_enough_space(run, old, snapshot.info.size),
            *preflight.tls.restore_changes_scheme(run.config, old.facts),
            *preflight.member_list.member_address_mismatches(run.config, old.facts),
            *running_members_not_in_config(run, old.facts, "status"),
            *incompatible_snapshot(
                run.config, snapshot.info, snapshot.manifest, of_cluster
            ),
            *keys_of_other_cluster(run, snapshot.manifest),
        ]
    )


def keys_of_other_cluster(run: Run, manifest: Manifest | None) -> Iterator[Refused]:
    """Yield a refusal if pki.dir was copied from the snapshot's original cluster.

    This is detected by a peer certificate for one of that cluster's hosts. With the
    same CAs, every host of this cluster could read and write in the original one.
    """
    config = run.config
    if (
        not manifest
        or manifest.cluster == config.cluster.name
        or not config.cluster.tls
    ):
        return
    theirs = {
        HostPort.of(url).host for member in manifest.members for url in member.peer_urls
    }
    theirs -= {name for member in config.members for name in member.own_addresses}
    for path in sorted(run.keystore.directory.glob(f"{MEMBERS}/*/peer.pem")):
        with tolerate(PemError):  # an unreadable certificate is not evidence
            if shared := sorted(theirs.intersection(inspect(path.read_bytes()).sans)):
                yield Refused(
                    f"{config.pki.dir} belongs to cluster {manifest.cluster} (it has a"
                    f" key for {shared[0]}), so the hosts of {config.cluster.name}"
                    " could read and write that cluster's data",
                    hint=(
                        f"move {config.pki.dir} away so that the restore creates new"
                        " CAs; see docs/rehearse.md"
                    ),
                    kind="pki-of-other-cluster",
                )
                return


def incompatible_snapshot(
    config: Config, info: SnapshotInfo, manifest: Manifest | None, of_cluster: str
) -> Iterator[Refused]:
    """Yield a refusal for each mismatch of cluster, authentication, size or version.

    ``of_cluster`` is the cluster that the snapshot must be from, or '' for this one.
    """
    expected = of_cluster or config.cluster.name
    if manifest and manifest.cluster != expected:
        yield Refused(
            f"the snapshot is from cluster {manifest.cluster}, not {expected}",
            hint=f"to restore it anyway: --of-cluster={manifest.cluster}",
            kind="snapshot-of-other-cluster",
        )
    if info.auth_enabled and not (config.cluster.tls or config.auth.user):
        yield Refused(
            "authentication is enabled in the snapshot, and without TLS the restored"
            " cluster requires a user and password",
            hint=(
                "set auth.user in config.yaml to a user in the snapshot that has the"
                " root role, such as root"
            ),
            kind="password-needed",
        )
    yield from exceeds_quota(config, info.size)
    snapshot_version = etcd_version(info, manifest)
    wanted = config.cluster.version
    if not snapshot_version:
        return
    theirs = parse_version(snapshot_version)[1]
    ours = parse_version(wanted)[1]
    if reason := unsupported_release_reason(snapshot_version):
        yield Refused(reason.message, hint=reason.hint, kind="snapshot-too-new")
    elif theirs > ours:
        yield Refused(
            f"the snapshot is from etcd {snapshot_version}, and the older etcd"
            f" {wanted} may not be able to read it",
            hint=f"set cluster.version to a 3.{theirs} release",
            kind="snapshot-too-new",
        )
    elif theirs < ours - 1:
        yield Refused(
            f"the snapshot is from etcd {snapshot_version}, which is too old: etcd"
            f" {wanted} requires data from 3.{ours - 1} or newer",
            hint=(
                f"set cluster.version to 3.{theirs + 1}.x, restore, and upgrade from"
                " there"
            ),
            kind="snapshot-too-old",
        )


def warn_of_new_settings(run: Run, old: OldCluster) -> None:
    """Warn about what the new cluster replaces or omits, and whom it locks out."""
    host_changes.warn_of_drift(run, old.facts)
    wanted = _reconfigured(run, old)
    reasons: list[Reason] = []
    for want in wanted.values():
        reasons += replacement_warnings(want.member, want.facts, want.pki)
    reasons += unread_data(old.facts)
    reasons += client_access.find_lockouts(run, wanted)
    client_access.warn_of_lockouts(run, reasons)
    run.announce_stop(old.facts)


def _reconfigured(run: Run, old: OldCluster) -> dict[str, DesiredHost]:
    """Return the desired state of the hosts that get the settings in config.yaml."""
    return {
        name: want
        for name, want in host_changes.desired_states(run, old.facts, "").items()
        if not want.facts.runtime.in_container
    }


def data_cannot_be_replaced(run: Run, old: OldCluster) -> list[Refused]:
    """Return the refusals that apply regardless of the snapshot.

    They cover unsuitable hosts, a pki.dir that does not match them, settings that
    reject the certificates, and data directories that cannot be renamed.
    """
    reasons = [*preflight.for_restore(run.config, old.facts)]
    for want in host_changes.desired_states(run, old.facts, "").values():
        reasons += (
            preflight.trusted_cas.pki_mismatch(want.facts, want.pki) if want.pki else ()
        )
    reasons += client_access.unworkable_settings(_reconfigured(run, old))
    for fact in old.facts.values():
        if fact.mounted:
            message = f"{paths.DATA_DIR} is a mount point and cannot be renamed"
            reasons.append(
                fact.refused(
                    message,
                    MOUNT_POINT_HINT,
                    kind="data-not-replaceable",
                )
            )
    return reasons


def not_enough_space(
    run: Run, old: OldCluster, size: int, copied: Collection[str] = ()
) -> Iterator[Refused]:
    """Yield a refusal for each disk that has no room for a snapshot of ``size`` bytes.

    ``copied`` are the members whose data is first saved from a copy.
    """
    if old.unfinished_swap:  # undoing it may free enough space
        return
    for name, fact in old.facts.items():
        stored = old.stored.get(name)
        copied_size = stored.files_size if stored and name in copied else 0
        needed = space_to_restore(size, copied_size)
        free = fact.free_space[paths.DATA_DIR]
        if free < needed:  # a killed run may have left files that this one deletes
            free = (stored or run.fleet.on(name, read_stored_data)).free
        disks = {paths.STATE_DIR: (free, needed)}
        if wal_path := run.config.member(name).wal_path:
            disks[wal_path] = fact.free_space[wal_path], SPACE_FOR_WAL
        for path, (free, needed) in disks.items():
            if free < needed:
                shown = f"{format_size(free)} free for {path}, {format_size(needed)}"
                yield fact.refused(f"{shown} needed", FREE_SPACE, kind="no-space")


def not_enough_space_to_recover(run: Run, old: OldCluster) -> Iterator[Refused]:
    """Like ``not_enough_space``, before it is known whose data is the newest."""
    sizes = [stored.database_size for stored in old.stored.values()]
    smallest = min(filter(None, sizes), default=0)
    return not_enough_space(run, old, smallest, old.survivors)


def running_members_not_in_config(run: Run, facts: Facts, query: str) -> list[Refused]:
    """Return a refusal for each running member that is missing from config.yaml.

    Such a member would keep running with the old data. ``query`` selects how to probe
    it: any running member responds to "status", whereas "health" requires a quorum.
    """
    unlisted = preflight.member_list.members_not_in_config(run.config, facts)
    running, silent, shielded = probe_members(run, facts, unlisted.values(), query)
    if query == "status":
        # One that rejects our query may be another cluster's member by now, but a
        # majority of them may still be serving this one.
        is_majority = _would_have_quorum(run.config, facts, silent)
        running += _at_other_addresses(run.config, silent if is_majority else shielded)
    return [
        Refused(
            f"{member.name} ({client_urls(member)}) is not in config.yaml and would"
            " keep running with the old data",
            hint=(
                f"add {member.name} to config.yaml; or, to retire it, see"
                " docs/restore.md#handle-old-hosts-that-come-back"
            ),
            kind="not-in-config",
        )
        for member in running
    ]


def _would_have_quorum(
    config: Config, facts: Facts, members: list[ClusterMember]
) -> bool:
    size = preflight.member_list.expected_member_count(config, facts)
    return len(members) >= quorum(max(size, len(facts) + len(members)))


def _at_other_addresses(
    config: Config, members: Iterable[ClusterMember]
) -> list[ClusterMember]:
    """Omit former members whose peer address now belongs to one in config.yaml."""
    taken = {str(member.peer_endpoint) for member in config.members}
    return [member for member in members if taken.isdisjoint(member.peer_addresses)]


def serving_without_ssh(run: Run, facts: HostResults[HostFacts]) -> list[Refused]:
    """Return a refusal for each lost member that still has a quorum.

    Members that cannot be queried are taken to have one if enough of them are running.
    """
    config = run.config
    scheme = "https" if config.cluster.tls else "http"
    lost = [
        ClusterMember(
            0,
            member.name,
            (member.peer_endpoint.url(scheme),),
            (member.client_endpoint.url(scheme),),
            learner=False,
        )
        for member in map(config.member, facts.errors)
    ]
    unlisted = preflight.member_list.members_not_in_config(config, facts).values()
    members = [*lost, *_at_other_addresses(config, unlisted)]
    serving, silent, shielded = probe_members(run, facts, members, "health")
    refusals = [
        Refused(
            "SSH fails, but its etcd still has a quorum and serves at"
            f" {client_urls(member)}",
            host=member.name,
            hint="restore SSH access; then `inv status`",
            kind="lost-member-serves",
        )
        for member in serving
        if member in lost
    ]
    # The query also fails if a firewall blocks it or our certificate is rejected. It
    # shows a lost quorum only if the member responds to one that needs none.
    reachable = [member for member in silent if member not in shielded]
    unknown = shielded + probe_members(run, facts, reachable, "status").silent
    if _would_have_quorum(config, facts, unknown):
        refusals += [
            Refused(
                "its etcd is still running, and enough members are running to form a"
                " quorum; they cannot be queried",
                host=member.name,
                hint=(
                    "make sure that it is in config.yaml and restore SSH access, or"
                    " power off its host; then `inv status`"
                ),
                kind="lost-member-serves",
            )
            for member in unknown
        ]
    return refusals
