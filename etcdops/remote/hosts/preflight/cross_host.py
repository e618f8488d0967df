"""Checks that compare hosts: duplicate machines, DNS mismatches and clock skew."""

from collections.abc import Iterator

from etcdops.config.member_rules import has_foreign_name
from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.preflight.member_list import known_members

MAX_CLOCK_SKEW = 1.0  # seconds; etcd itself warns about more skew between peers


def host_conflicts(config: Config, facts: Facts) -> Iterator[Refused]:
    """Run all the cross-host checks."""
    yield from same_machine(facts)
    yield from wrong_dns_names(config, facts)
    yield from clocks_differ(facts)


def named_after_other_host(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse to give a member an IP address as its name, unless it is its host's.

    A member that has already had that name at the same address may keep it.
    """
    known = {
        (listed.name, address)
        for fact in facts.values()
        for listed in known_members(fact)
        for address in listed.peer_addresses
    }
    for member in filter(has_foreign_name, config.members):
        fact = facts.get(member.name)
        if not fact or fact.has_data or fact.has_address(member.name):
            continue
        if (member.name, str(member.peer_endpoint)) not in known:
            yield fact.refused(
                f"this name is an IP address, but its host is at {member.address}",
                f"give the new member another name in {config.path.name}",
                kind="name-of-other-host",
            )


def same_machine(facts: Facts) -> Iterator[Refused]:
    first: dict[object, str] = {}
    for name, fact in facts.items():
        # Containers on one kernel may share a boot ID, but not their addresses.
        other = first.setdefault((fact.boot_id, fact.addresses), name)
        if other != name:
            hint = "each member needs its own host: correct 'ssh'"
            yield fact.refused(
                f"is the same machine as {other}", hint, kind="same-machine"
            )


def is_copy(fact: HostFacts, facts: Facts) -> bool:
    """Return whether this host's disk is a clone of another member's disk.

    The original host must still have that member's data.
    """
    original = facts.get(str(fact.identity.get("name")))
    return (
        original is not None
        and original.name != fact.name
        and original.identity == fact.identity
        and original.has_data
    )


def wrong_dns_names(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse if a host cannot resolve a member's DNS name, or resolves it wrongly."""
    for fact in facts.values():
        for member in config.members:
            own = facts.get(member.name)
            for dns_name in member.dns_names:
                addresses = fact.resolved.get(dns_name)
                if addresses is None:
                    continue
                hint = "correct it in DNS, or in /etc/hosts on every host"
                if not addresses:
                    yield fact.refused(
                        f"cannot resolve {dns_name}, the address of {member.name}",
                        hint,
                        kind="unresolved-name",
                    )
                # Skip the host's own name, which /etc/hosts often maps to 127.0.1.1.
                elif own and own != fact and not addresses & own.addresses:
                    shown = ", ".join(sorted(addresses))
                    message = (
                        f"{dns_name} resolves to {shown} here, but {member.name} does"
                        " not have that address"
                    )
                    yield fact.refused(message, hint, kind="wrong-dns-name")


def clocks_differ(facts: Facts) -> Iterator[Refused]:
    """Refuse hosts whose clock is skewed from the one that most hosts agree with.

    Each clock offset is known only to within the duration of the query, so the smallest
    possible skew is used.
    """

    def seconds_apart(first: HostFacts, second: HostFacts) -> float:
        ahead = first.clock[0] - second.clock[1]
        behind = second.clock[0] - first.clock[1]
        return max(ahead, behind)

    def count_agreeing(first: HostFacts) -> int:
        return sum(
            seconds_apart(first, second) <= MAX_CLOCK_SKEW for second in facts.values()
        )

    reference = max(facts.values(), key=count_agreeing, default=None)
    for fact in facts.values():
        if reference and (skew := seconds_apart(reference, fact)) > MAX_CLOCK_SKEW:
            yield fact.refused(
                f"its clock differs by at least {skew:.1f} s from that of"
                f" {reference.name}",
                "synchronize the clocks (chrony, systemd-timesyncd)",
                kind="clocks-differ",
            )
