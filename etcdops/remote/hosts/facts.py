"""Read the host facts: a host's files, unit, etcd process and member status.

host-facts.sh and etcd-status.sh report all of them in a single round trip. The
preflight checks and the desired state are computed from these facts.
"""

import base64
import hashlib
import ipaddress
import math
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from etcdops import host_scripts, paths
from etcdops.config.types import is_ip_address
from etcdops.errors import Refused
from etcdops.formats.etcd import restore_state, runtime, why_down
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.etcdctl_output import View, parse_object, parse_view
from etcdops.formats.etcd.hung_data import require_responsive_data
from etcdops.formats.etcd.runtime import Runtime
from etcdops.host_results import HostResults
from etcdops.host_scripts import HostScript
from etcdops.paths import STATE_DIR
from etcdops.remote.hosts import other_etcd, restart_state, runtime_support
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.hosts.script_report import Report, parse_conf
from etcdops.remote.ssh import Host, retry_if_lost

# apply.sh adds this suffix to a release directory before replacing it with the same
# version from a different archive.
REPLACED = ".etcdops-old"
# The variables in paths.TRUST that list the fingerprints in each CA file.
CA_VARIABLES = {paths.CLIENT_CA: "ETCDOPS_CLIENT_CA", paths.PEER_CA: "ETCDOPS_PEER_CA"}

QUERIES = "health status members"  # for etcd-status.sh
RESPONSE_TIMEOUT = 4  # seconds; a member without quorum never responds

MANAGED_PATHS = (
    paths.CONF_DIR,
    paths.CONF,
    paths.IDENTITY,
    paths.SSL_DIR,
    paths.CLIENT_CA,
    paths.PEER_CA,
    paths.TRUST,
    paths.SERVER,
    paths.SERVER_KEY,
    paths.CLIENT,
    paths.CLIENT_KEY,
    paths.PEER,
    paths.PEER_KEY,
    paths.UNIT,
    paths.DROP_INS,
    paths.GUARD,
    paths.TAKEN_OVER,
    paths.INHERITED_CA,
    paths.REVOKED,
    paths.STATE_DIR,
    paths.RELEASES,
    paths.CURRENT,
    paths.LIBRARY,
    paths.ENABLED_TIMERS,
    *paths.TIMES_FILES,
    *paths.BACKUP_FILES,
    *paths.METRICS_FILES,
    *(f"{paths.BIN_DIR}/{program}" for program in paths.BINARIES),
)


@dataclass(frozen=True)
class PathFact:
    """The state of one managed path.

    ``kind`` is "file", "directory", "link", or any other file type as `stat` prints it.
    """

    kind: str
    mode: int
    owner: str
    sha256: str = ""
    target: str = ""
    # Whether etcdops wrote this content. None if no digest was recorded, as with files
    # from earlier releases.
    is_ours: bool | None = None
    has_acl: bool = False  # known only for the directories in shared_dirs.py


@dataclass(frozen=True)
class UnitFact:
    """The state of etcd's unit, as reported by `systemctl show`."""

    active: str = "inactive"
    enabled: str = ""
    fragment: str = ""
    needs_reload: bool = False
    pid: int = 0
    drop_ins: tuple[str, ...] = ()  # paths, excluding our own drop-in
    adopted_enabled: str = ""  # replaces ``enabled`` until the first deploy


@dataclass(frozen=True)
class Listener:
    """A socket that listens on one of etcd's ports.

    ``pid`` is 0 if its process is unknown.
    """

    port: int
    pid: int
    program: str


