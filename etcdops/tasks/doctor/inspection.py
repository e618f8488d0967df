"""Collect the state that the rules of doctor and check evaluate.

An inspection covers the hosts and their members, pki.dir and the backup store.
``collect`` creates it, and the ``with_*`` functions add the optional parts.

One host script gathers most of a host's state. The metrics and the served certificates
are then read through the same SSH connection, because not every host has an HTTP or TLS
client. The certificate that etcd serves may differ from the one on disk.
"""

import os
import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from operator import attrgetter
from typing import Any

from etcdops import host_scripts, paths
from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort
from etcdops.errors import HostError, OpsError, Reason
from etcdops.formats.etcd.credentials import Denied
from etcdops.formats.etcd.etcdctl_output import EndpointStatus, View
from etcdops.formats.etcd.quorum_and_leader import cluster_ids_of, statuses_of
from etcdops.formats.etcd.releases import architecture
from etcdops.formats.etcd.runtime import MANAGED_UNIT, Runtime
from etcdops.host_results import HostResults
from etcdops.pki import ca_rollover, revocation
from etcdops.pki.keystore import FileAction
from etcdops.pki.layout import MEMBERS
from etcdops.recovery.lost_writes import diverged_member, rollback
from etcdops.recovery.lost_writes.rollback import ClusterRollback
from etcdops.recovery.project_dir.comparison import check_project_dir
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.manifest import Manifest, is_future_dated
from etcdops.remote.cluster import certificates, host_changes
from etcdops.remote.cluster.compare_data import find_skipped_writes
from etcdops.remote.cluster.handshake import (
    HandshakeResult,
    client_context,
    describe_error,
    open_stream,
    try_connection,
)
from etcdops.remote.firewall import host_ports
from etcdops.remote.firewall.host_ports import Connection, HostPorts
from etcdops.remote.firewall.rules import Firewall
from etcdops.remote.hosts import preflight, tls_stage, unmanaged_files
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts, read_output_and_facts
from etcdops.remote.hosts.probe import Probe, Probes
from etcdops.remote.hosts.release_archives import ReleaseArchives
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.hosts.tls_stage import HTTPS
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.remote.ssh import Host
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.kubernetes import Kubernetes
from etcdops.tasks.applications.patroni.postgres import PostgresCluster, clusters_in
from etcdops.tasks.certificates.rotate_ca import CaRotation, find_pending
from etcdops.tasks.clients import certificate
from etcdops.tasks.deploy.unused_settings import UnusedSetting
from etcdops.tasks.doctor.etcd_metrics import Metrics, parse_metrics
from etcdops.tasks.monitoring import expiry
from etcdops.tasks.monitoring.prometheus_files import renewal_reason
from etcdops.tasks.status.unenforced import Limits

MAX_RESPONSE_BYTES = 16 << 20  # limits the size of an HTTP response


@dataclass(frozen=True)
class HostInspection(HostFacts):
    """The host facts, plus the additional details that doctor and check need."""

    hostname: str = ""
    account: str = ""  # the etcd user's passwd entry
    has_kubeadm: bool = False
    has_http_client: bool = True  # curl or GNU wget is installed
    filesystem: str = ""
    restarts: int = 0
    load: float = 0.0
    processors: int = 1
    # The handshake with each TLS port, keyed by the path of its expected certificate.
    served: Mapping[str, HandshakeResult] = field(default_factory=dict)
    metrics: Metrics | None = None
    metrics_error: str = ""
    denied: Denied | None = None  # set if etcd rejects our credentials
    # Test connections to the other members, keyed by member name and port.
    connections: Mapping[tuple[str, int], Connection] = field(default_factory=dict)
    # The source address that the host uses for each of those connections.
    sources: Mapping[tuple[str, int], str] = field(default_factory=dict)
    firewall: Firewall | None = None
    is_firewall_unread: bool = False

    @property
    def ports(self) -> HostPorts:
        return HostPorts(self.connections, self.firewall, self.resolved)


def _parse_write_seconds(report: Report) -> list[float]:
    """Return the duration of each synced test write, in seconds."""
    return [float(seconds) for (seconds,) in report.of_kind("sync")]


WRITE_SECONDS = Probe(_parse_write_seconds, host_scripts.DISK_LATENCY)


