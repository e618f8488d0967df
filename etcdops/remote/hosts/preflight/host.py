"""Checks of a single host and of the etcd on it."""

import shlex
from collections.abc import Collection, Iterable, Iterator
from itertools import pairwise

from etcdops import paths
from etcdops.config.settings import Config, Member
from etcdops.config.types import is_ip_address
from etcdops.errors import OtherCluster, Reason, Refused
from etcdops.formats.etcd.releases import (
    SUPPORTED_MINORS,
    architecture,
    minor,
    serves_http_and_https,
)
from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.formats.etcd_files.stored_data import SPACE_FOR_DATA
from etcdops.output import format_size
from etcdops.remote.hosts import other_etcd, tls_stage
from etcdops.remote.hosts.facts import HostFacts, Listener
from etcdops.remote.hosts.packages import install_hint
from etcdops.remote.hosts.preflight import tls

RUNS_FOREIGN_ETCD = "runs an etcd that etcdops did not set up"
HAS_FOREIGN_DATA = "has the data of a stopped etcd that etcdops did not set up"
ADOPT_HINT = "if it belongs to this cluster, run `inv adopt`"
MOVE_DATA_HINT = (
    f"if its data is not needed: `mv {paths.DATA_DIR} {paths.DATA_DIR}.old`"
)
# The first version that supports @system-service. With an older one, the unit's filter
# would deny etcd every system call.
MIN_SYSTEMD_VERSION = 239
# The paths that a run may rewrite on a host that already has a member.
REWRITTEN_PATHS = (
    paths.CURRENT,
    paths.CONF,
    paths.UNIT,
    paths.DATA_DIR,
    paths.UNPACK_DIR,
)

SPACE_FOR_RELEASE = 256 << 20  # bytes; the archive plus the unpacked binaries


def unsuitable_host(
    config: Config, facts: HostFacts, written: Collection[str] = ()
) -> Iterator[Refused]:
    """Refuse if etcd cannot run on this host, or its ports or paths are in use.

    ``written`` lists the paths that the run will write, in addition to missing files.
    """
    member = config.member(facts.name)
    if architecture(facts.machine) is None:
        yield facts.refused(
            f"{facts.machine} has no supported etcd release",
            "use an x86_64 or aarch64 host",
            kind="unsupported-machine",
        )
    if not facts.systemd:
        yield facts.refused(
            "systemd is not running", "use a host with systemd", kind="no-systemd"
        )
    # If our etcd already runs here, its unit must have a working system call filter.
    elif facts.systemd < MIN_SYSTEMD_VERSION and not facts.is_ours:
        yield facts.refused(
            f"systemd {facts.systemd} is too old: {MIN_SYSTEMD_VERSION} or later is"
            " required",
            "use a host with a newer systemd",
            kind="old-systemd",
        )
    yield from missing_programs(facts)
    host_addresses = ", ".join(sorted(facts.addresses - {"127.0.0.1", "::1"})) or "none"
    for address in member.own_addresses:
        if not facts.has_address(address):
            yield facts.refused(
                f"{address} is not an address of this host, which has {host_addresses}",
                "correct the address in config.yaml, or the 'ssh' setting of"
                f" {member.name} if this is the wrong host; behind NAT, write:"
                f" {{name: {member.name}, address: PRIVATE_ADDRESS, ssh: {address},"
                f" names: [{address}]}}",
                kind="not-own-address",
            )
    yield from data_dir_in_use(member, facts)
    yield from not_enough_space(config, facts)
    yield from read_only_dirs(facts, [*_new_files(facts), *written])
    # The checks below would advise removing what this etcd needs.
    if listener := foreign_listener(member, facts):
        yield facts.refused(
            f"{RUNS_FOREIGN_ETCD} (pid {listener.pid}, port {listener.port})",
            f"{ADOPT_HINT}; otherwise, use a different host or different ports",
            kind="foreign-etcd",
        )
        return
    yield from state_dir_is_symlink(facts)
    # Another installation needs its binaries until it is adopted or moved aside.
    if not (facts.other_data or facts.runs_foreign_etcd):
        yield from unmanaged_binaries(facts)
    yield from _ports_taken(member, facts)
    if facts.runs_foreign_etcd:
        yield facts.refused(
            f"{RUNS_FOREIGN_ETCD} ({facts.executable}, {facts.unit.fragment})",
            f"{ADOPT_HINT}; if no client needs it, see {RETIRE_MEMBER}",
            kind="foreign-etcd",
        )


