"""Rules for the hosts that run etcd."""

from datetime import timedelta

from etcdops import paths
from etcdops.output import count, format_duration
from etcdops.recovery.store.manifest import CLOCK_SKEW
from etcdops.remote.hosts import preflight
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, findings

# The oldest systemd version that supports every setting in etcd.service. Older versions
# ignore the settings that they do not recognize.
FULL_SANDBOX_VERSION = 247
SAFE_RESET_HINT = (
    "on that host, always use kubeadm reset --skip-phases=remove-etcd-member"
)


def hosts(cluster: Inspection) -> FindingsAndSummary:
    yield from findings(cluster.hosts.errors.values())
    if reachable := len(cluster.hosts):
        yield f"{reachable} {'host responds' if reachable == 1 else 'hosts respond'}"


def machine(cluster: Inspection) -> FindingsAndSummary:
    """Report hosts that cannot run etcd, have an old systemd, or need a reboot."""
    facts = cluster.hosts
    for name, fact in facts.items():
        yield from findings(preflight.host.unsuitable_host(cluster.config, fact))
        if not fact.runtime.in_container:
            yield from findings(preflight.settings.cannot_listen(cluster.config, fact))
        if 0 < fact.systemd < FULL_SANDBOX_VERSION:
            yield Finding(
                "note",
                f"systemd {fact.systemd} ignores some of the unit's security settings;"
                f" version {FULL_SANDBOX_VERSION} supports them all",
                name,
                "etcd runs anyway; on the host, systemd-analyze security etcd.service"
                " lists them",
            )
        if fact.wants_reboot:
            yield Finding(
                "note",
                f"needs a reboot because of {fact.wants_reboot}",
                name,
                "`inv reboot --if-needed`",
            )
    yield from findings(preflight.cross_host.same_machine(facts))
    yield from findings(preflight.cross_host.wrong_dns_names(cluster.config, facts))
    if facts:
        machines = sorted({fact.machine for fact in facts.values()})
        versions = sorted({fact.systemd for fact in facts.values()})
        yield f"{', '.join(machines)}, systemd {', '.join(map(str, versions))}"


def names(cluster: Inspection) -> FindingsAndSummary:
    """Report hosts named after another member, which suggests swapped addresses."""
    for name, host in cluster.hosts.items():
        short_hostname = host.hostname.partition(".")[0]
        if short_hostname != name and short_hostname in cluster.config.names:
            yield Finding(
                "warning",
                f"its hostname is {short_hostname}, the name of another member",
                name,
                "if the hosts are mixed up, correct 'address' or 'ssh' in config.yaml",
            )
    if cluster.hosts:
        yield "no host is named after another member"


def account(cluster: Inspection) -> FindingsAndSummary:
    """Report an existing etcd user that has a login shell."""
    for name, host in cluster.hosts.items():
        shell = host.account.rpartition(":")[2]
        if shell and not shell.endswith(("/nologin", "/false")):
            yield Finding(
                "note",
                f"its user {paths.USER} has a login shell ({shell}), so whoever logs"
                " in with it can read etcd's data and keys",
                name,
            )
    if missing := sum(not host.has_user for host in cluster.hosts.values()):
        yield f"deploy will create the user {paths.USER} on {count(missing, 'host')}"
    elif cluster.hosts:
        yield f"user {paths.USER} exists on {count(len(cluster.hosts), 'host')}"


def clock(cluster: Inspection) -> FindingsAndSummary:
    yield from findings(preflight.cross_host.clocks_differ(cluster.hosts))
    offsets = [fact.clock[1] for fact in cluster.hosts.values()]
    least = min(offsets, key=abs, default=0.0)
    if abs(least) > CLOCK_SKEW.total_seconds():
        difference = format_duration(timedelta(seconds=abs(least)))
        direction = "behind" if least > 0 else "ahead of"
        yield Finding(
            "warning",
            f"the control machine's clock is {difference} {direction} the hosts'"
            " clocks",
            hint=(
                "correct it, because client.renew and gen-ca use it to date"
                " certificates; in WSL: `sudo hwclock --hctosys`"
            ),
        )
    if len(offsets) > 1:
        # Each offset is only known to within the response time, so report an upper
        # bound on the difference.
        earliest = min(fact.clock[0] for fact in cluster.hosts.values())
        yield f"at most {1000 * (max(offsets) - earliest):.0f} ms apart"
    elif offsets and len(cluster.config.members) == 1:
        yield "there is no other host to compare it with"


def data(cluster: Inspection) -> FindingsAndSummary:
    """Report data that is missing, rolled back, or from another member or cluster."""
    config = cluster.config
    facts = cluster.hosts
    if cluster.rollback:
        yield from findings([cluster.rollback.reason])
    else:
        yield from findings(cluster.diverged_members)
    for name, fact in facts.items():
        if fact.has_kubeadm and not fact.runtime.in_container:
            yield Finding(
                "note",
                "kubeadm reset on this host would delete everything in"
                f" {paths.STATE_DIR}",
                name,
                SAFE_RESET_HINT,
            )
        for reason in preflight.host.stray_data(fact):
            yield Finding("note", reason.message, name, reason.hint)
        if not (fact.other_data or preflight.host.is_in_other_cluster(config, fact)):
            yield from findings(preflight.host.differs_from_config(config, fact))
            yield from findings(preflight.host.data_dir_mismatch(config, fact))
    yield from findings(preflight.data.data_of_other_cluster(config, facts))
    yield from findings(preflight.data.member_lost_its_data(config, facts))
    if with_data := sum(fact.has_data for fact in facts.values()):
        yield f"{with_data} of {len(facts)} hosts have data, all from the same cluster"
    if facts:
        yield "no host has data yet"
