"""The ``start``, ``stop`` and ``restart`` tasks, which control the etcd service."""

import shlex
import time
from collections.abc import Collection, Iterator, Sequence

from etcdops.config.settings import Config
from etcdops.errors import (
    HostsFailed,
    Reason,
    Refused,
    Unhealthy,
    Unreachable,
    reason_lines,
)
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.hung_data import HungData
from etcdops.formats.etcd.quorum_and_leader import Views, leader_last, quorum
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.formats.etcd.why_unhealthy import hanging_members
from etcdops.output import count
from etcdops.remote.cluster import (
    compare_data,
    excluded_hosts,
    health_gate,
    host_changes,
)
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.cluster.rolling_restart import require_third_member
from etcdops.remote.cluster.service import control_members
from etcdops.remote.cluster.settings_rollback import restart_all
from etcdops.remote.cluster.start import restart_unresponsive, start_members
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.facts import Facts, HostFacts, read_facts, views_of
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, within
from etcdops.tasks.deploy.new_cluster import confirm_empty_cluster
from etcdops.tasks.deploy.phases import (
    change_hosts,
    check_cluster,
    check_ports,
    record_plan,
    report,
    start_stopped_members,
    warn_of_drop_ins,
)
from etcdops.tasks.deploy.plan import plan_deploy

RESTART = "systemctl restart etcd"


def start(run: Run, members: Collection[str] = ()) -> bool:
    """Start the members that are down, and wait until the cluster is healthy.

    If ``members`` is given, start only those, without waiting for the whole cluster.
    Return whether a member was started for the first time.
    """
    if members:
        if not start_existing_members(run, (), members) and not run.dry_run:
            run.ui.result(f"nothing to do: etcd is running on {', '.join(members)}")
        return False
    started = time.monotonic()
    run.announce_inspection()
    try:
        facts = run.fleet.all(read_facts)
        _require_data(facts)
    except HostsFailed as error:
        start_existing_members(run, {failure.host for failure in error.reasons})
        raise
    if any(fact.runtime.is_adopted for fact in facts.values()):
        # Start adopted members with their original setup.
        start_existing_members(run, ())
        if not run.dry_run:
            health_gate.wait_healthy(run)
            run.ui.result(
                f"{count(len(run.names), 'member')} healthy, with their original"
                " setup; to replace it: `inv deploy`"
            )
        return False
    if _is_down_between_releases(run.config, facts):
        start_existing_members(run, ())
        if not run.dry_run:
            health_gate.wait_healthy(run)
        run.ui.warn(
            "some members do not have the release in config.yaml; to finish an"
            " interrupted change: `inv upgrade`; or `inv downgrade`"
        )
        return False
    preflight.refuse(preflight.for_deploy(run.config, facts))
    plan = plan_deploy(run, facts, desired.start)
    preflight.refuse_hosts(
        facts, lambda fact: preflight.host.nothing_to_start(run.config, fact)
    )
    views = views_of(facts)
    is_stuck = any(view.hangs or view.waits_for_disk for view in views.values())
    if is_stuck and not plan.start:
        # Waiting is pointless: either a restart would not help, or there is no quorum
        # to allow one.
        raise check_health(run.config.names, views).error()
    if not any(fact.has_data for fact in facts.values()):
        confirm_empty_cluster(run)
    if plan.joining:
        plan = check_ports(run, plan)
    if plan.start:
        run.announce(ClientImpact.START)
    record_plan(run, plan)
    if run.dry_run:
        return False
    run.dependents.touched.update(facts)  # to list the services that are down
    change_hosts(run, plan)
    start_stopped_members(run, plan)
    plan.firewall.remove.do()
    check_cluster(run, plan, keep_settings=True)
    report(run, plan, started, is_checked=True)
    return bool(plan.joining)


def _is_down_between_releases(config: Config, facts: Facts) -> bool:
    """Return whether a member is down after an interrupted upgrade or downgrade.

    Such a member is started with its installed release, because the change can resume
    only once it is running.
    """
    hosts = facts.values()
    return (
        any(any(preflight.host.minor_version_mismatch(config, fact)) for fact in hosts)
        and any(fact.may_serve and _is_down(fact) for fact in hosts)
        and len({fact.token for fact in hosts}) == 1
    )


def _is_down(fact: HostFacts) -> bool:
    """Return whether etcd is stopped or still starting.

    A crash-looping etcd has a process whenever systemd retries, so that alone does not
    show that it is up.
    """
    return not fact.is_running or fact.unit.active == "activating"


def _require_data(facts: Facts) -> None:
    """Raise ``HostsFailed`` if a member lost its data and an intact one is down."""
    lost = [
        reason
        for fact in facts.values()
        for reason in preflight.data.data_missing(fact)
    ]
    hosts = {reason.host for reason in lost}
    if lost and any(
        fact.has_data and _is_down(fact) and fact.name not in hosts
        for fact in facts.values()
    ):
        raise HostsFailed(lost)


