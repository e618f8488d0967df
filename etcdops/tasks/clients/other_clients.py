"""Look for signs of clients that enabling authentication could lock out.

A client that only reads and is not connected leaves no trace, so it cannot be found.
"""

from collections.abc import Collection, Iterable

from etcdops import host_scripts
from etcdops.config.types import HostPort
from etcdops.errors import OpsError
from etcdops.formats.etcd.credentials import ROOT
from etcdops.pki import extra_cas
from etcdops.remote.hosts.connected_clients import parse_sockets
from etcdops.remote.hosts.facts import Facts, views_of
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tasks.clients import application, auth, lockout_checks
from etcdops.tasks.clients.lockout_checks import ClusterUsage
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tasks.keys.history.wal_summary import summarize_wal
from etcdops.tasks.keys.history.writers import Writer, client_kind


def find(run: Run, facts: Facts, usage: ClusterUsage, access: Access) -> list[str]:
    """Return a clause for each kind of sign, which names the clients."""
    cas = extra_cas.read_all(run.keystore, extra_cas.FOR_CLIENTS)
    signs = [
        *_clause("applications", [client.name for client in usage.applications]),
        *_clause("etcd users", auth.manual_users(run, access)),
        *_clause("connected from", [*usage.clients, *_on_members(run, facts)]),
    ]
    if cas:
        signs.append(f"the clients of the CAs in {run.config.pki.dir}/trusted")
    if signs:
        return signs  # reading the WAL can take minutes
    try:
        return _clause("keys written by", _writers(run, facts))
    except OpsError as error:
        return [f"any earlier writers, as the WAL could not be read ({error.summary})"]


def _clause(label: str, names: Iterable[str]) -> list[str]:
    listed = ", ".join(names)
    return [f"{label} {listed}"] if listed else []


def _on_members(run: Run, facts: Facts) -> list[str]:
    """Return the addresses of the members' hosts that have a client of their own."""
    config = run.config
    urls = [*config.client_urls, *config.gateway_urls]
    ports = {HostPort.of(url).port for url in urls}

    def connected(host: Host) -> set[str]:
        sockets = parse_sockets(Report(host.run(host_scripts.ACCESS, "").stdout))
        return {socket.remote for socket in sockets if socket.port in ports}

    def stay_connected(host: Host) -> set[str]:
        # Ask twice, so that the brief query of a concurrent task does not count.
        first = connected(host)
        return first and first & connected(host)

    addresses = set().union(*run.fleet.all(stay_connected).values())
    return sorted(addresses & lockout_checks.local_addresses(facts))


def _writers(run: Run, facts: Facts) -> list[str]:
    """Return the writers in the entire WAL, except etcdops and revoked applications."""
    _, report = summarize_wal(run, views_of(facts), since=None, prefix=b"")
    own = {ROOT, run.config.auth.user} - {""}
    names = writer_names(report, own | application.revoked_names(run.keystore))
    return [str(Writer(client_kind(name, run.config), name, "")) for name in names]


def writer_names(report: Report, ignored: Collection[str]) -> list[str]:
    """Return the clients in a report from who-writes.sh; '' is one without a name."""
    names = {
        bytes.fromhex(name).decode(errors="replace")
        for name, *_ in report.of_kind("written")
    }
    return sorted(name for name in names if name not in ignored)