def inspect_host(host: Host, config: Config, also: Probes) -> HostInspection:
    """Inspect a member's host, running the extra probes ``also`` in the same script."""
    member = config.member(host.name)
    others = [other for other in config.members if other != member]
    program = host_ports.with_targets(host_scripts.CHECKUP, member, others)
    report, facts = read_output_and_facts(
        host, config.backup.schedule.dir, also=also, program=program
    )
    state = replace(
        parse(report, facts), denied=host.credentials.denial(facts.view.error)
    )
    if not facts.is_running:
        return state
    metrics, error = _read_metrics(host, facts, time.time() + facts.clock[1])
    return replace(
        state,
        metrics=metrics,
        metrics_error=error,
        served=_served_certificates(host, config, member, facts),
    )


def parse(report: Report, facts: HostFacts) -> HostInspection:
    """Parse the output of checkup.sh."""
    routes = host_ports.by_target(report, "route")
    return HostInspection(
        **vars(facts),
        hostname=report.get("hostname", ""),
        account=report.get("account", ""),
        has_kubeadm="kubeadm" in report,
        has_http_client="no_http_client" not in report,
        filesystem=report.get("filesystem", ""),
        restarts=int(report.get("restarts") or 0),
        load=float(report.get("load") or 0),
        processors=int(report.get("processors") or 0) or 1,
        connections=host_ports.parse_connections(report),
        sources={target: source for target, [source] in routes.items() if source},
        firewall=host_ports.parse_firewall(report),
        is_firewall_unread="firewall_unread" in report,
    )


def _read_metrics(
    host: Host, facts: HostFacts, now: float
) -> tuple[Metrics | None, str]:
    """Return the member's metrics and '', or None and the reason for the failure.

    Only a plain HTTP metrics URL is supported.
    """
    urls = facts.running.get("ETCD_LISTEN_METRICS_URLS", "")
    http_url = next((url for url in urls.split(",") if url.startswith("http:")), "")
    if not http_url:
        return None, "listen-metrics-urls has no http:// URL"
    try:
        response = http_get(host, http_url, "/metrics")
    except (HostError, OSError) as error:
        return None, describe_error(error)
    status, _, body = response.partition("\r\n")
    if " 200 " not in status:
        return None, f"{http_url}/metrics returned {status or 'nothing'}"
    return parse_metrics(body, now), ""


def http_get(host: Host, url: str, path: str) -> str:
    """Send a plain HTTP GET from ``host``, and return the response with its headers."""
    endpoint = HostPort.of(url)
    response = b""
    # A wildcard address (0.0.0.0 or ::) also works: the kernel connects to loopback.
    with open_stream(host, endpoint) as stream:
        stream.sendall(f"GET {path} HTTP/1.0\r\nHost: {endpoint.host}\r\n\r\n".encode())
        while (chunk := stream.recv(65536)) and len(response) < MAX_RESPONSE_BYTES:
            response += chunk
    return response.decode(errors="replace")


def _served_certificates(
    host: Host, config: Config, member: Member, facts: HostFacts
) -> dict[str, HandshakeResult]:
    """Return the handshake result for each TLS port, keyed by certificate path.

    Connect to the client port with the operator's certificate, and to the peer port
    with the member's own peer certificate.
    """
    directory = config.resolve(config.pki.dir)
    stage = tls_stage.stage_to_keep(facts, config.cluster.tls)
    served = {}
    if HTTPS in stage.clients:
        context = client_context(directory / "client")
        served[paths.SERVER] = try_connection(host, member.client_endpoint, context)
    if stage.peers == HTTPS:
        context = client_context(directory / MEMBERS / member.name / "peer")
        served[paths.PEER] = try_connection(host, member.peer_endpoint, context)
    return served