def start_existing_members(
    run: Run, unavailable: Collection[str], selected_names: Collection[str] = ()
) -> bool:
    """Start stopped members as a reboot would, without changing any files.

    Only members that have already joined the cluster are started, because a first start
    requires all hosts. Unresponsive members are restarted. Return whether there was any
    member to start or restart.

    Args:
        unavailable: The hosts to skip.
        selected_names: If not empty, the only members to start.
    """
    facts = run.fleet.try_all(
        read_facts, [name for name in run.names if name not in unavailable]
    )
    if selected_names:  # another host that is down is a common reason to select some
        facts = facts.without(
            [
                name
                for name, error in facts.errors.items()
                if isinstance(error, Unreachable | HungData)
                and name not in selected_names
            ]
        )
    facts.raise_errors()
    preflight.refuse_other_members(run.config, facts)
    preflight.refuse_hosts(facts, preflight.host.interrupted_restore)
    members = [name for name, fact in facts.items() if fact.may_serve]
    skipped = [
        Reason(_why_skipped(facts[name]), host=name)
        for name in selected_names
        if name not in members and not facts[name].is_running
    ]
    wanted = [name for name in members if name in (selected_names or members)]
    stopped = [name for name in wanted if _is_down(facts[name])]
    hanging = [name for name in hanging_members(views_of(facts)) if name in wanted]
    preflight.refuse(preflight.restart_safety.data_at_risk(facts, [*stopped, *hanging]))
    preflight.refuse(preflight.data.starts_second_cluster(facts, stopped))
    up = {name for name in members if name in stopped or not _is_down(facts[name])}
    needed = quorum(len(run.names))
    in_place = [name for name in members if not facts[name].has_moved]

    def start_stopped() -> None:
        run.ui.step(f"Start {', '.join(stopped)}")
        start_members(
            run,
            facts,
            dict.fromkeys(stopped, "start"),
            can_serve=len(up) >= needed,
            waits=len(in_place) >= needed,  # otherwise, none would become ready
        )

    steps = [
        Step.on(stopped, "systemctl start etcd", start_stopped),
        Step.on(hanging, RESTART, lambda: restart_unresponsive(run, facts, hanging)),
    ]
    run.dependents.touched.update(wanted)  # to list the services that are down
    started = ", ".join([*stopped, *hanging])
    if execute_plan(run, steps, effects=[ClientImpact.START]) is not None and started:
        run.ui.result(f"etcd is running on {started}")
    if skipped:
        raise Unhealthy(
            "could not start every member", details=skipped, hint=STATUS_HINT
        )
    return bool(started)


def _why_skipped(fact: HostFacts) -> str:
    if fact.unit.enabled in ("disabled", "masked"):
        return f"its unit is {fact.unit.enabled}"
    return "it has lost its data, or has never joined the cluster"


def stop(run: Run, members: Sequence[str] = ()) -> None:
    """Stop etcd on the given members, or on all if none are given.

    Stopping only some, as for host maintenance, requires that the others keep serving.
    The data is left in place.
    """
    if not members:
        if run.can_confirm:  # otherwise confirm() refuses; no need to connect
            if not run.yes:  # name the dependent services before the question
                run.fleet.try_all(read_facts)
            run.announce(ClientImpact.OUTAGE)
        run.confirm(
            f"This stops etcd on {', '.join(run.names)}: cluster"
            f" {run.config.cluster.name} will be down until you start it"
        )
    facts = run.fleet.all(read_facts)
    _require_deployed(run, facts)
    if members:
        _require_quorum_without(run, members, facts)
    names = members or [
        name for name, fact in facts.items() if fact.unit.fragment or fact.is_running
    ]
    preflight.refuse(preflight.restart_safety.data_at_risk(facts, names))
    run.announce_stop(names)
    for line in reason_lines(_starter_warnings(names, facts)):
        run.ui.warn(line)
    step = stop_step(run, names, facts)
    if execute_plan(run, [step], effects=[ClientImpact.INTERRUPTION]) is None:
        return
    done = (
        f"{', '.join(names)} stopped, and the other members are still serving"
        if members
        else "stopped"
    )
    run.ui.result(f"{done}; to start it again: `inv start`")


def _starter_warnings(names: Sequence[str], facts: Facts) -> Iterator[Reason]:
    """Name the units that outlive the stop, and start etcd whenever they start."""
    for name in names:
        fact = facts[name]
        # A stop does not reach a timer that requires its job while that is idle.
        units = [
            unit
            for unit in fact.starters
            if unit.endswith(".timer") or unit not in fact.dependents
        ]
        if units:
            yield Reason(
                f"{', '.join(units)} can start etcd again",
                "stop that while etcd must stay down, and start it again afterward; on"
                f" that host: `systemctl stop {shlex.join(units)}`",
                name,
            )


