"""Test the members' ports, and plan the changes to their firewall rules."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from etcdops.config.settings import Config
from etcdops.errors import HostError, HostsFailed, Reason, Refused, reason_lines
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.host_results import HostResults
from etcdops.remote.firewall import closed_ports, host_ports, rules_in_use
from etcdops.remote.firewall.host_ports import HostPorts
from etcdops.remote.firewall.rules import RuleCommands, pending_commands
from etcdops.remote.firewall.rules_in_use import KEEP_CLIENTS_HINT, RuleInUse
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines
from etcdops.remote.ssh import Host

EMPTY_STEP = Step([], lambda: None)
ONLY_RULES_ADDED = "so far, only firewall rules were added"
RULES_PENDING = Reason(
    "the firewall rules do not match config.yaml",
    "correct the error, then `inv deploy`",
)


@dataclass(frozen=True)
class RuleChanges:
    """The steps that update the firewall rules.

    ``add`` runs before a task's other changes, and ``remove`` runs once no member needs
    the old rules. ``in_use`` lists the removed rules that connected clients need.
    """

    add: Step = EMPTY_STEP
    remove: Step = EMPTY_STEP
    in_use: Sequence[RuleInUse] = ()

    def without_unsafe_removals(
        self,
        config: Config,
        members: Iterable[ClusterMember],
        changed: ClusterMember | None,
    ) -> RuleChanges:
        """Return these changes, without the removals if a member may need those rules.

        That is the case if any of ``members`` has an address that is not in ``config``.
        The member ``changed`` is ignored, because it leaves its address in this run.
        """
        known = {str(member.peer_endpoint) for member in config.members}
        remaining = (member for member in members if member != changed)
        if any(known.isdisjoint(member.peer_addresses) for member in remaining):
            return RuleChanges(add=self.add)
        return self


NO_CHANGES = RuleChanges()


def find_closed(run: Run, names: Collection[str]) -> list[ClosedPort]:
    """Have the hosts ``names`` test each other's ports, and return the closed ones.

    etcd does not need to be running. A port counts as closed only if a second attempt
    also fails. The firewall rules are read on that second attempt, or right away if
    there is no other host to test from.
    """
    is_alone = len(names) == 1
    members = [] if is_alone else [run.config.member(name) for name in names]

    def ask(*, with_firewall: bool) -> list[ClosedPort]:
        hosts = run.fleet.try_all(
            lambda host: host_ports.ask(host, members, with_firewall=with_firewall),
            names,
        )
        for error in hosts.errors.values():
            run.ui.warn(f"ports not tested: {error}")
        return [*closed_ports.find(run.config, hosts)]

    if is_alone:
        return ask(with_firewall=True)
    suspects = {port.target for port in ask(with_firewall=False)}
    if not suspects:
        return []
    return [port for port in ask(with_firewall=True) if port.target in suspects]


def read_firewalls(run: Run, names: Collection[str]) -> HostResults[HostPorts]:
    return run.fleet.try_all(
        lambda host: host_ports.ask(host, (), with_firewall=True), names
    )


def harmful(closed: Iterable[ClosedPort], member: str = "") -> list[Reason]:
    """Return the reasons for the harmful closed ports.

    If ``member`` is given, include only ports that affect that member.
    """
    return [
        port.reason
        for port in closed
        if port.is_harmful and (not member or port.concerns(member))
    ]


def refuse(reasons: Iterable[Reason]) -> None:
    preflight.refuse(
        Refused(reason.message, host=reason.host, hint=reason.hint, kind="port-closed")
        for reason in reasons
    )


def check(
    run: Run, names: Collection[str], member: str = "", *, only_warn: bool = False
) -> None:
    """Refuse if a harmful port is closed and ``plan_rules`` would not open it.

    ``member`` limits the refusal to ports that affect that member. If nothing is
    refused, or with ``only_warn``, warn about the remaining closed ports.
    """
    closed = [port for port in find_closed(run, names) if not port.opened_by_deploy]
    if not only_warn:
        refuse(_with_address(run, reason, member) for reason in harmful(closed, member))
    for line in reason_lines(port.reason for port in closed):
        run.ui.warn(line)


def _with_address(run: Run, reason: Reason, member: str) -> Reason:
    """Prefix the message with the address if ``reason`` concerns ``member``.

    The name of a new or moved member could also be taken to mean its old host.
    """
    if reason.host != member:
        return reason
    address = run.config.member(member).address
    return replace(reason, message=f"at {address}, {reason.message}")


def require_open(run: Run, names: Collection[str], member: str, outcome: str) -> None:
    """Raise ``HostError`` if a harmful port is closed.

    ``outcome`` is the error's summary, and states what the run has already changed.
    """
    if reasons := harmful(find_closed(run, names), member):
        errors = [
            HostError(reason.message, host=reason.host, hint=reason.hint)
            for reason in reasons
        ]
        raise HostError(outcome, reasons=errors)


def check_and_plan(run: Run, names: Collection[str], member: str = "") -> RuleChanges:
    """Check the ports and plan the rules, before members start at new addresses."""
    check(run, names, member)
    return plan_rules(run, names, member)


def for_restore(run: Run, facts: Facts) -> RuleChanges:
    """Check the ports and plan the firewall rules for a restore.

    A firewall that cannot be read or changed does not stop a restore. A closed port
    does, but only if a host or an address is new, since the cluster has already worked
    on the existing ones.
    """
    is_new = any(fact.has_moved or not fact.has_data for fact in facts.values())
    if is_new:
        check(run, facts)
    rules = NO_CHANGES
    with _warn_on_failure(run):
        rules = _pending_rules(run, facts, may_lock_out=False)

    def add() -> None:
        with _warn_on_failure(run):
            rules.add.do()
        if is_new and (rules.add.lines or RULES_PENDING in run.left_to_do):
            require_open(run, facts, "", ONLY_RULES_ADDED)

    def remove() -> None:
        # If adding the new rules failed, the old ones may still be needed.
        if RULES_PENDING not in run.left_to_do:
            with _warn_on_failure(run):
                rules.remove.do()

    return RuleChanges(replace(rules.add, do=add), replace(rules.remove, do=remove))


@contextmanager
def _warn_on_failure(run: Run) -> Iterator[None]:
    try:
        yield
    except HostsFailed as error:
        details = "; ".join(reason_lines(error.reasons))
        run.warn_and_continue(
            f"could not update the firewall rules: {details}", RULES_PENDING
        )


def plan_rules(
    run: Run, names: Collection[str], member: str = "", *, may_lock_out: bool = False
) -> RuleChanges:
    """Plan the steps that bring the firewalls of ``names`` in line with config.yaml.

    After adding rules, the step tests the ports. ``member`` limits that test to ports
    that affect that member.

    A rule that a connected client needs is kept, with a warning, because the --yes of a
    restore or a membership change does not cover a lockout. With ``may_lock_out``, it
    is removed, and the caller must have ``RuleChanges.in_use`` confirmed.
    """
    rules = _pending_rules(run, names, may_lock_out=may_lock_out)

    def add_and_test() -> None:
        rules.add.do()
        require_open(run, names, member, ONLY_RULES_ADDED)

    add = replace(rules.add, do=add_and_test) if rules.add.lines else EMPTY_STEP
    return replace(rules, add=add)


def _pending_rules(
    run: Run, names: Collection[str], *, may_lock_out: bool
) -> RuleChanges:
    if not run.config.firewall:
        return NO_CHANGES
    hosts = read_firewalls(run, names)
    hosts.raise_errors()
    pending = {
        name: pending_commands(run.config, name, host.firewall, host.resolved)
        for name, host in hosts.items()
    }
    adding = _step(run, "Open ports on", {name: pending[name].add for name in pending})
    losing = {name: hosts[name] for name in pending if pending[name].remove}
    in_use = rules_in_use.find(run, losing)
    if may_lock_out or not in_use:
        return RuleChanges(adding, _removal(run, pending), in_use)
    for name, host in losing.items():
        keep = [used.rule for used in in_use if used.host == name]
        pending[name] = pending_commands(
            run.config, name, host.firewall, host.resolved, keep
        )
    hint = f"{KEEP_CLIENTS_HINT}; otherwise, to lock them out: `inv deploy`"
    kept = [Reason(f"keeping {used}", hint, used.host) for used in in_use]
    for line in reason_lines(kept):
        run.ui.warn(line)
    return RuleChanges(adding, _removal(run, pending))


def remove_all_rules(run: Run, name: str) -> Step:
    """Return the step that removes our rules from a departing member's host.

    That host may be broken, so a failure there does not stop the run.
    """
    if not run.config.firewall:
        return EMPTY_STEP
    host = read_firewalls(run, [name]).get(name)
    if host is None or host.firewall is None:
        return EMPTY_STEP
    removal = _removal(run, {name: host.firewall.commands([])})

    def remove_or_warn() -> None:
        try:
            removal.do()
        except HostsFailed as error:
            run.ui.warn(
                f"{error.reasons[0]}; its firewall rules for etcd were not removed"
            )

    return replace(removal, do=remove_or_warn)


def _removal(run: Run, pending: Mapping[str, RuleCommands]) -> Step:
    commands = {name: pending[name].remove for name in pending}
    return _step(run, "Remove old firewall rules from", commands)


def _step(run: Run, title: str, commands: Mapping[str, Sequence[str]]) -> Step:
    names = [name for name in commands if commands[name]]

    def change(host: Host) -> None:
        # Neither ufw nor firewalld syncs its permanent rules.
        host.run(" &&\n".join([*commands[host.name], "sync -f /etc"]))

    def change_all() -> None:
        run.ui.step(f"{title} {', '.join(names)}")
        run.fleet.all(change, names)

    return Step(host_lines(commands), change_all) if names else EMPTY_STEP
