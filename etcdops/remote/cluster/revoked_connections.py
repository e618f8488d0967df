"""Close the connections that may have been opened with a revoked certificate.

etcd checks the revocation list (CRL) only at the handshake, and can close a connection
only by restarting. It does not report which certificate a connection has, so any that
is older than the member's CRL is *suspect*, unless it comes from the cluster itself.

apply.sh notes a host's open connections when it changes the CRL. A member is therefore
restarted at most once, and a later task can finish what an earlier one could not.
A member that was started without a CRL gets that setting with its restart.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial

from etcdops import host_scripts, paths
from etcdops.errors import NeedsAttention, Refused
from etcdops.formats.etcd.quorum_and_leader import can_stop_one, quorum
from etcdops.host_results import HostResults
from etcdops.pki.layout import REVOKED
from etcdops.remote.cluster import host_changes
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.cluster.settings_rollback import restart_all
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.connected_clients import Socket, parse_sockets
from etcdops.remote.hosts.desired import (
    CLIENT_CRL_VARIABLE,
    PEER_CRL_VARIABLE,
    REVOCATION_SETTINGS,
)
from etcdops.remote.hosts.facts import Facts, HostFacts, read_facts
from etcdops.remote.hosts.resources import diff
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan

SOCKETS = host_scripts.ACCESS.then(
    "[ ! -e /run/etcdops/connections ] || cat /run/etcdops/connections"
)
CLIENT_LISTENERS = (
    "ETCD_LISTEN_CLIENT_URLS",
    "ETCD_LISTEN_CLIENT_HTTP_URLS",
    "ETCD_LISTEN_METRICS_URLS",
)
RESTART = (
    "systemctl restart etcd  (if a connection from before the revocation is still open)"
)
ENABLE_CRL = f"systemctl restart etcd  (with the revocation list in {paths.CONF})"


class ConnectionsStayOpen(NeedsAttention):
    """The hosts have the CRL, but members that need a restart did not get one."""


@dataclass(frozen=True)
class Closing:
    """The plan for closing suspect connections, once the hosts have the CRL.

    Attributes:
        facts: The hosts to check.
        suspects: The members that need a restart, judging by their current connections.
        without_crl: Those of them that would even accept new connections.
    """

    run: Run
    facts: Mapping[str, HostFacts]
    suspects: Collection[str] = ()
    without_crl: Collection[str] = ()

    @property
    def expected(self) -> Collection[str]:
        """The members that will restart."""
        voters = len(self.run.config.names)
        return self.suspects if can_stop_one(voters, voters) else ()

    @property
    def step(self) -> Step:
        lines = [
            f"{name}  {ENABLE_CRL if name in self.without_crl else RESTART}"
            for name in self.expected
        ]
        return Step(lines, partial(close, self.run, self.facts, self.without_crl))

    @property
    def effects(self) -> list[ClientImpact]:
        return [ClientImpact.RESTARTS] if self.expected else []

    @property
    def notice(self) -> str:
        """The text to append to the task's question."""
        names = ", ".join(self.expected)
        return f"; closing open connections restarts {names}" if names else ""


def plan(
    run: Run,
    facts: Mapping[str, HostFacts],
    *,
    revokes: bool,
    restarting: Collection[str] = (),
    for_members: bool = True,
) -> Closing:
    """Plan the last step of a task that sends the CRL.

    Args:
        run: Its config lists the members that the cluster will have by then.
        facts: The hosts that receive the CRL.
        revokes: Whether an earlier step adds to the CRL in pki.dir.
        restarting: The members that an earlier step restarts anyway.
        for_members: Whether the peer port accepts the certificates that it revokes.
    """
    crl = _local_crl(run)
    if not (run.config.cluster.tls and (revokes or crl)):
        return Closing(run, {})
    running = {
        name: fact
        for name, fact in facts.items()
        if fact.is_running and name not in restarting
    }
    changing = [
        name for name, fact in running.items() if revokes or fact.revocation_list != crl
    ]
    if not running:
        return Closing(run, {})
    suspects = _find_suspects(run, running, changing)
    without_crl = [
        name
        for name, fact in running.items()
        if revokes and not enforces_crl(fact.running, for_members=for_members)
    ]
    expected = [name for name in running if suspects.get(name) or name in without_crl]
    # Only a change of its CRL can give a member new suspects.
    unaffected = suspects.keys() - {*changing, *expected}
    hosts = {name: fact for name, fact in running.items() if name not in unaffected}
    return Closing(run, hosts, expected, without_crl)


def resume(run: Run) -> bool:
    """Close the connections that an earlier run has left, and return whether it had."""
    crl = _local_crl(run)
    if not crl:
        return False
    facts = run.fleet.try_all(read_facts)
    updated = {
        name: fact for name, fact in facts.items() if fact.revocation_list == crl
    }
    closing = plan(run, updated, revokes=False)
    if closing.suspects:
        execute_plan(run, [closing.step], effects=closing.effects)
    return bool(closing.suspects)


def _local_crl(run: Run) -> bytes | None:
    return run.keystore.read(REVOKED) if run.config.cluster.tls else None


def enforces_crl(settings: Collection[str], *, for_members: bool) -> bool:
    """Return whether etcd with these variables rejects a revoked certificate.

    ``for_members`` means that the peer port would accept it as well.
    """
    needed = {*REVOCATION_SETTINGS} if for_members else {CLIENT_CRL_VARIABLE}
    return needed <= {*settings}


