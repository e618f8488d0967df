"""What is true on a host.

One command asks for it, in which host-facts.sh and etcd-status.sh report it.
"""

from __future__ import annotations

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
from etcdops.formats.etcd.etcdctl_output import View, parse_object, parse_view
from etcdops.formats.etcd.runtime import Runtime
from etcdops.host_results import HostResults
from etcdops.host_scripts import HostScript
from etcdops.paths import STATE_DIR
from etcdops.remote.hosts import restart_state, runtime_support
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.hosts.script_report import Report, parse_conf
from etcdops.remote.ssh import Host, retry_if_lost

# apply.sh gives a release this ending before it replaces that by another
# archive's
REPLACED = ".etcdops-old"
# in paths.TRUST
CA_VARIABLES = {paths.CLIENT_CA: "ETCDOPS_CLIENT_CA", paths.PEER_CA: "ETCDOPS_PEER_CA"}

QUERIES = "health status members"  # of etcd-status.sh
RESPONSE_TIMEOUT = 4  # a member without quorum does not answer at all
TASKS_CHECKING_UPDATES = {"reboot", "doctor"}  # the tasks that use ``wants_reboot``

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
    """One managed path.

    ``kind`` is file, directory or link, or the word of `stat` for anything else.
    """

    kind: str
    mode: int
    owner: str
    sha256: str = ""
    target: str = ""
    # Whether etcdops has written this content. None: an earlier release may have.
    is_ours: bool | None = None