def foreign_listener(member: Member, facts: HostFacts) -> Listener | None:
    """Return a socket on which another installation's etcd uses the member's ports.

    This finds an etcd in a container or in a unit with a different name, which
    ``HostFacts.runs_foreign_etcd`` does not.
    """
    if facts.is_running or facts.identity or facts.runtime.is_adopted:
        return None
    ports = {member.client_endpoint.port, member.peer_endpoint.port}
    for listener in facts.listeners:
        if listener.program == "etcd" and listener.port in ports:
            return listener
    return None


def _unless_in_use(facts: HostFacts, removal: str) -> str:
    """Qualify the advice to remove something that another etcd unit may need."""
    # A unit without stopped data may be running on other ports.
    if facts.other_units and not facts.other_data:
        units = " or ".join(facts.other_units)
        return f"if {units} is in use, run `inv adopt`; otherwise {removal}"
    return removal


def unmanaged_binaries(facts: HostFacts) -> Iterator[Refused]:
    """Refuse to replace binaries that may belong to an etcd other than this member."""
    if facts.identity or facts.was_adopted or paths.TAKEN_OVER in facts.paths:
        return
    for program in paths.BINARIES:
        path = f"{paths.BIN_DIR}/{program}"
        fact = facts.paths.get(path)
        if fact and fact.kind != "link":
            yield facts.refused(
                f"{path} was not installed by etcdops",
                _unless_in_use(
                    facts, f"move it out of the way: `mv {path} {path}.old`"
                ),
                kind="foreign-program",
            )


def _ports_taken(member: Member, facts: HostFacts) -> Iterator[Refused]:
    member_ports = {member.client_endpoint.port, member.peer_endpoint.port}
    needed = member_ports | {
        listener_address.port for listener_address in member.extra_listeners
    }
    # Deduplicate, since a process may listen on both IPv4 and IPv6.
    for listener in dict.fromkeys(facts.listeners):
        is_own = listener.pid == facts.unit.pid and facts.is_running
        if is_own or listener.port not in needed:
            continue
        if listener.pid:
            # Another etcd may serve its own clients on other ports.
            should_stop = listener.port in member_ports or (
                listener.port == paths.METRICS_PORT and listener.program != "etcd"
            )
            yield facts.refused(
                f"port {listener.port} is taken by {listener.program}"
                f" (pid {listener.pid})",
                "unless it serves an etcd that is in use, stop it permanently"
                if should_stop
                else "choose a different port under cluster.settings in config.yaml",
                kind="port-taken",
            )
        else:
            yield facts.refused(
                f"port {listener.port} is taken by a process that root cannot see",
                "if it is not an etcd, stop it; in a container, root needs"
                " CAP_SYS_PTRACE to see it",
                kind="port-taken",
            )


def missing_programs(facts: HostFacts) -> Iterator[Refused]:
    not_needed = {"useradd"} if facts.has_user else set()
    missing = [name for name in facts.missing_programs if name not in not_needed]
    if missing:
        yield facts.refused(
            f"missing programs: {', '.join(missing)}",
            install_hint(missing, facts.package_manager),
            kind="missing-programs",
        )


def _new_files(facts: HostFacts) -> list[str]:
    """Return the paths that a deploy has yet to create, one per directory."""
    new = [
        path
        for path in (paths.CURRENT, f"{paths.BIN_DIR}/etcd", paths.CONF, paths.UNIT)
        if path not in facts.paths
    ]
    new += [] if facts.has_user else [paths.ACCOUNTS_FILE]
    new += [] if facts.has_data else [paths.DATA_DIR]
    return [*new, paths.UNPACK_DIR] if new else []


def read_only_dirs(facts: HostFacts, needed: Iterable[str]) -> Iterator[Refused]:
    """Refuse if any ``needed`` path is in a directory that even root cannot write."""
    directories: dict[str, str] = {}
    for path in needed:
        if path in facts.read_only:
            directories.setdefault(facts.read_only[path], path)
    for directory, path in directories.items():
        yield facts.refused(
            f"{directory} is read-only, but {path if path != directory else 'it'} must"
            " be writable",
            "if that is not intended, check the kernel log for disk errors",
            kind="read-only-folder",
        )