@dataclass(frozen=True)
class HostFacts:
    """The current state of one host and of its member."""

    name: str  # the member's name
    machine: str  # the architecture, as `uname -m` prints it
    boot_id: str
    systemd: int  # its version, or 0 if systemd is not running
    has_user: bool  # whether the etcd account exists
    # Lower and upper bounds on how far the host's clock is ahead of ours, in seconds.
    clock: tuple[float, float]
    paths: Mapping[str, PathFact]  # the managed paths that exist
    conf: Mapping[str, str]  # the variables in etcd.conf
    identity: Mapping[str, Any]  # identity.json
    ca_files: Mapping[str, str]  # the PEM content, by path
    releases: Mapping[str, str]  # the archive's SHA-256, by installed version
    unit: UnitFact
    unit_text: str  # the content of paths.UNIT
    # The member's certificates without their private keys, by path.
    certificates: Mapping[str, str]
    runtime: Runtime  # what runs the member
    # The environment variables that the running etcd was started with.
    running: Mapping[str, str]
    executable: str  # the path of the running etcd binary
    # Installed releases whose etcd binary was overwritten, each with the version that
    # the binary reports.
    overwritten: Mapping[str, str]
    # What the data directory contains: 'wal' (a member's data), 'unfinished' (an
    # incomplete first start), 'files' (unrelated files), or '' (nothing).
    data: str
    database_size: int  # a lower bound in bytes; 0 unless the member is stopped
    # Whether the data directory is a mount point, which cannot be renamed.
    mounted: bool
    # /var/lib/etcd, or the directory that etcdops has mounted there.
    data_path: str
    # The location of the WAL, or '' if it is inside the data directory.
    wal_path: str
    revocation_list: bytes  # the raw file content, which may be invalid
    # The directory that holds the data, if config.yaml specifies a different one.
    misplaced_data: str
    # A path that prevents mounting the configured data_dir at /var/lib/etcd, or ''.
    mount_obstacle: str
    free_space: Mapping[str, int]  # bytes, by path
    # For each path that cannot be written, the read-only directory responsible.
    read_only: Mapping[str, str]
    wants_reboot: str  # the updates that are waiting for a reboot
    missing_programs: tuple[str, ...]  # commands that our scripts need
    package_manager: str  # such as dnf; '' if it is unknown
    addresses: frozenset[str]
    # The addresses that this host resolves each member's DNS names to.
    resolved: Mapping[str, frozenset[str]]
    listeners: tuple[Listener, ...]
    view: View  # the member's responses to status queries
    next_start: RestartState
    # The previous content of hand-edited CA files that were replaced while etcd ran.
    replaced_ca_files: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    # The content of etcd.conf, the unit and our drop-in, by path, for a rollback.
    setting_files: Mapping[str, str] = field(
        default_factory=dict, kw_only=True, repr=False
    )
    # The content of paths.PREVIOUS_SETTINGS.
    previous_settings: Mapping[str, Any] = field(default_factory=dict, kw_only=True)
    # The data directories of other tools' stopped installations, and the units that run
    # etcd. Both are empty once etcdops has configured or adopted a member here.
    other_data: tuple[str, ...] = field(default=(), kw_only=True)
    other_units: tuple[str, ...] = field(default=(), kw_only=True)
    # The listen flags of each of those, and the data that belongs to none of them.
    other_urls: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    stray_data: tuple[str, ...] = field(default=(), kw_only=True)
    # The CAs that those installations trust, as PEM content by path.
    other_cas: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    # The state of each unit that systemd stops with etcd; see runs/dependents.py.
    dependents: Mapping[str, str] = field(default_factory=dict, kw_only=True)
    # The timers and self-restarting services that start etcd whenever they run.
    starters: tuple[str, ...] = field(default=(), kw_only=True)

    @property
    def running_version(self) -> str:
        """The version of the running etcd, or '' if it is stopped or unknown."""
        # The path of another installation's binary means nothing, even in /opt/etcd.
        if self.runtime.is_adopted or self.runs_foreign_etcd:
            return self.runtime.version
        # /opt/etcd may be a symlink, so the path can start differently.
        program = rf".*/(\d[^/]*?)({REPLACED})?/etcd( \(deleted\))?"
        match = re.fullmatch(program, self.executable)
        return match[1] if match else ""

    @property
    def token(self) -> str:
        """The cluster token that the host was set up with, or ''."""
        if paths.CONF in self.replaced_by_former_owner:
            return str(self.identity.get("token", ""))
        return (
            self.runtime.token
            or self.conf.get("ETCD_INITIAL_CLUSTER_TOKEN", "")
            or str(self.identity.get("token", ""))
        )

    @property
    def initial_members(self) -> list[tuple[str, str]]:
        """The name and peer URL of each member in etcd.conf.

        The list is empty for an adopted member, because only our own etcd.conf is kept
        up to date.
        """
        if self.runtime.is_adopted or paths.CONF in self.replaced_by_former_owner:
            return []
        return re.findall("([^=,]+)=([^,]*)", self.conf.get("ETCD_INITIAL_CLUSTER", ""))

    @property
    def has_moved(self) -> bool:
        """Whether the host no longer has the address in its advertised peer URL."""
        url = self.conf.get("ETCD_INITIAL_ADVERTISE_PEER_URLS", "")
        address = urlsplit(url).hostname or ""
        return (
            self.has_data
            and not self.runtime.is_adopted
            and bool(address)
            and not self.has_address(address)
        )

    def has_address(self, address: str) -> bool:
        """Return whether ``address`` belongs to this host.

        A DNS name is always accepted, because it may be pointed at the host later.
        """
        return address in self.addresses or not is_ip_address(address)

    @property
    def is_ours(self) -> bool:
        """Whether the running etcd was set up by etcdops."""
        return "ETCDOPS_STARTED_WITH" in self.running

    @property
    def was_adopted(self) -> bool:
        """Whether this host shows that another tool set up its cluster."""
        return self.runtime.is_adopted or paths.GUARD in self.paths

    @property
    def replaced_by_former_owner(self) -> list[str]:
        """The files that another tool has overwritten on a member of ours.

        Only the unit and etcd.conf are checked.
        """
        if self.runtime.is_adopted or not self.identity:
            return []
        return self.foreign_files

    @property
    def foreign_files(self) -> list[str]:
        """The paths of the unit and etcd.conf, if something else wrote them."""
        is_ours = {
            paths.UNIT: self.unit_text.startswith("# Written by etcdops"),
            paths.CONF: "ETCDOPS_STARTED_WITH" in self.conf,
        }
        return [path for path in is_ours if path in self.paths and not is_ours[path]]

    @property
    def runs_foreign_etcd(self) -> bool:
        """Whether the host runs an etcd that etcdops neither deployed nor adopted."""
        is_known = self.is_ours or self.runtime.is_adopted
        return self.is_running and not (is_known or self.replaced_by_former_owner)

    @property
    def installed_version(self) -> str:
        """The running version, or else the one that would start; '' if unknown."""
        current = self.paths.get(paths.CURRENT)
        return self.running_version or (current.target if current else "")

    def refused(self, message: str, hint: str, *, kind: str) -> Refused:
        """Return a refusal that is attributed to this host."""
        return Refused(message, host=self.name, hint=hint, kind=kind)

    def is_manually_edited(self, path: str) -> bool:
        return path in self.paths and self.paths[path].is_ours is False

    def trusted_pem(self, path: str) -> str:
        """Return the CAs in the file ``path``, plus any etcd may have read earlier."""
        return self.ca_files.get(path, "") + self.replaced_ca_files.get(path, "")

    def loaded_cas(self, path: str) -> frozenset[str]:
        """Return the fingerprints of the CAs that etcd has loaded from ``path``.

        etcd reads the file only at startup. If etcd is stopped or was started without
        our variables, fall back to the CAs that are currently in the file.
        """
        started_with = self.running.get(CA_VARIABLES[path])
        return (
            fingerprints(self.ca_files.get(path, ""))
            if started_with is None
            else frozenset(started_with.split(","))
        )

    @property
    def digest(self) -> str:
        """A short digest of these facts, for the run record.

        Volatile facts such as free space are excluded.
        """
        volatile = {"resolved", "clock", "free_space", "view", "listeners", "addresses"}
        volatile.add("next_start")
        stable = [value for name, value in vars(self).items() if name not in volatile]
        stable += [sorted(self.addresses), self.view.members]
        return hashlib.sha256(repr(stable).encode()).hexdigest()[:16]

    @property
    def is_running(self) -> bool:
        return self.unit.pid != 0

    @property
    def has_data(self) -> bool:
        """Whether this member has started at least once."""
        return self.data == "wal"

    @property
    def may_serve(self) -> bool:
        """Whether this host is a member of the cluster and still has its data.

        A stopped member whose unit is disabled or masked does not count: it may belong
        to an old cluster whose hosts came back after `inv recover`.
        """
        return (
            bool(self.identity)
            and self.has_data
            and not self.view.has_lost_wal
            and (self.is_running or self.unit.enabled not in ("disabled", "masked"))
        )


