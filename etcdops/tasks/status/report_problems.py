"""The end of the output of status, health and doctor: the problems, then the plan."""

from collections.abc import Sequence

from etcdops.errors import HostsFailed, LoginFailed, OpsError, Reason, Unhealthy
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.tasks.repair.plan import RepairPlan


def only_logins_failed(views: Views) -> bool:
    """Return whether hosts failed, but each of them only at the login or at sudo."""
    errors = views.errors.values()
    return bool(errors) and all(isinstance(error, LoginFailed) for error in errors)


def final_error(
    views: Views, plan: RepairPlan, others: Sequence[Reason] = (), summary: str = ""
) -> OpsError:
    """Return the error for exit code 4 if a host failed, or otherwise 5.

    ``others`` are the problems that the plan does not cover, with their own hints.
    """
    error: OpsError = Unhealthy(summary, details=[*others, *plan.problems])
    if not views:  # the fault is probably here, so keep the hints about SSH
        hint = "the cluster's state is unknown" if only_logins_failed(views) else ""
        error = HostsFailed([*views.errors.values()], hint=hint)
    elif views.errors:
        error.exit_code = HostsFailed.exit_code
    error.procedures = plan.procedures
    return error
