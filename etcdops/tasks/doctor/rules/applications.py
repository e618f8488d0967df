"""Rules for the applications that use the cluster."""

from etcdops.output import format_size
from etcdops.remote.hosts.connected_clients import CONNECTED
from etcdops.tasks.applications import api_server
from etcdops.tasks.applications.api_server import API_SERVER
from etcdops.tasks.applications.patroni.postgres import assess
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules import certificates
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, findings

MANY_WATCHERS = 10_000  # as in the alert EtcdWatchersMany
NO_NODE_HINT = (
    "start Patroni on its nodes and check its log; if this database is retired, see"
    " docs/status.md#check-the-applications"
)
NO_API_SERVER_HINT = (
    "check each API server's log, and see docs/status.md#check-the-applications"
)


def access(cluster: Inspection) -> FindingsAndSummary:
    """Report limited certificates that have full access because authentication is off.

    This is only a note if no task can correct it.
    """
    limits = cluster.limits
    if limits.reason:
        yield from findings(
            [limits.reason], level="warning" if limits.can_enable else "note"
        )
    elif limits.are_enforced and cluster.hosts:
        names = ", ".join(limits.names)
        yield f"enforced for {names}" if names else "no certificate has a limit"


def applications(cluster: Inspection) -> FindingsAndSummary:
    """Check the health of Patroni and Kubernetes.

    Report an application that is down, a Patroni cluster that is paused or has no
    primary, and API server certificates that are unreadable or about to expire.
    """
    summaries = []
    for postgres in cluster.postgres or ():
        state = assess(postgres, postgres.nodes, is_renewed=True)
        summaries.append(state.words)
        if state.to_do and not state.works:
            yield Finding("error", state.words, hint=postgres.patronictl("list"))
        elif not state.works:
            yield Finding("error", f"{postgres}: no node is running", hint=NO_NODE_HINT)
        yield from findings(state.to_do, level="warning")
    if kubernetes := cluster.kubernetes:
        summaries.append(str(kubernetes))
        if not kubernetes.servers:
            message = "Kubernetes: no API server is renewing its lease in etcd"
            yield Finding("warning", message, hint=NO_API_SERVER_HINT)
    for name, host in cluster.hosts.items():
        if not (server := API_SERVER.of(host.view)):
            continue
        if not server.pid:
            yield Finding("note", "its API server is not running", name, "read its log")
        if info := certificates.read(server.certificate.decode(errors="replace")):
            days = info.days_left(cluster.now)
            summaries.append(
                f"the API server certificate on {name} is valid for {days} more days"
            )
        else:
            renew = api_server.renew_hint(host.runtime)
            yield Finding("error", f"{server.description} cannot be read", name, renew)
    yield from certificates.validity_findings(cluster, "api server")
    if cluster.postgres is not None and cluster.hosts:
        yield (
            "; ".join(summaries)
            or (
                "neither Patroni nor Kubernetes found; other applications are not"
                " checked"
            )
        )


def watchers(cluster: Inspection) -> FindingsAndSummary:
    """Report members with so many watchers that a client is probably leaking them.

    etcd does not report which client owns a watcher, so list all connected clients.
    """
    for name, metrics in cluster.metrics.items():
        if metrics.watchers >= MANY_WATCHERS:
            clients = ", ".join(sorted(CONNECTED.of(cluster.hosts[name].view)))
            yield Finding(
                "warning",
                f"it has {metrics.watchers} watchers and uses"
                f" {format_size(metrics.memory)} of memory; its clients are on"
                f" {clients or 'its own host'}",
                name,
                "restart the client that is leaking watches",
            )
    if cluster.metrics:
        most = max(metrics.watchers for metrics in cluster.metrics.values())
        yield f"at most {most} per member"
