"""Rules about the hosts on which etcd runs, and the network between them."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from etcdops import paths
from etcdops.backup.latest import CLOCK_SKEW
from etcdops.health.checkup import Checkup, HostCheckup
from etcdops.health.doctor_rules import certificates, network
from etcdops.health.doctor_rules.rule import Finding, FindingsAndSummary, findings
from etcdops.hosts import refusals
from etcdops.output import format_duration

# the oldest systemd that knows every setting of the unit; others ignore what they do
# not know
FULL_SANDBOX = 247
SAFE_RESET = "there, always kubeadm reset --skip-phases=remove-etcd-member"


def hosts(cluster: Checkup) -> FindingsAndSummary:
    yield from findings(cluster.hosts.errors.values())
    if answering := len(cluster.hosts):
        yield f"{answering} {'host answers' if answering == 1 else 'hosts answer'}"


def machine(cluster: Checkup) -> FindingsAndSummary:
    """Hosts on which etcd cannot run."""
    facts = cluster.hosts
    for name, fact in facts.items():
        yield from findings(refusals.host.unsuitable_host(cluster.config, fact))
        if 0 < fact.systemd < FULL_SANDBOX:
            yield Finding(
                "note",
                f"systemd {fact.systemd} ignores some security settings of the unit;"
                f" {FULL_SANDBOX} knows all",
                name,
                "etcd runs anyway; on the host, systemd-analyze security etcd.service"
                " lists them",
            )
        if fact.wants_reboot:
            yield Finding(
                "note",
                f"waits for a reboot because of {fact.wants_reboot}",
                name,
                "inv reboot --if-needed",
            )
    yield from findings(refusals.between_hosts.same_machine(facts))
    yield from findings(refusals.between_hosts.wrong_dns_names(cluster.config, facts))
    if facts:
        machines = sorted({fact.machine for fact in facts.values()})
        versions = sorted({fact.systemd for fact in facts.values()})
        yield f"{', '.join(machines)}, systemd {', '.join(map(str, versions))}"


def names(cluster: Checkup) -> FindingsAndSummary:
    """A host with the name of another member: the addresses in config.yaml may be mixed
    up."""
    for name, host in cluster.hosts.items():
        own = host.hostname.partition(".")[0]
        if own != name and own in cluster.config.names:
            yield Finding(
                "warning",
                f"its hostname is {own}, the name of another member",
                name,
                "if the hosts are mixed up, correct 'address' or 'ssh' in config.yaml;"
                " else rename the host",
            )
    if cluster.hosts:
        yield "no host has the name of another member"


def account(cluster: Checkup) -> FindingsAndSummary:
    """The account etcd, as somebody else has made it, and folders for backups."""
    for name, host in cluster.hosts.items():
        shell = host.account.rpartition(":")[2]
        if shell and not shell.endswith(("/nologin", "/false")):
            yield Finding(
                "note",
                f"its user {paths.USER} can log in ({shell})",
                name,
                f"on the host: usermod --shell /usr/sbin/nologin {paths.USER}",
            )
    if cluster.hosts:
        existing = sum(fact.has_user for fact in cluster.hosts.values())
        yield f"user {paths.USER} exists on {existing} of {len(cluster.hosts)} hosts"


def clock(cluster: Checkup) -> FindingsAndSummary:
    yield from findings(refusals.between_hosts.clocks_differ(cluster.hosts))
    offsets = [fact.clock[1] for fact in cluster.hosts.values()]
    least = min(offsets, key=abs, default=0.0)
    if abs(least) > CLOCK_SKEW.total_seconds():
        difference = format_duration(timedelta(seconds=abs(least)))
        direction = "behind" if least > 0 else "ahead of"
        yield Finding(
            "warning",
            f"the clock of this machine is {difference} {direction} those of the hosts",
            hint="set it, because inv client.renew and inv gen-ca date certificates by"
            " it; in WSL: sudo hwclock --hctosys",
        )
    if len(offsets) > 1:
        yield f"about {1000 * (max(offsets) - min(offsets)):.0f} ms apart"


def reach(cluster: Checkup) -> FindingsAndSummary:
    """Ports that another member cannot reach because of a firewall.

    Whether etcd runs there does not matter.
    """
    settings = cluster.config.cluster
    ports = f"{settings.client_port} and {settings.peer_port}"
    for name, host in cluster.hosts.items():
        for (other, port), connection in host.connections.items():
            # the rule "hosts" reports the others
            if connection.state == "blocked" and other in cluster.hosts:
                is_peer = port == cluster.config.member(other).for_peers.port
                yield Finding(
                    "error" if is_peer else "warning",
                    f"cannot reach {other} on port {port}: {connection.why}",
                    name,
                    f"open port {port} of {other} to the other members in every"
                    " firewall between them"
                    f"{network.until_then(cluster, network.bad_links(cluster))}",
                )
        yield from _unnamed_sources(cluster, host)
        if len(cluster.hosts.names) > 1 and all(
            connection.state == "unseen" for connection in host.connections.values()
        ):
            yield Finding(
                "note",
                "its connections to the other hosts could not be tested: it does not"
                " find them by name, or has no bash with /dev/tcp",
                name,
                f"test ports {ports} of the others from this host by hand",
            )
    yield from network.lost_packets(cluster)
    if len(cluster.hosts) > 1:
        yield f"all hosts reach each other on ports {ports}"


def _unnamed_sources(cluster: Checkup, host: HostCheckup) -> Iterator[Finding]:
    """Addresses from which it connects to other members, and which its certificate will
    not name: they reject it."""
    config = cluster.config
    member = config.member(host.name)
    if not config.cluster.tls:
        return
    own = certificates.read(host.certificates.get(paths.PEER, ""))
    known = {*config.pki.names_for(member), *(own.sans if own else ())}
    # etcd also accepts an address for which a DNS name stands
    for fact in cluster.hosts.values():
        for dns_name in member.dns_names:
            known.update(fact.resolved.get(dns_name, ()))
    sources = {
        other: source
        for (other, port), source in host.sources.items()
        if port == config.member(other).for_peers.port
    }
    yield from findings(
        refusals.tls.connects_from_unnamed_address(
            host.name, sources, known, "inv deploy"
        )
    )


def data(cluster: Checkup) -> FindingsAndSummary:
    """Data that does not belong to its member or to this cluster, and old data that has
    come back."""
    config = cluster.config
    facts = cluster.hosts
    if cluster.missing_writes:
        yield from findings([cluster.missing_writes.reason])
    for name, fact in facts.items():
        if fact.has_kubeadm and not fact.manager:
            yield Finding(
                "note",
                f"kubeadm reset on this host would delete all in {paths.STATE_DIR}",
                name,
                SAFE_RESET,
            )
        yield from findings(refusals.host.differs_from_config(config, fact))
        yield from findings(refusals.host.data_in_other_folder(config, fact))
    yield from findings(refusals.data.data_of_other_cluster(config, facts))
    yield from findings(refusals.data.member_lost_its_data(config, facts))
    if with_data := sum(fact.has_data for fact in facts.values()):
        yield f"{with_data} of {len(facts)} hosts have data of one cluster"
    if facts:
        yield "no host has data yet"
