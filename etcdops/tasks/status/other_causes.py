"""Diagnose the faults that a member's responses do not reveal.

These need the facts of its host, or a test of the ports between the hosts.
"""

from collections.abc import Sequence
from dataclasses import replace

from etcdops.config.settings import Config
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.runtime import REPAIR_BEFORE_ADOPTING
from etcdops.formats.etcd.why_down import Cause, Fault
from etcdops.formats.etcd.why_unhealthy import diagnose
from etcdops.host_results import HostResults
from etcdops.output.markup import TaskHint
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.preflight.host import HAS_FOREIGN_DATA, RUNS_FOREIGN_ETCD

ADOPT_HINT = TaskHint.of("to import it without changing it", "inv adopt")
CHECK_HINT = TaskHint.of("to see how to adopt or remove it", "inv check")


def with_causes(
    config: Config, views: Views, facts: Facts, closed: Sequence[ClosedPort]
) -> Views:
    """Return ``views`` with ``cause`` set where there is a better diagnosis."""

    def find(name: str) -> Cause | None:
        if fact := facts.get(name):
            if foreign := _foreign_etcd(config, fact, facts):
                return foreign
            if fact.has_moved and not views[name].healthy:
                return _new_address(config, fact, facts)
        return _cut_off(name, views, closed)

    return HostResults(
        {
            name: views.errors.get(name) or replace(views[name], cause=find(name))
            for name in views.names
        }
    )


def _foreign_etcd(config: Config, fact: HostFacts, facts: Facts) -> Cause | None:
    if fact.identity or fact.runtime.is_adopted or fact.view.restore.unfinished:
        return None
    member = config.member(fact.name)
    if fact.runs_foreign_etcd or preflight.host.foreign_listener(member, fact):
        # This is a working setup for backups and for space, so it must not fail.
        if fact.view.healthy and not preflight.restart_safety.of_hosts({"": fact}):
            return None
        cause = Cause(Fault.FOREIGN, RUNS_FOREIGN_ETCD, ADOPT_HINT)
    elif fact.other_data:
        hint = (
            "start it, and run `inv adopt`; if it does not start, see"
            f" {REPAIR_BEFORE_ADOPTING}"
        )
        cause = Cause(Fault.FOREIGN, HAS_FOREIGN_DATA, hint)
    else:
        return None
    if any(other.identity for other in facts.values()):
        return replace(cause, fix=CHECK_HINT)
    return cause


def _new_address(config: Config, fact: HostFacts, facts: Facts) -> Cause:
    hint: str = TaskHint.of("", f"inv move-member {fact.name} --address=ADDRESS")
    if fact.has_address(config.member(fact.name).address):
        hint = preflight.member_list.new_addresses_hint(config, facts)
    return Cause(Fault.UNDECIDED, "its host has a new address", hint)


def _cut_off(name: str, views: Views, closed: Sequence[ClosedPort]) -> Cause | None:
    """Return a cause if a waiting member's connections to all tested peers fail."""
    cause = diagnose(name, views)
    peers = [
        other for other, view in views.items() if other != name and not view.is_new
    ]
    links = [
        {port.target[0], source}
        for port in closed
        if port.is_for_peers
        for source in port.sources
    ]
    is_isolated = peers and all({name, peer} in links for peer in peers)
    if cause and cause.fault is Fault.WAITING and is_isolated:
        return Cause(Fault.CUT_OFF, "running, but cut off from its peers")
    return None
