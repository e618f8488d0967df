"""The ``deploy`` task: make every host match config.yaml.

``deploy`` lists the phases, which are in phases.py and are described under "The path of
deploy" in DESIGN.md. No host changes until every host has been checked and the whole
plan is known.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import replace

from etcdops.remote.cluster import revoked_connections
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import phases
from etcdops.tasks.deploy.plan import TimerUpdate


def deploy(
    run: Run,
    rollbacks: Mapping[str, Rollback] = {},
    before_first: Callable[[Run], None] = lambda run: None,
    timers: Mapping[str, TimerUpdate] = {},
) -> bool:
    """Create the cluster, or apply the changes that were made to config.yaml.

    Return whether this created a new, empty cluster.

    Args:
        rollbacks: By member name, how to roll back if the member fails to restart. By
            default, only a change of settings is rolled back.
        before_first: Called before any change if no host has data yet.
        timers: The update function for each timer, by the path of its unit file.
    """
    started = time.monotonic()
    facts = phases.inspect_and_check(run, skip_empty=True)
    is_new = phases.confirm_data(run, facts, before_first)
    plan = phases.plan_changes(run, facts, timers)
    plan = phases.issue_certificates(run, plan)
    closing = revoked_connections.plan(
        run, facts, revokes=False, restarting=plan.restart
    )
    plan = replace(plan, closing=closing.expected)
    run.announce(*closing.effects)
    phases.confirm_plan(run, plan)

    if run.dry_run:
        phases.check_config_and_release(run, plan)
        phases.warn_of_config(run, facts)
        return False

    phases.change_hosts(run, plan)
    phases.start_stopped_members(run, plan)
    phases.require_all_hosts(run, facts)
    phases.restart_members(run, plan, rollbacks)
    phases.check_cluster(run, plan)
    try:
        closing.step.do()
    except revoked_connections.ConnectionsStayOpen:
        phases.finish(run, plan, started)  # the rest of the deployment is done
        raise
    phases.finish(run, plan, started)
    return is_new