# Keyed by member name. Unreachable hosts may be missing.
Facts = Mapping[str, HostFacts]


def differing_keys(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Return the variables that differ or are set on only one side, sorted."""
    return sorted({name for name, _ in old.items() ^ new.items()})


def fingerprints(bundle: str) -> frozenset[str]:
    """Return a short digest of each certificate in a PEM bundle."""
    blocks = re.findall(
        r"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", bundle, re.DOTALL
    )
    return frozenset(
        hashlib.sha256("".join(block.split()).encode()).hexdigest()[:16]
        for block in blocks
    )


def changes_since(
    before: HostResults[HostFacts], current: HostResults[HostFacts]
) -> Iterator[str]:
    """Describe the significant changes between two readings of the host facts.

    A confirmation prompt can stay open for hours. Restarts, elections and client writes
    during that time are harmless. What matters is which hosts are reachable, which data
    and member list each has, and whether a member has regained quorum.
    """
    for name in current.names:
        if error := current.errors.get(name):
            if type(error) is not type(before.errors.get(name)):
                yield str(error)
            continue
        fact = current[name]
        old = before.get(name)
        if old is None:
            yield f"{name} is reachable again"
        elif fact.view.has_quorum and not old.view.has_quorum:
            yield f"{name} is now serving"
        elif _data_identity(fact) != _data_identity(old):
            yield f"{name} has different data"
        elif (
            fact.view.members
            and old.view.members
            and set(fact.view.members) != set(old.view.members)
        ):
            yield f"{name} has a different member list"


def _data_identity(facts: HostFacts) -> tuple[object, ...]:
    return facts.data, facts.identity, facts.token, facts.view.restore.unfinished


def views_of(facts: Facts) -> HostResults[View]:
    """Return the ``View`` of each host's member."""
    return HostResults({name: fact.view for name, fact in facts.items()})


def read_facts(
    host: Host,
    *extra_paths: str,
    also: Probes = (),
    program: HostScript = host_scripts.FACTS,
) -> HostFacts:
    """Read the facts of one host.

    Raise ``WrongRuntime`` if the current task does not support the member's runtime,
    and ``Denied`` if etcd rejects our credentials.

    Args:
        extra_paths: Paths to inspect in addition to ``MANAGED_PATHS``.
        also: Extra probes, whose results are stored in the returned ``view``.
    """
    _, facts = read_output_and_facts(host, *extra_paths, also=also, program=program)
    host.record_facts(facts.digest)
    host.on_facts(facts)
    if denied := host.credentials.denial(facts.view.error):
        raise denied
    return facts


def read_output_and_facts(
    host: Host,
    *extra_paths: str,
    also: Probes = (),
    program: HostScript = host_scripts.FACTS,
    queries: str = QUERIES,
    user: Credentials | None = None,
) -> tuple[Report, HostFacts]:
    """Run ``program`` on a host, and return its report and the parsed facts.

    Unlike ``read_facts``, this does not raise if etcd rejects our credentials.
    """
    member = host.member
    listeners = (
        *member.client_listeners(["http"]),
        member.peer_listener("http"),
        *map(str, member.extra_listeners),
    )
    program = program.with_variables(
        LISTEN=" ".join(listeners).replace("http://", ""),
        NAMES=" ".join(host.dns_names),
        FOLDER=member.data_path,
        LOG=member.wal_path,
        ASK_PACKAGES="yes" if host.task.checks_updates else "",
    )
    script = partial(
        host.run_with_credentials,
        with_queries(program, queries, also),
        paths.DATA_DIR,
        *MANAGED_PATHS,
        *extra_paths,
        user=user,
    )
    # Connect first, so that the connection time does not distort the clock offset.
    host.open()
    before = time.time()
    report = Report(retry_if_lost(script).stdout)
    require_responsive_data(report)
    facts = parse(host.name, report, asked=before, answered=time.time(), also=also)
    host.record_clock_offset(sum(facts.clock) / 2)
    runtime_support.require(host.task, facts.runtime, host.name)
    return report, facts


def read_runtime(host: Host) -> Runtime:
    """Read only the member's runtime, for a task that must not wait for etcd."""
    record = host.run(f"[ ! -e {paths.ADOPTED} ] || cat {paths.ADOPTED}").stdout
    return runtime.parse(parse_conf(record))


def with_queries(program: HostScript, queries: str, also: Probes) -> HostScript:
    """Extend ``program`` with the etcd ``queries`` and the probes in ``also``.

    The resulting script also reports the time at which it finished.
    """
    for probe in also:
        program = program.including(*probe.program.scripts)
        for commands in probe.program.tail:
            program = program.then(commands)
        queries += f" {probe.query}"
    querying = program.with_variables(QUERIES=queries.strip(), WAIT=RESPONSE_TIMEOUT)
    return querying.then('report ended "$(date +%s.%N)"')


def parse(
    name: str, report: Report, *, asked: float, answered: float, also: Probes = ()
) -> HostFacts:
    """Parse the host facts from the scripts' report.

    ``asked`` and ``answered`` are the control machine's time before and after the
    scripts ran.
    """
    texts = report.texts("text")
    unit = dict(report.of_kind("unit"))
    started = parse_time(report["time"])
    ended = parse_time(report["ended"]) if "ended" in report else started
    adopted = parse_conf(texts.get(paths.ADOPTED, ""))
    return HostFacts(
        name=name,
        machine=report["machine"],
        boot_id=report["boot_id"],
        systemd=int(report["systemd"] or 0),
        has_user=bool(report["user"]),
        clock=(ended - answered, started - asked),
        paths=_paths(report, texts.get(paths.WRITTEN, "")),
        conf=parse_conf(texts.get(paths.CONF, "")),
        identity=parse_object(texts.get(paths.IDENTITY, ""))
        or _adopted_identity(adopted),
        ca_files={
            path: texts[path]
            for path in (paths.CLIENT_CA, paths.PEER_CA)
            if path in texts
        },
        releases={
            path.split("/")[-2]: digest for path, digest in report.of_kind("release")
        },
        certificates=report.texts("certificate"),
        unit=UnitFact(
            active=unit.get("ActiveState", "inactive"),
            # An adopted member does not have our unit yet.
            enabled="" if adopted else unit.get("UnitFileState", ""),
            adopted_enabled=unit.get("UnitFileState", "") if adopted else "",
            fragment=unit.get("FragmentPath", ""),
            needs_reload=unit.get("NeedDaemonReload") == "yes",
            pid=int(unit.get("MainPID") or 0),
            drop_ins=tuple(
                path for (path,) in report.of_kind("drop_in") if path != paths.GUARD
            ),
        ),
        runtime=runtime.parse(adopted),
        # parse_conf would strip quotes, which are literal in a process environment.
        running=dict(
            line.split("=", 1)
            for line in texts.get("environ", "").split("\n")
            if "=" in line
        ),
        executable=report.get("exe", ""),
        overwritten=dict(report.of_kind("overwritten")),
        data=report.get("data", ""),
        database_size=int(report.get("database_size") or 0),
        unit_text=texts.get(paths.UNIT, ""),
        mounted="mounted" in report,
        data_path=report.get("data_folder", STATE_DIR),
        wal_path=report.get("log_folder", ""),
        revocation_list=base64.b64decode(report.get("revoked", "")),
        misplaced_data=report.get("misplaced", ""),
        mount_obstacle=report.get("in_the_way", ""),
        # The script reports the number of free blocks, and the size of one.
        free_space={
            path: math.prod(map(int, blocks.split()))
            for path, blocks in report.of_kind("room")
        },
        read_only=dict(report.of_kind("read_only")),
        wants_reboot=report.get("wants_reboot", "").strip(),
        missing_programs=tuple(program for program, _ in report.of_kind("missing")),
        addresses=frozenset(
            _addresses(
                texts.get("/proc/net/fib_trie", ""), texts.get("/proc/net/if_inet6", "")
            )
        ),
        resolved=report.sets("resolved"),
        listeners=tuple(
            Listener(
                int(socket.rpartition(":")[2], 16), int(pid or 0), " ".join(program)
            )
            # A process name may contain tabs.
            for socket, pid, *program in report.of_kind("listen")
        ),
        view=parse_member_view(report, also),
        next_start=restart_state.parse(report),
        replaced_ca_files=report.texts("replaced"),
        setting_files={
            path: texts[path]
            for path in (paths.CONF, paths.UNIT, paths.GUARD)
            if path in texts
        },
        previous_settings=parse_object(texts.get(paths.PREVIOUS_SETTINGS, "")),
        other_data=other_etcd.used_directories(report, is_stray=False),
        stray_data=other_etcd.used_directories(report, is_stray=True),
        other_urls=other_etcd.listen_urls(report),
        other_cas=other_etcd.trusted_cas(report),
        other_units=tuple(unit for (unit,) in report.of_kind("other_unit")),
        dependents=dict(report.of_kind("dependent")),
        starters=tuple(unit for unit, _ in report.of_kind("starter")),
        package_manager=report.get("package_manager", ""),
    )


def parse_member_view(report: Report, also: Probes = ()) -> View:
    """Parse the member's responses from the output of etcd-status.sh."""
    view = parse_view(
        report.texts("answer"),
        report.texts("complaint"),
        why_down.parse(report.rows),
    )
    return replace(
        view,
        restore=restore_state.parse(report.rows),
        exports_metrics="metrics" in report,
        manager=report.get("manager") or "",
        probed={probe: probe.parse(report) for probe in also},
    )


def _adopted_identity(adopted: Mapping[str, str]) -> dict[str, str]:
    """Return the identity recorded by `inv adopt`, or {} if it is incomplete.

    An adopted member has no identity.json until `inv deploy` takes it over.
    """
    names = {"CLUSTER", "TOKEN", "CLUSTER_ID", "NAME", "MEMBER_ID"}
    if not names <= adopted.keys():
        return {}
    return {name.lower(): adopted[name] for name in sorted(names)}


def parse_time(text: str) -> float:
    """Parse the output of `date +%s.%N`.

    BusyBox does not support %N and prints it literally, as in "1767225600.%N".
    """
    return float(text.removesuffix("%N"))


def _paths(report: Report, written: str) -> dict[str, PathFact]:
    """Parse the state of each managed path.

    ``written`` lists the digests of the files that etcdops wrote, in sha256sum format.
    """
    written_digests: dict[str, set[str]] = {}
    for digest, path in re.findall(r"([0-9a-f]{64})  (\S+)", written):
        written_digests.setdefault(path, set()).add(digest)
    digests = {path: digest for digest, path in report.of_kind("sha256")}
    kinds = {
        "regular file": "file",
        "regular empty file": "file",
        "symbolic link": "link",
    }
    with_acl = {path for (path,) in report.of_kind("acl")}
    facts = {}
    for name, kind, mode, owner in report.of_kind("stat"):
        # A symlink is printed as '/opt/etcd/current' -> '3.6.16'. BusyBox's stat quotes
        # only symlinks.
        path, _, target = name.replace("'", "").partition(" -> ")
        digest = "" if target else digests.get(path, "")
        is_ours = digest in written_digests[path] if path in written_digests else None
        facts[path] = PathFact(
            kinds.get(kind, kind),
            int(mode, 8),
            owner,
            digest,
            target,
            is_ours,
            has_acl=path in with_acl,
        )
    return facts


def _addresses(fib_trie: str, if_inet6: str) -> Iterator[str]:
    """Yield the host's IPv4 and IPv6 addresses.

    They are the `/32 host LOCAL` leaves of /proc/net/fib_trie and the first column of
    /proc/net/if_inet6.
    """
    leaf = ""
    for line in fib_trie.splitlines():
        if "|--" in line:
            leaf = line.split()[-1]
        elif line.strip() == "/32 host LOCAL":
            yield leaf
    for line in if_inet6.splitlines():
        packed = bytes.fromhex(line.split()[0])
        yield str(ipaddress.ip_address(packed))
