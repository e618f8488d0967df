"""The end of the output of status, health and doctor: the problems, then the plan."""

from __future__ import annotations

from collections.abc import Sequence

from etcdops.errors import HostsFailed, OpsError, Reason, Unhealthy
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.tasks.repair.plan import RepairPlan


def final_error(
    views: Views, plan: RepairPlan, others: Sequence[Reason] = (), summary: str = ""
) -> OpsError:
    """Return the error for exit code 4 if a host failed, or otherwise 5.

    ``others`` are the problems that the plan does not cover, with their own hints.
    """
    error: OpsError = Unhealthy(summary, details=[*others, *plan.problems])
    if not views:  # the fault is probably here, so keep the hints about SSH
        error = HostsFailed([*views.errors.values()])
    elif views.errors:
        error.exit_code = HostsFailed.exit_code
    error.procedures = plan.procedures
    return error
