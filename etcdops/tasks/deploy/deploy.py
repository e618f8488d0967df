"""The ``deploy`` task: make every host match config.yaml.

plan.py decides what to change, and phases.py has the phases that ``deploy`` calls.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import replace

from etcdops.formats.etcd.cluster_health import check_health
from etcdops.remote.cluster import excluded_hosts, rolling_restart
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import run_steps
from etcdops.tasks.deploy import client_access
from etcdops.tasks.deploy.phases import (
    announce_restarts,
    change_hosts,
    check_cluster,
    check_config_and_release,
    check_ports,
    confirm_overwrites,
    inspect_and_check,
    issue_certificates,
    record_plan,
    report,
    restart_members,
    start_stopped_members,
    warn_of_config,
)
from etcdops.tasks.deploy.plan import (
    TimerUpdate,
    plan_deploy,
    skipped_comparisons,
    update_timers,
)


def deploy(
    run: Run,
    rollbacks: Mapping[str, Rollback] = {},
    before_first: Callable[[Run], None] = lambda run: None,
    timers: Mapping[str, TimerUpdate] = {},
) -> bool:
    """Make every host match config.yaml.

    Return whether this created a new, empty cluster.

    Args:
        rollbacks: By member name, how to roll back if the member fails to restart. By
            default, only a change of settings is rolled back.
        before_first: Called before any change if no host has data yet.
        timers: The update function for each timer, by the path of its unit file.
    """
    started = time.monotonic()
    facts = inspect_and_check(run, skip_empty=True)
    client_access.confirm_stray_data(run, facts.values())
    is_new = not any(fact.has_data for fact in facts.values())
    if is_new:
        before_first(run)
    plan = plan_deploy(run, facts)
    excluded_hosts.refuse_if_unsafe(run, facts, plan.restart)
    plan = check_ports(run, plan, may_lock_out=True)
    timer_steps = update_timers(run, facts, timers)
    plan = issue_certificates(run, plan)
    plan = replace(
        plan, timers=timer_steps, not_compared=[*skipped_comparisons(run, facts)]
    )
    rolling_restart.require_third_member(run, views_of(facts), [*plan.restart])
    confirm_overwrites(run, plan)
    client_access.confirm_restrictions(run, plan.configured, plan.firewall.in_use)
    announce_restarts(run, plan)
    record_plan(run, plan)
    if run.dry_run:
        check_config_and_release(run, plan)
        warn_of_config(run, facts)
        return False
    change_hosts(run, plan)
    start_stopped_members(run, plan)
    # Hosts without data were skipped. Now that the other members are serving, the
    # health check can report what those hosts need.
    if len(facts) < len(run.names):
        views = query_members(run)
        raise check_health(run.config.names, views).error()
    restart_members(run, plan, rollbacks)
    plan.firewall.remove.do()
    check_cluster(run, plan)
    run_steps(plan.timers)
    report(run, plan, started, is_checked=True)
    warn_of_config(run, facts)
    excluded_hosts.report_excluded(run)
    return is_new