def stop_step(run: Run, names: Sequence[str], facts: Facts) -> Step:
    return Step.on(names, "systemctl stop etcd", lambda: _stop(run, names, facts))


def _stop(run: Run, names: Sequence[str], facts: Facts) -> None:
    run.ui.step(f"Stop {', '.join(names)}")
    # Stop the leader last. It tries to transfer leadership, and waits 7 s if the target
    # is stopping too. Once it is alone, it skips the transfer.
    for leads in (False, True):
        group = [name for name in names if facts[name].view.is_leader == leads]
        control_members(run, dict.fromkeys(group, "stop"))


def _require_quorum_without(run: Run, members: Sequence[str], facts: Facts) -> None:
    """Raise ``Refused`` if the cluster needs these members to accept writes."""
    if len(run.names) - len(members) < quorum(len(run.names)):
        raise Refused(
            f"without {', '.join(members)}, the cluster would have no quorum",
            hint="to stop the whole cluster: `inv stop`",
            kind="would-lose-quorum",
        )
    views = views_of(facts).map(View.without_nospace)
    _require_healthy(run, views.without(members), "stopped")


def _require_healthy(run: Run, views: Views, action: str) -> None:
    """Raise ``Refused`` if the cluster is unhealthy.

    ``action`` is the past participle for the message, such as "stopped".
    """
    health = check_health(run.config.names, views)
    if not health:
        raise health.refusal(f"nothing was {action}")


def restart(run: Run, members: str = "") -> None:
    """Restart the members one at a time, the leader last.

    The whole cluster must be healthy before and after each restart. ``members`` limits
    the restart to a comma-separated list of names or addresses.
    """
    selected_names = run.config.selected_names(members)
    facts = run.fleet.try_all(read_facts)
    excluded_hosts.require_others(run, facts, restarts=True)
    _require_deployed(run, facts)
    excluded_hosts.refuse_if_unsafe(run, facts, restart=facts)
    preflight.refuse(preflight.data.members_in_different_clusters(facts))
    # Without a quorum, the health check below reports on every member instead.
    if any(fact.view.has_quorum for fact in facts.values()):
        preflight.refuse_hosts(facts, preflight.data.data_missing)
    views = views_of(facts).map(View.without_nospace)
    names = selected_names or run.names
    hanging = [name for name in hanging_members(views) if name in names]
    # Unresponsive members are restarted first, so they need not be healthy.
    _require_healthy(run, views.without(hanging), "restarted")
    preflight.refuse(preflight.restart_safety.unsafe_restart(facts, names))
    serving = [name for name in names if name in views and name not in hanging]
    others = leader_last(serving, views)
    require_third_member(run, views, others)
    host_changes.warn_of_drift(run, {}, host_changes.find_unmanaged_files(run, facts))
    rolling = [
        Step.on(
            others,
            RESTART,
            lambda: restart_all(run, facts, dict.fromkeys(others, ""), {}),
        ),
        Step(
            [],
            lambda: compare_data.require_same_data(run, health_gate.wait_healthy(run)),
        ),
    ]
    steps = [
        Step([], lambda: warn_of_drop_ins(run, facts)),
        Step.on(hanging, RESTART, lambda: restart_unresponsive(run, facts, hanging)),
        within(running_canary(run), rolling),
    ]
    run.announce_stop(names)
    seconds = execute_plan(run, steps, effects=[ClientImpact.RESTARTS])
    if seconds is None:
        return
    order = [*hanging, *others]
    run.emit(
        {
            "restarted": order,
            "seconds": round(seconds, 1),
            "canary": run.canary_report,
        },
        f"{count(len(order), 'member')} restarted and healthy in {seconds:.1f} s",
    )
    excluded_hosts.report_excluded(run)


def _require_deployed(run: Run, facts: Facts) -> None:
    """Raise ``Refused`` if etcd is not deployed or a host is in a different cluster."""
    if not any(fact.unit.fragment for fact in facts.values()):
        raise Refused(
            "nothing is deployed here",
            host=", ".join(run.names),
            hint="`inv deploy`",
            kind="not-deployed",
        )
    preflight.refuse_other_members(run.config, facts)


def require_running(run: Run, facts: Facts, version: str) -> None:
    """Raise ``Unhealthy`` if an interrupted upgrade has left a member down.

    ``version`` is the version installed there, which config.yaml does not have yet.
    """
    down = [name for name, fact in facts.items() if not fact.is_running]
    if down:
        raise Unhealthy(
            f"{', '.join(down)} {'is' if len(down) == 1 else 'are'} down, with etcd"
            f" {version} installed",
            hint=f"`inv start {','.join(down)}`; then `{run.command}`",
        )
