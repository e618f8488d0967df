"""Plan the repair of an unhealthy cluster. The plan only advises.

A repair belongs to the cluster: a member without its data is replaced if the others can
form a quorum, but otherwise the cluster must be rebuilt, which can lose writes. Only
``plan_repair`` chooses between start, replace-member, recover and restore.

Some facts cannot be observed, such as whether an unreachable host will come back. A
plan therefore has a *route* for each assumption that matters, the most hopeful first.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from etcdops.errors import Reason
from etcdops.formats.etcd.cluster_health import ALARM_HINTS
from etcdops.formats.etcd.etcdctl_output import CORRUPT
from etcdops.formats.etcd.quorum_and_leader import has_quorum
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.why_down import Fault
from etcdops.tasks.repair import steps
from etcdops.tasks.repair.cluster_state import ClusterState
from etcdops.tasks.repair.route import Route, Scenario
from etcdops.tasks.repair.steps import join_names, task


@dataclass(frozen=True)
class RepairPlan:
    """What is wrong, and the routes to a healthy cluster; falsy if there are none.

    Attributes:
        is_outage: Whether no cluster that we manage is serving, so that little else
            matters.
        needs_diagnosis: Whether a member is unhealthy without a known cause.
    """

    problems: Sequence[Reason] = ()
    routes: Sequence[Route] = ()
    is_outage: bool = False
    needs_diagnosis: bool = False

    def __bool__(self) -> bool:
        return bool(self.routes)

    def __str__(self) -> str:
        return ". ".join(
            f"{heading} {'; then '.join(texts)}"
            for heading, texts in self.procedures.items()
        )

    @property
    def procedures(self) -> dict[str, list[str]]:
        """The steps of each route, by heading."""
        return {route.heading: [*map(str, route.steps)] for route in self.routes}

    @property
    def document(self) -> dict[str, Any]:
        return {
            "problems": [
                {"member": problem.host or None, "problem": problem.message}
                for problem in self.problems
            ],
            "routes": [route.document for route in self.routes],
        }


def plan_repair(state: ClusterState) -> RepairPlan:
    """Return the plan for a cluster, which is empty if there is nothing to repair."""
    if restore := running_restore(state.views):
        # Its intermediate states look like faults, but need no repair.
        wait = Route([*steps.follow_hints([restore])], is_complete=False)
        failed = [
            Reason(str(error), kind="host-failed")
            for error in state.views.errors.values()
        ]
        return RepairPlan([*failed, Reason(restore.message, kind="restoring")], [wait])
    is_broken = state.causes or state.alarms or state.joining or state.deleted_files
    if not (is_broken or state.decisions):
        return RepairPlan()
    is_down = not has_quorum(state.views.without(state.having(Fault.FOREIGN)))
    if decisions := [*_decisions(state)]:
        routes = [Route([*steps.follow_hints(decisions)], is_complete=False)]
    elif (
        is_down
        and state.views
        and not (state.has_formed or state.having(Fault.DAMAGED))
    ):
        routes = [*_without_cluster(state)]
        is_down = bool(routes[0].loss)
    else:
        routes = [*_routes(state)]
    return RepairPlan(
        [*dict.fromkeys(_problems(state))],
        routes,
        is_outage=is_down,
        needs_diagnosis=not (decisions or routes[0].is_complete),
    )


def _problems(state: ClusterState) -> Iterator[Reason]:
    yield from state.hazards
    for reason in (
        *state.decisions,
        *state.deleted_files,
        *state.expired,
        *state.full_disks,
        *(port.reason for port in state.closed_ports if port.rule_hint),
    ):
        yield replace(reason, hint="")
    expired = {reason.host for reason in state.expired}
    for name, cause in state.causes.items():
        # While the cluster serves, the fault may well be in SSH alone.
        may_be_ssh = cause.fault is Fault.UNREACHABLE and state.has_quorum
        if may_be_ssh or cause.fault is Fault.INACCESSIBLE:
            yield cause.reason(name, cause.fix)
        # An expired certificate explains the error of a query.
        elif not (cause.fault is Fault.UNCLEAR and name in expired):
            yield cause.reason(name)
    for name in state.joining:
        if name not in state.causes:
            yield Reason(
                "has not finished joining the cluster", host=name, kind="joining"
            )
    if not state.having(Fault.ALARM):
        for alarm in sorted(state.alarms):
            yield Reason(f"alarm {alarm} is active", kind="active-alarm")


def _decisions(state: ClusterState) -> Iterator[Reason]:
    """Yield the problems that come first, because any repair could make them worse."""
    yield from state.decisions
    for name in state.having(Fault.UNDECIDED, Fault.FOREIGN):
        cause = state.causes[name]
        yield cause.reason(name, cause.fix)
    # The operator may have stopped the corrupt member on purpose.
    if CORRUPT in state.alarms and state.has_quorum:
        yield Reason(CORRUPT, ALARM_HINTS[CORRUPT])


def _without_cluster(state: ClusterState) -> Iterator[Route]:
    """Yield the routes if no reachable host has ever been a member."""
    prepare = Scenario(state).prepare_hosts()
    are_new = all(view.is_new for view in state.views.values())
    is_lost = state.backup.arguments and are_new
    if state.views.errors:  # those hosts may have data
        yield Route(prepare, is_complete=False)
        if is_lost:
            yield from _without_doubtful_members(state)
    elif is_lost:
        yield Scenario(state).route()
        yield Route(
            [task("deploy", "--start-over")], goal="To create an empty cluster instead"
        )
    else:
        needs_files = state.having(Fault.NEW, Fault.MISCONFIGURED)
        last = task("deploy" if needs_files else "start")
        yield Route([*prepare, last], goal="To deploy the cluster")


def _routes(state: ClusterState) -> Iterator[Route]:
    """Yield the route for each assumption that changes the repair."""
    expected = Scenario(state)
    empty = state.having(Fault.EMPTY)
    remounted = Scenario(state, unmounted=empty)
    if remounted.is_lossless and not expected.is_lossless:
        names = join_names(empty)
        yield remounted.route(f"the data of {names} is only unmounted")
        yield expected.route("that data is permanently lost")
    else:
        yield expected.route()
    yield from _without_doubtful_members(state)


def _without_doubtful_members(state: ClusterState) -> Iterator[Route]:
    """Yield the route for the case that no unreachable or failing member returns."""
    doubtful = state.having(Fault.UNREACHABLE, Fault.BAD_DISK, Fault.FAILING)
    # A file system often becomes read-only because its disk is failing.
    doubtful += [
        name
        for name in state.having(Fault.DAMAGED, Fault.EMPTY)
        if (service := state.views[name].service) and service.read_only
    ]
    gone = [name for name in doubtful if name in (*state.voters, *state.joining)]
    worst = Scenario(state, gone=gone)
    # A quorum proves that enough members are alive, even if SSH cannot reach them.
    if gone and (worst.is_lossless or not state.has_quorum):
        names = (
            gone if worst.is_lossless else sorted({*gone, *state.having(Fault.EMPTY)})
        )
        verb = {1: "is", 2: "are both"}.get(len(names), "are all")
        is_away = {*gone} & {*state.having(Fault.UNREACHABLE)}
        fate = "permanently lost" if is_away else "beyond repair"
        yield worst.route(f"{join_names(names)} {verb} {fate}")