def differs_from_config(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the member differs from config.yaml in a way deploy must not fix."""
    yield from interrupted_restore(facts)
    yield from tls.tls_mode_mismatch(config, facts)
    yield from minor_version_mismatch(config, facts)
    yield from http_is_unreliable(config.cluster.version, facts)
    yield from needs_new_wal(config.cluster.version, facts)


def is_in_other_cluster(config: Config, facts: HostFacts) -> bool:
    """Return whether the host's identity names a different cluster.

    It is then pointless to compare the host with config.yaml.
    """
    return facts.identity.get("cluster") not in (None, config.cluster.name)


def member_mismatch(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the host's identity names a different cluster or member."""
    if not facts.identity:
        return
    cluster = facts.identity.get("cluster")
    name = facts.identity.get("name")
    if cluster != config.cluster.name:
        yield OtherCluster(str(cluster), facts.name)
    elif name != facts.name:
        yield facts.refused(
            f"already belongs to member {name} of this cluster",
            "correct 'ssh' or 'name' in config.yaml",
            kind="other-member",
        )


def data_of_unknown_origin(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the host holds unidentified data or files that may be needed."""
    member = config.member(facts.name)
    hint = _unless_in_use(facts, MOVE_DATA_HINT)
    if facts.runs_foreign_etcd or foreign_listener(member, facts):
        hint = f"the running etcd may be using it; {ADOPT_HINT}"
    if facts.other_data:
        yield _stopped_installation(member, facts)
    elif facts.data == "files":
        yield facts.refused(
            f"{paths.DATA_DIR} contains files that do not belong to etcd",
            hint,
            kind="foreign-files",
        )
    elif facts.has_data and not facts.token:
        yield facts.refused(
            f"{paths.DATA_DIR} has data, but there is no {paths.CONF} to identify its"
            " cluster",
            hint,
            kind="unknown-data",
        )


def _stopped_installation(member: Member, facts: HostFacts) -> Refused:
    """Refuse to replace another tool's etcd, whose clients would find no keys.

    Its unit must be retired too, or it would start an empty member at the next boot.
    """
    ours = {member.client_endpoint.port, member.peer_endpoint.port}

    def shares_port(name: str) -> bool:
        return bool(ours & other_etcd.ports_in(facts.other_urls.get(name, "")))

    hint = (
        "it uses other ports; if it is needed, start it, and try again; otherwise"
        " remove its unit and settings"
    )
    if data := [*filter(shares_port, facts.other_data)]:
        units = " and ".join(filter(shares_port, facts.other_units)) or "its unit"
        commands = [["mv", path, f"{path}.old"] for path in data]
        hint = (
            "to keep using it, start it, then run `inv adopt`; otherwise retire"
            f" {units} ({RETIRE_MEMBER}), and move its data aside on that host:"
            f" `{' && '.join(map(shlex.join, commands))}`"
        )
    return facts.refused(
        f"{HAS_FOREIGN_DATA} ({', '.join(data or facts.other_data)})",
        hint,
        kind="foreign-etcd",
    )


def stray_data(facts: HostFacts) -> Iterator[Reason]:
    """Warn about data that may be only a copy, and so is no reason to refuse."""
    if facts.stray_data:
        yield Reason(
            f"has etcd data that no known unit uses ({', '.join(facts.stray_data)})",
            "a copy, or an etcd on other ports, is not affected; if clients expect this"
            " data on the member's port, start its etcd, then run `inv adopt`",
            host=facts.name,
        )


def cannot_join(
    config: Config, facts: HostFacts, ids: Collection[int], tokens: Collection[str]
) -> Iterator[Refused]:
    """Refuse a new member's host if it is unsuitable or its data may be needed.

    The data of a removed member is no obstacle, because it will be set aside.

    Args:
        ids: The IDs of the cluster's current members.
        tokens: The cluster's token, and any that it had before a restore.
    """
    yield from unsuitable_host(config, facts)
    is_current_member = int(str(facts.identity.get("member_id") or "0"), 16) in ids
    if facts.view.restore.unfinished:
        yield from interrupted_restore(facts)
    elif is_in_other_cluster(config, facts) or (
        is_current_member and facts.identity.get("name") != facts.name
    ):
        yield from member_mismatch(config, facts)
    elif unknown := [*data_of_unknown_origin(config, facts)]:
        yield from unknown
    elif facts.has_data and facts.token not in tokens:
        yield facts.refused(
            f"{paths.DATA_DIR} holds data from a different cluster",
            f"if that cluster no longer needs this member, see {RETIRE_MEMBER}",
            kind="data-of-other-cluster",
        )


def incomplete_move(
    config: Config, old: Member, member: Member, facts: HostFacts
) -> Iterator[Refused]:
    """Refuse a move if the host has no member data or still has the old address.

    etcd rejects a peer that connects from an address that is not in its certificate,
    and if the host has both addresses, the kernel picks the source address. A move to a
    DNS name is exempt, because the name usually resolves to the existing address.
    """
    if not (facts.has_data and facts.identity):
        yield facts.refused(
            "this host has no member data",
            f"if the data is lost: `inv replace-member {member.name}`",
            kind="no-data",
        )
    moved = is_ip_address(member.address) and old.address != member.address
    if config.cluster.tls and moved and old.address in facts.addresses:
        yield facts.refused(
            f"still has its old address {old.address}, and the other members reject"
            " connections from there",
            "first remove that address from the host and its network configuration",
            kind="old-address",
        )


def interrupted_restore(facts: HostFacts) -> Iterator[Refused]:
    """Refuse if `inv restore` or `inv recover` was interrupted on this host.

    `inv recover` first saves the data and then runs a restore. An interruption during
    that second phase is indistinguishable from an interrupted restore.
    """
    id_ = facts.view.restore.unfinished
    if id_ == paths.RECOVERY:
        yield facts.refused(
            "a recovery was interrupted on this host",
            "continue with: `inv recover`",
            kind="recover-cut-short",
        )
    elif id_:
        yield facts.refused(
            f"restore {id_} was interrupted on this host",
            "run the same restore again to continue; to put the old data back:"
            " `inv restore-undo`; if the restore was part of a recovery, or a host is"
            " permanently lost, repeat: `inv recover`",
            kind="restore-cut-short",
        )


def nothing_to_start(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse `inv start` if an earlier deploy step has not been run."""
    if facts.runtime.in_container:
        return
    needed = [(paths.CURRENT, "install")]
    if config.cluster.tls:
        needed += [(paths.SERVER, "distribute"), (paths.PEER, "distribute")]
    needed += [(paths.CONF, "configure"), (paths.UNIT, "configure")]
    missing = [(path, task) for path, task in needed if path not in facts.paths]
    tasks = dict.fromkeys(task for _, task in missing)
    if len(tasks) > 1:
        yield facts.refused(
            f"missing steps: {', '.join(tasks)}",
            "run them in that order, or all at once: `inv deploy`",
            kind="file-missing",
        )
    elif missing:
        path, task = missing[0]
        yield facts.refused(f"{path} is missing", f"`inv {task}`", kind="file-missing")


def start_over_hint(facts: HostFacts) -> str:
    """Return a hint on how to start over after a failed first start, or ''.

    It applies to a member that has data but may never have joined a cluster. A cluster
    that was killed before its members' identities were recorded looks the same, so
    etcdops never moves the data away itself.
    """
    if facts.identity or facts.runtime.is_adopted or facts.view.has_quorum:
        return ""
    stop = f"`systemctl stop etcd`; `mv {paths.DATA_DIR} {paths.DATA_DIR}.old`"
    return (
        "or, if the member's first start failed and the cluster has never run, run"
        f" these commands on each host: {stop}"
    )


def data_dir_in_use(member: Member, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if data_dir cannot be mounted at /var/lib/etcd or has unrelated files."""
    if facts.mount_obstacle == paths.STATE_DIR:
        yield facts.refused(
            f"a disk is mounted at {paths.STATE_DIR}, where {member.data_path} must be"
            " mounted",
            f"to keep the data on that disk, set data_dir: {paths.STATE_DIR} for"
            f" {facts.name} in config.yaml; any other data_dir needs that mount point"
            " to be free, also at boot",
            kind="disk-in-the-way",
        )
    elif facts.mount_obstacle:
        yield facts.refused(
            f"{member.data_path} is not empty: {facts.mount_obstacle}",
            "the data needs its own directory, such as data_dir:"
            f" {member.data_path}/etcd",
            kind="folder-not-empty",
        )


def state_dir_is_symlink(facts: HostFacts) -> Iterator[Refused]:
    """Refuse if /var/lib/etcd is a symlink.

    systemd does not start a service whose ``StateDirectory`` is a symlink.
    """
    directory = facts.paths.get(paths.STATE_DIR)
    if directory and directory.kind == "link" and not facts.is_running:
        yield facts.refused(
            f"{paths.STATE_DIR} is a symlink to {directory.target}, but systemd needs"
            " a directory there",
            _unless_in_use(
                facts,
                f"on that host: `rm {paths.STATE_DIR}`; then set data_dir in"
                " config.yaml to the symlink's target",
            ),
            kind="data-is-symlink",
        )


def data_dir_mismatch(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if ``data_dir`` or ``wal_dir`` has changed for an existing member.

    The remedy is to replace the member, which then copies its data from the others
    while clients keep writing.
    """
    member = config.member(facts.name)
    default_location = "the data directory"
    misplaced = []
    if facts.misplaced_data:
        misplaced.append(("data", "data_dir", facts.misplaced_data, member.data_path))
    if facts.has_data and facts.wal_path != member.wal_path:
        misplaced.append(
            ("write-ahead log", "wal_dir", facts.wal_path, member.wal_path)
        )
    remedy = (
        f"replace the affected members one at a time: `inv replace-member {facts.name}`"
        if len(config.members) > 1
        else "a single member needs a backup and restore: docs/config.md#move-the-data"
    )
    for what, key, old, new in misplaced:
        yield facts.refused(
            f"its {what} is in {old or default_location}, but belongs in"
            f" {new or default_location} according to {config.path.name}",
            f"{remedy}; or change {key} back",
            kind="data-in-other-folder",
        )


def not_enough_space(config: Config, facts: HostFacts) -> Iterator[Refused]:
    wal_path = config.member(facts.name).wal_path
    needs = []
    if not facts.has_data or facts.misplaced_data:
        needs.append((paths.DATA_DIR, SPACE_FOR_DATA))
    if wal_path and not (facts.has_data and facts.wal_path == wal_path):
        needs.append((wal_path, SPACE_FOR_DATA))
    if config.cluster.version not in facts.releases:
        needs.append((paths.RELEASES, SPACE_FOR_RELEASE))
    for path, need in needs:
        free = facts.free_space[path]
        if free < need:
            yield facts.refused(
                f"{format_size(free)} free for {path}, {format_size(need)} needed",
                "free some space",
                kind="no-space",
            )


def minor_version_mismatch(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the member's minor version differs from that in config.yaml.

    Use `inv upgrade` or `inv downgrade` to change the minor version.
    """
    if facts.runs_foreign_etcd or not (facts.is_running or facts.has_data):
        return
    version = facts.installed_version
    if version and minor(version) != config.cluster.minor:
        yield facts.refused(
            f"runs etcd {version}, but config.yaml specifies {config.cluster.version}",
            "if you want a newer release, run `inv upgrade`; for an older one, run"
            " `inv downgrade`; otherwise set"
            f" cluster.version to a {minor(version)} release",
            kind="other-minor",
        )


def runs_next_minor(config: Config, facts: HostFacts) -> bool:
    """Return whether the member is one minor version ahead of config.yaml.

    That is the case partway through an upgrade.
    """
    return (config.cluster.minor, minor(facts.installed_version)) in pairwise(
        SUPPORTED_MINORS
    )


def http_is_unreliable(version: str, facts: HostFacts) -> Iterator[Refused]:
    """Refuse to install a release that cannot reliably serve both http and https.

    This applies only to a member that currently serves both.
    """
    serves_both = tls_stage.of_host(facts) in {
        tls_stage.TlsStage.BOTH,
        tls_stage.TlsStage.PEERS,
    }
    if (
        serves_both
        and not facts.runs_foreign_etcd
        and facts.installed_version != version
        and not serves_http_and_https(version)
    ):
        yield facts.refused(
            f"serves both HTTP and HTTPS, but in that configuration etcd {version}"
            " sometimes fails to serve HTTP after starting",
            "first switch to HTTPS only: `inv enable-tls --close-http`; or to HTTP"
            " only:"
            " `inv disable-tls --close-https`; or use a newer patch release",
            kind="http-unreliable",
        )


def needs_new_wal(version: str, facts: HostFacts) -> Iterator[Refused]:
    """Refuse a patch release that could misread the member's existing WAL entries.

    Only `inv upgrade` starts a new WAL first. Adopted members are exempt, because
    `inv deploy` is allowed to change their release directly.
    """
    installed = facts.installed_version
    if (
        facts.runs_foreign_etcd
        or facts.runtime.is_adopted
        or not (facts.has_data and installed)
    ):
        return
    step = VersionStep(installed, version)
    if step.needs_new_wal and not step.changes_minor:
        yield facts.refused(
            f"etcd {version} can misread the WAL of etcd {installed} or older, and"
            " treat current members as removed",
            f"set cluster.version back to {installed}, then upgrade, which starts new"
            f" WALs first: `inv upgrade --to={version}`",
            kind="old-wal",
        )