@dataclass(frozen=True)
class Inspection:
    """Everything that is known about the hosts and their cluster.

    If a part could not be read, the corresponding error field holds the reason.
    """

    config: Config
    hosts: HostResults[HostInspection]
    now: datetime
    desired: Mapping[str, DesiredHost] = field(default_factory=dict)
    certificates: Sequence[expiry.Certificate] = ()
    pki_items: Sequence[FileAction] = ()
    # The pending actions for each application's certificate, by application name.
    client_items: Mapping[str, Sequence[FileAction]] = field(default_factory=dict)
    prometheus_expiry: str = ""  # why Prometheus needs a new certificate, if it does
    pki_error: OpsError | None = None  # if set, ``desired`` is empty
    former_members: Sequence[str] = ()  # removed, but certificates not revoked
    leaf_rotation_started: datetime | None = None
    ca_rotation: CaRotation | None = None
    # Whether the peer port also accepts certificates that were issued for clients.
    peers_accept_client_certificates: bool = False
    last_upkeep: UpkeepRecord | None = None
    newest_backup: Manifest | None = None
    store: str = ""
    stored: Mapping[str, Manifest] = field(default_factory=dict)  # the backups, by name
    store_health: StoreHealth | None = None  # None if the store was not read
    store_error: OpsError | None = None
    # Set if the project directory or its stored copy is stale, or the comparison
    # failed.
    project_dir_warning: Reason | None = None
    # Set if systemd would stop the upkeep timer when the user logs out.
    lingering: Reason | None = None
    has_upkeep_timer: bool = False
    rollback: ClusterRollback | None = None
    diverged_members: Sequence[Reason] = ()  # writes that only evicted members have
    unused_settings: Sequence[UnusedSetting] = ()
    release_errors: Sequence[OpsError] = ()
    postgres: Sequence[PostgresCluster] | None = None  # None if it could not be read
    kubernetes: Kubernetes | None = None
    limits: Limits = field(default_factory=Limits)

    @property
    def answers(self) -> HostResults[View]:
        """Each member's response, unfiltered."""
        return self.hosts.map(lambda host: host.view)

    @property
    def views(self) -> HostResults[View]:
        """The members' responses, excluding alarms and members of an older cluster.

        Separate rules report both of those.
        """
        older = preflight.member_list.hosts_in_old_cluster(self.hosts)
        return self.answers.without(older).map(View.without_alarms)

    @property
    def statuses(self) -> dict[str, EndpointStatus]:
        return statuses_of(self.views)

    @property
    def running(self) -> dict[str, HostInspection]:
        return {name: host for name, host in self.hosts.items() if host.is_running}

    @property
    def by_hand(self) -> list[unmanaged_files.UnmanagedFile]:
        """The files that etcdops writes and that someone else has modified."""
        wanted = self.desired.values()
        return [
            file
            for host_state in wanted
            for file in unmanaged_files.find(host_state, self.now)
        ]

    @property
    def metrics(self) -> dict[str, Metrics]:
        return {name: host.metrics for name, host in self.hosts.items() if host.metrics}

    @property
    def versions(self) -> dict[str, str]:
        """The etcd version that each running member uses.

        Omits prerelease builds, and members whose version is unknown because they were
        not installed by etcdops and do not respond.
        """
        running = {name: host.running_version for name, host in self.running.items()}
        running |= {name: status.version for name, status in self.statuses.items()}
        return {
            name: release
            for name, release in running.items()
            if re.fullmatch(r"\d+\.\d+\.\d+", release)
        }

    @property
    def runtime(self) -> Runtime:
        """The members' runtime. If any member runs in a container, that one is used."""
        runtimes = [fact.runtime for fact in self.hosts.values()]
        return max(runtimes, key=attrgetter("in_container"), default=MANAGED_UNIT)

    @property
    def is_new(self) -> bool:
        """Whether some hosts are reachable and none has any trace of this cluster.

        A running etcd that this project neither deployed nor adopted does not count.
        """
        return bool(self.hosts) and not any(
            (fact.is_running and not fact.runs_foreign_etcd)
            or fact.has_data
            or fact.identity
            for fact in self.hosts.values()
        )

    def expiring(self, *kinds: expiry.Kind) -> list[expiry.Certificate]:
        """Return the certificates of these kinds that have expired or are due."""
        due = expiry.expiring(self.certificates, self.now)
        return [certificate for certificate in due if certificate.kind in kinds]


def collect(run: Run, *also: Probe[Any]) -> Inspection:
    """Inspect every host, and work out its desired state from config.yaml and pki.dir.

    ``also`` lists extra probes to run on each host.
    """
    probes = (*expiry.PROBES, *also)
    hosts = run.fleet.try_all(lambda host: inspect_host(host, run.config, probes))
    state = Inspection(
        run.config, hosts, run.now(), last_upkeep=UpkeepRecord.read(run.config)
    )
    state = replace(state, certificates=expiry.in_use(run, state.answers))
    try:
        return _with_pki(run, state)
    except OpsError as error:
        return replace(state, pki_error=error)
    except PermissionError as error:
        unreadable = OpsError(f"{error.filename}: {error.strerror}")
        return replace(state, pki_error=unreadable)