def is_suspect(
    socket: Socket, running: Mapping[str, str], members: Collection[str]
) -> bool:
    """Return whether a connection that is older than the CRL has to be closed.

    On a port without a CRL, the certificate could simply connect again.

    Args:
        running: The environment of the member's process.
        members: The addresses of the members' hosts.
    """

    def is_on(crl_variable: str, listeners: Iterable[str]) -> bool:
        urls = ",".join(running.get(listener, "") for listener in listeners)
        ports = re.findall(r"https://[^,]*:(\d+)", urls)
        return crl_variable in running and str(socket.port) in ports

    return is_on(CLIENT_CRL_VARIABLE, CLIENT_LISTENERS) or (
        is_on(PEER_CRL_VARIABLE, ["ETCD_LISTEN_PEER_URLS"])
        and socket.remote not in members
    )


def _find_suspects(
    run: Run, facts: Mapping[str, HostFacts], changing: Collection[str] = ()
) -> HostResults[bool]:
    """Return whether each member has a suspect connection.

    On the hosts in ``changing``, any client's connection is about to become one.
    """
    members = {address for fact in facts.values() for address in fact.addresses}
    members.update(member.peer_endpoint.host for member in run.config.members)

    def has_suspect(name: str, report: Report) -> bool:
        running = facts[name].running
        earlier = {inode for (inode,) in report.of_kind("earlier")}
        sockets = parse_sockets(report, earlier)
        if name in changing:
            # A member that is about to leave closes its own connections to the peers.
            peer_port = run.config.member(name).peer_endpoint.port
            current = parse_sockets(report)
            sockets += [socket for socket in current if socket.port != peer_port]
        return any(is_suspect(socket, running, members) for socket in sockets)

    return run.fleet.try_all(
        lambda host: has_suspect(host.name, Report(host.run(SOCKETS, "").stdout)),
        [*facts],
    )


def close(
    run: Run, facts: Mapping[str, HostFacts], without_crl: Collection[str] = ()
) -> None:
    """Restart the members that have suspect connections or no CRL, one at a time.

    Raise ``ConnectionsStayOpen`` if one could not be checked, or restarted safely.
    """
    if not facts:
        return
    suspects = _find_suspects(run, facts)
    names = [name for name in facts if suspects.get(name) or name in without_crl]
    restarted: Collection[str] = ()
    obstacle = "etcd is not healthy there, or its host does not respond"
    if names:
        try:
            restarted = _restart(run, names, without_crl)
        except Refused as refusal:
            obstacle = "; ".join(map(str, refusal.reasons or [refusal]))
        suspects = _find_suspects(run, facts)
    unprotected = {*without_crl} - {*restarted}
    if left := [
        name for name in facts if suspects.get(name, True) or name in unprotected
    ]:
        what = "the revoked certificate" if unprotected else "an older connection"
        raise ConnectionsStayOpen(
            f"the revocation is incomplete, because {what} may still grant access to"
            f" {', '.join(left)}, which could not be restarted: {obstacle}",
            hint=_finishing_hint(len(run.config.names), needs_deploy=bool(unprotected)),
        )
    if names:
        run.ui.line("no connection from before the revocation is open any more")


def _finishing_hint(voters: int, *, needs_deploy: bool) -> str:
    if voters == 1:
        task = "deploy" if needs_deploy else "restart"
        return f"to complete it, with an outage: `inv {task}`"
    if voters == 2:
        task = "deploy" if needs_deploy else "start"
        return f"to complete it, with an outage: `inv stop`; then `inv {task}`"
    return "to complete it once that is fixed: `inv deploy`"


def _restart(
    run: Run, names: Collection[str], without_crl: Collection[str]
) -> Collection[str]:
    """Restart and return the healthy members in ``names``, or raise ``Refused``."""
    facts = run.fleet.try_all(read_facts)
    healthy = [
        name for name, fact in facts.items() if fact.view.without_nospace().healthy
    ]
    voters = len(run.config.names)
    if not can_stop_one(voters, len(healthy)):
        raise Refused(
            f"{len(healthy)} of {voters} members are healthy, and {quorum(voters)} must"
            " stay up",
            kind="would-lose-quorum",
        )
    reasons = {name: "open connections" for name in names if name in healthy}
    changes = _enable_crl(run, facts, reasons.keys() & without_crl)
    reasons |= dict.fromkeys(changes, "revocation list")
    preflight.refuse(preflight.restart_safety.unsafe_restart(facts, reasons, changes))
    # The health gate must not wait for the members that are already down.
    down = ",".join(name for name in run.config.names if name not in healthy)
    serving = run.with_config(run.config).derive(without=down)
    with running_canary(serving):
        restart_all(serving, facts, reasons, changes)
    return reasons.keys()


def _enable_crl(run: Run, facts: Facts, names: Collection[str]) -> host_changes.Changes:
    """Return the changes that add the CRL to the settings of the members ``names``."""
    wanted = host_changes.desired_states(run, facts) if names else {}
    flags = [*REVOCATION_SETTINGS.values()]
    for name in names:
        if why := desired.restart_reason(wanted[name], ignored_flags=flags):
            raise facts[name].refused(
                f"a restart would change more than the revocation list: {why}",
                "first run `inv deploy`",
                kind="other-changes",
            )
    return {name: diff(desired.configure(wanted[name]), facts[name]) for name in names}