@dataclass(frozen=True)
class UnitFact:
    """The unit of etcd, in the words of `systemctl show`."""

    active: str = "inactive"
    enabled: str = ""
    fragment: str = ""
    needs_reload: bool = False
    pid: int = 0
    drop_ins: tuple[str, ...] = ()  # files with which somebody changes it
    adopted_enabled: str = ""  # in the place of ``enabled``, until the first deploy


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
    """What is true on one host, and what the member there says."""

    name: str  # of the member
    machine: str  # the architecture, as `uname -m` prints it
    boot_id: str
    systemd: int  # its version, 0 if it does not run
    has_user: bool  # the account etcd exists
    # by how many seconds it is ahead of ours, at least and at most
    clock: tuple[float, float]
    paths: Mapping[str, PathFact]  # that etcdops manages
    conf: Mapping[str, str]  # the variables in etcd.conf
    identity: Mapping[str, Any]  # identity.json
    ca_files: Mapping[str, str]  # their content, by path
    releases: Mapping[str, str]  # the SHA-256 of the archive of each installed version
    unit: UnitFact
    unit_text: str  # of the file that etcdops writes
    # of the member, without the keys, by path
    certificates: Mapping[str, str]
    runtime: Runtime  # who runs the member
    # the variables that the running etcd was started with
    running: Mapping[str, str]
    executable: str  # of the running etcd
    # releases whose etcd somebody has overwritten, with what that etcd says it is
    overwritten: Mapping[str, str]
    # in the data directory: 'wal' (a member's), 'unfinished' (a first start), 'files'
    # (others), or ''
    data: str
    database_size: int  # bytes, at least; 0 unless the member is stopped
    # the data directory is a mount point, so it cannot be renamed
    mounted: bool
    # the folder that /var/lib/etcd is; another one if that is mounted there
    data_path: str
    # the folder with its write-ahead log, if that is not beside the data
    wal_path: str
    revocation_list: bytes  # the file, whatever is in it
    # the folder that has data, if it is not the one of config.yaml
    misplaced_data: str
    mount_obstacle: str  # of a folder that is to be mounted at /var/lib/etcd
    free_space: Mapping[str, int]  # bytes, by path
    # the read-only folder where each of these paths belongs
    read_only: Mapping[str, str]
    wants_reboot: str  # the updates that wait for a reboot
    missing_programs: tuple[str, ...]  # that our scripts call
    package_manager: str  # such as dnf; '' if it is unknown
    addresses: frozenset[str]
    # members' DNS names, as this host knows them
    resolved: Mapping[str, frozenset[str]]
    listeners: tuple[Listener, ...]
    view: View  # what the member answers
    next_start: RestartState
    # the ``ca_files`` that somebody had changed, and that were replaced while etcd ran
    replaced_ca_files: Mapping[str, str] = field(default_factory=dict, kw_only=True)

    @property
    def running_version(self) -> str:
        """The version of the running process, '' if none runs or its origin is
        unknown."""
        program = rf"{paths.RELEASES}/([^/]+?)({REPLACED})?/etcd( \(deleted\))?"
        match = re.fullmatch(program, self.executable)
        return match[1] if match else self.runtime.version

    @property
    def token(self) -> str:
        """The token of the cluster that the host was set up for, '' if there is
        none."""
        return (
            self.runtime.token
            or self.conf.get("ETCD_INITIAL_CLUSTER_TOKEN", "")
            or str(self.identity.get("token", ""))
        )

    @property
    def initial_members(self) -> list[tuple[str, str]]:
        """The name and URL of each member in etcd.conf.

        Only ours is kept up to date.
        """
        if self.runtime.is_adopted:
            return []
        return re.findall("([^=,]+)=([^,]*)", self.conf.get("ETCD_INITIAL_CLUSTER", ""))

    @property
    def has_moved(self) -> bool:
        """Whether the host no longer has the address at which the other members look
        for this one."""
        url = self.conf.get("ETCD_INITIAL_ADVERTISE_PEER_URLS", "")
        address = urlsplit(url).hostname or ""
        return (
            self.has_data
            and not self.runtime.is_adopted
            and bool(address)
            and not self.has_address(address)
        )

    def has_address(self, address: str) -> bool:
        """Whether this is an IP address of the host.

        A DNS name always counts as one: it may get the address later.
        """
        return address in self.addresses or not is_ip_address(address)

    @property
    def is_ours(self) -> bool:
        """Whether etcdops has set up the etcd that runs."""
        return "ETCDOPS_STARTED_WITH" in self.running

    @property
    def was_adopted(self) -> bool:
        """Whether somebody else has set up this member, at whatever time."""
        return self.runtime.is_adopted or paths.TAKEN_OVER in self.paths

    @property
    def replaced_by_former_owner(self) -> list[str]:
        """Our unit and our etcd.conf, if the tool that has set up the member has
        written its own again since the takeover."""
        if self.runtime.is_adopted or not self.was_adopted:
            return []
        return self.foreign_files

    @property
    def foreign_files(self) -> list[str]:
        """The unit and etcd.conf, if they are there and somebody else has written
        them."""
        is_ours = {
            paths.UNIT: self.unit_text.startswith("# Written by etcdops"),
            paths.CONF: "ETCDOPS_STARTED_WITH" in self.conf,
        }
        return [path for path in is_ours if path in self.paths and not is_ours[path]]

    @property
    def runs_foreign_etcd(self) -> bool:
        """Whether an etcd runs that was neither deployed nor adopted by this
        project."""
        return self.is_running and not (self.is_ours or self.runtime.is_adopted)

    @property
    def installed_version(self) -> str:
        """The version that runs there, else the one that would start; '' if neither is
        known."""
        current = self.paths.get(paths.CURRENT)
        return self.running_version or (current.target if current else "")

    def refused(self, message: str, hint: str, *, kind: str) -> Refused:
        """A reason on this host to refuse a run."""
        return Refused(message, host=self.name, hint=hint, kind=kind)

    def is_manually_edited(self, path: str) -> bool:
        return path in self.paths and self.paths[path].is_ours is False

    def trusted_pem(self, path: str) -> str:
        """The CAs in the file ``path``, and those that etcd may have read from it."""
        return self.ca_files.get(path, "") + self.replaced_ca_files.get(path, "")

    def loaded_cas(self, path: str) -> frozenset[str]:
        """The fingerprints of the CAs that the running etcd has read from ``path``.

        It reads them only when it starts. If none runs, or it was started without our
        variables: those in the file.
        """
        started_with = self.running.get(CA_VARIABLES[path])
        return (
            fingerprints(self.ca_files.get(path, ""))
            if started_with is None
            else frozenset(started_with.split(","))
        )

    @property
    def digest(self) -> str:
        """A short digest for the record of a run.

        It leaves out what changes all the time, such as free space.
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
        """Whether this is a member of the cluster that has its data.

        Where etcd is disabled, it may be of an old cluster, whose hosts have come back
        after `inv recover`.
        """
        return (
            bool(self.identity)
            and self.has_data
            and not self.view.has_lost_wal
            and (self.is_running or self.unit.enabled != "disabled")
        )


# by the name of the member; perhaps only of the hosts that answered
Facts = Mapping[str, HostFacts]


def differing_keys(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """The variables whose values differ, also because one side has none."""
    return sorted({name for name, _ in old.items() ^ new.items()})


def fingerprints(bundle: str) -> frozenset[str]:
    """A short digest of each certificate in a PEM bundle."""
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
    """What has changed on the hosts while the operator was asked, in words: the answer
    may have taken hours.

    Processes and leaders may come and go, and clients may write. What counts is who has
    which data, and who serves.
    """
    for name in current.names:
        if error := current.errors.get(name):
            if type(error) is not type(before.errors.get(name)):
                yield str(error)
            continue
        fact = current[name]
        old = before.get(name)
        if old is None:
            yield f"{name} can be reached again"
        elif fact.view.has_quorum and not old.view.has_quorum:
            yield f"{name} serves now"
        elif _data_identity(fact) != _data_identity(old):
            yield f"{name} has other data"
        elif (
            fact.view.members
            and old.view.members
            and set(fact.view.members) != set(old.view.members)
        ):
            yield f"{name} knows other members"


def _data_identity(facts: HostFacts) -> tuple[object, ...]:
    return facts.data, facts.identity, facts.token, facts.view.restore.unfinished


def views_of(facts: Facts) -> HostResults[View]:
    """What the members on these hosts say of themselves."""
    return HostResults({name: fact.view for name, fact in facts.items()})


def read_facts(host: Host, *extra_paths: str, also: Probes = ()) -> HostFacts:
    """The facts of one host, also about the paths ``extra_paths``; its view has the answers
    to ``also``.

    ``WrongRuntime`` if the task of this run does not work with the member there.
    ``Denied`` if etcd rejects our user.
    """
    _, facts = read_output_and_facts(host, *extra_paths, also=also)
    host.record_facts(facts.digest)
    if denied := host.credentials.denial(facts.view.error):
        raise denied
    return facts


def read_output_and_facts(
    host: Host,
    *extra_paths: str,
    also: Probes = (),
    program: HostScript = host_scripts.FACTS,
) -> tuple[Report, HostFacts]:
    """Like ``read_facts``, but return the output of ``program`` before the facts, and
    ignore whether etcd rejects our user."""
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
        ASK_PACKAGES="yes" if host.task in TASKS_CHECKING_UPDATES else "",
    )
    script = partial(
        host.run_with_credentials,
        with_queries(program, QUERIES, also),
        paths.DATA_DIR,
        *MANAGED_PATHS,
        *extra_paths,
    )
    # connect first, so that this time does not count as a difference of the clocks
    host.open()
    before = time.time()
    report = Report(retry_if_lost(script).stdout)
    facts = parse(host.name, report, asked=before, answered=time.time(), also=also)
    host.record_clock_offset(sum(facts.clock) / 2)
    runtime_support.require(host.task, facts.runtime, host.name)
    return report, facts


def read_runtime(host: Host) -> Runtime:
    """Who runs the member, for a task that must not wait for the answers of etcd."""
    record = host.run(f"[ ! -e {paths.ADOPTED} ] || cat {paths.ADOPTED}").stdout
    return runtime.parse(parse_conf(record))


def with_queries(program: HostScript, queries: str, also: Probes) -> HostScript:
    """``program``, which asks etcd these queries and the host ``also``, and reports the
    time at which it has ended."""
    for probe in also:
        program = program.including(*probe.program.scripts)
        queries += f" {probe.query}"
    querying = program.with_variables(QUERIES=queries.strip(), WAIT=RESPONSE_TIMEOUT)
    return querying.then('report ended "$(date +%s.%N)"')


def parse(
    name: str, report: Report, *, asked: float, answered: float, also: Probes = ()
) -> HostFacts:
    """The facts in the output of the scripts; ``asked`` and ``answered`` are our time
    before and after."""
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
            # our own unit is not there yet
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
        # In the environment of a process, quotes are part of a value. So parse_conf
        # would be wrong here.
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
            # a name may contain tabs
            for socket, pid, *program in report.of_kind("listen")
        ),
        view=parse_member_view(report, also),
        next_start=restart_state.parse(report),
        replaced_ca_files=report.texts("replaced"),
        package_manager=report.get("package_manager", ""),
    )


def parse_member_view(report: Report, also: Probes = ()) -> View:
    """What the member says, in the output of etcd-status.sh."""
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
    """The identity of an adopted member, which has no identity.json until `inv deploy`
    takes it over."""
    names = {"CLUSTER", "TOKEN", "CLUSTER_ID", "NAME", "MEMBER_ID"}
    if not names <= adopted.keys():
        return {}
    return {name.lower(): adopted[name] for name in names}


def parse_time(text: str) -> float:
    """The time on a host. The `date` of busybox does not know %N: 1767225600.%N"""
    return float(text.removesuffix("%N"))


def _paths(report: Report, written: str) -> dict[str, PathFact]:
    """``written``: the output of sha256sum for what etcdops has written."""
    written_digests: dict[str, set[str]] = {}
    for digest, path in re.findall(r"([0-9a-f]{64})  (\S+)", written):
        written_digests.setdefault(path, set()).add(digest)
    digests = {path: digest for digest, path in report.of_kind("sha256")}
    kinds = {
        "regular file": "file",
        "regular empty file": "file",
        "symbolic link": "link",
    }
    facts = {}
    for name, kind, mode, owner in report.of_kind("stat"):
        # '/opt/etcd/current' -> '3.6.16'; the stat of busybox quotes only links
        path, _, target = name.replace("'", "").partition(" -> ")
        digest = "" if target else digests.get(path, "")
        is_ours = digest in written_digests[path] if path in written_digests else None
        facts[path] = PathFact(
            kinds.get(kind, kind), int(mode, 8), owner, digest, target, is_ours
        )
    return facts


def _addresses(fib_trie: str, if_inet6: str) -> Iterator[str]:
    """Local addresses: `/32 host LOCAL` leaves of the routing trie, and the first
    column of if_inet6."""
    leaf = ""
    for line in fib_trie.splitlines():
        if "|--" in line:
            leaf = line.split()[-1]
        elif line.strip() == "/32 host LOCAL":
            yield leaf
    for line in if_inet6.splitlines():
        packed = bytes.fromhex(line.split()[0])
        yield str(ipaddress.ip_address(packed))