def _with_pki(run: Run, state: Inspection) -> Inspection:
    """Add the state of pki.dir and the desired state of each host."""
    older = preflight.member_list.hosts_in_old_cluster(state.hosts)
    current_hosts = state.hosts.without(older)
    if not run.config.cluster.tls:
        return replace(state, desired=host_changes.desired_states(run, current_hosts))
    keystore = run.keystore
    items = certificates.update_all(run, dry_run=True)
    desired = host_changes.desired_states(run, current_hosts)
    known = {*run.names}
    for fact in state.hosts.values():
        known |= {member.name for member in fact.view.members or ()}
    former = [
        directory.name
        for directory in (keystore.directory / MEMBERS).glob("*/")
        if directory.name not in known and revocation.serials_in(directory)
    ]
    stage = ca_rollover.current_stage(keystore.directory)
    rotation = keystore.rotation()
    return replace(
        state,
        desired=desired,
        pki_items=items,
        client_items=certificate.plan_all(keystore, state.now),
        prometheus_expiry=renewal_reason(run.config, state.now),
        former_members=sorted(former),
        leaf_rotation_started=rotation.started if rotation else None,
        ca_rotation=CaRotation(stage, find_pending(desired)) if stage else None,
        peers_accept_client_certificates=keystore.peers_trust_client_ca,
    )


def with_applications(run: Run, state: Inspection) -> Inspection:
    """Add the state that Patroni and Kubernetes record in etcd."""
    serving = [name for name, view in state.views.items() if view.has_quorum]
    reading = state_keys.read_from_cluster(run.only(serving[:1])) if serving else None
    if reading is None:
        return state
    return replace(
        state,
        postgres=[*clusters_in(reading.keys).values()],
        kubernetes=Kubernetes.find(reading.keys),
    )


def with_store(repository: Repository, state: Inspection) -> Inspection:
    """Add the contents and health of the backup store, or the error from reading it."""
    try:
        repository.require_store()
        listing = repository.listing()
        return replace(
            state,
            store=listing.where,
            stored={backup.name: backup for backup in listing.backups},
            store_health=repository.health(cluster_ids_of(state.answers)),
        )
    except OpsError as error:
        return replace(state, store_error=error)


def with_newest_backup(run: Run, state: Inspection) -> Inspection:
    """Add the state of the backups, any evidence of lost writes, and the upkeep timer.

    Return ``state`` unchanged if the hosts form separate clusters.
    """
    # The revisions of separate clusters cannot be compared.
    if preflight.split_brain.detect_split(state.hosts):
        return state
    repository = Repository(run)
    state = with_store(repository, state)
    missing = rollback.find(repository, state.answers, [*state.stored.values()])
    if state.stored:
        _, warning = check_project_dir(run.config, repository.store)
        state = replace(state, project_dir_warning=warning)
    timelines = state.store_health.catalog.followed if state.store_health else []
    backups = [
        backup
        for timeline in timelines
        for backup in timeline.bases
        if not is_future_dated(backup, state.now)
    ]
    return replace(
        state,
        newest_backup=max(backups, key=attrgetter("taken"), default=None),
        rollback=missing,
        lingering=LocalUnits.of(run.config).linger_warning(),
        has_upkeep_timer=os.access(LocalUnits.of(run.config).timer, os.F_OK),
        diverged_members=[
            *filter(None, [find_skipped_writes(run, state.answers)]),
            *diverged_member.find_in_former_members(run, state.answers),
        ],
    )


def with_release_errors(run: Run, state: Inspection) -> Inspection:
    """Add an error for each release archive that a host needs but is unavailable.

    This only checks availability and does not download the archives.
    """
    releases = ReleaseArchives(run.config.release, run.config.resolve, run.cache)
    version = run.config.cluster.version
    needed = {
        architecture(fact.machine)
        for fact in state.hosts.values()
        if version not in fact.releases
    }
    errors = []
    for arch in sorted(filter(None, needed)):
        try:
            releases.check_available(version, arch)
        except OpsError as error:
            errors.append(error)
    return replace(state, release_errors=errors)
