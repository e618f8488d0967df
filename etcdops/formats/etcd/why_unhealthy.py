"""Diagnose why a member is unhealthy.

why_down.py finds the causes on the member's own host. This module adds the responses of
etcd, including those of the other members.
"""

import re
from collections.abc import Mapping
from dataclasses import replace

from etcdops.errors import OpsError, Reason, Unhealthy, Unreachable
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.hung_data import HungData
from etcdops.formats.etcd.quorum_and_leader import Views, has_quorum, member_list
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.formats.etcd.why_down import (
    NOT_RESPONDING,
    STATUS_HINT,
    Cause,
    Fault,
    find_cause,
    with_disk_fixes,
)

IN_OLD_CLUSTER = (
    "still belongs to the old cluster from before a restore or recovery, and clients"
    " may be writing to it"
)
NOT_A_MEMBER = Cause(Fault.NOT_A_MEMBER, "is not a member of the cluster")
WAITING = Cause(Fault.WAITING, "waiting for a quorum; leave it running")
# These take precedence over the error of a query, even while etcd has a process.
ROOT_CAUSES = {Fault.BAD_DISK, Fault.UNDECIDED, Fault.MISCONFIGURED}


def no_member_error(
    problem: str, views: Views, error: type[OpsError] = Unhealthy
) -> OpsError:
    """Return an error with a line for each unhealthy member, which refers to status."""
    return error(problem, details=unhealthy_members(views), hint=STATUS_HINT)


def unhealthy_members(views: Views) -> list[Reason]:
    """Return a reason for each member that is unreachable or unhealthy."""
    return [*filter(None, (why_unhealthy(name, views) for name in views.names))]


def why_unhealthy(name: str, views: Views) -> Reason | None:
    """Return the reason why a member is unhealthy, or None if it is healthy."""
    cause = diagnose(name, views)
    if not cause:
        return None
    # Without its hint, a timeout would read as if the host were powered off.
    hint = cause.fix if cause.fault is Fault.INACCESSIBLE else ""
    return cause.reason(name, hint)


def diagnose(name: str, views: Views) -> Cause | None:
    """Return what is wrong with a member, or None if it is healthy."""
    serving = {other: view for other, view in views.items() if view.has_quorum}
    is_outside = is_non_member(name, serving) and not find_split_brain(serving)
    if error := views.errors.get(name):
        if isinstance(error, HungData):
            return Cause(Fault.BAD_DISK, error.message, error.hint)
        if not isinstance(error, Unreachable):
            return Cause(Fault.INACCESSIBLE, error.message, error.hint)
        suffix = ", and it is no longer a member" if is_outside else ""
        return Cause(Fault.UNREACHABLE, error.message + suffix, error.hint)
    view = views[name]
    if view.cause:
        return view.cause
    if view.healthy and not view.error:
        if view.status and view.members:
            return None
        # The status is required, because 3.4 reports alarms only there.
        message = "healthy, but does not report its status and member list"
        return Cause(Fault.UNCLEAR, message)
    if view.error == IN_OLD_CLUSTER:
        return Cause(Fault.NOT_A_MEMBER, IN_OLD_CLUSTER)
    if view.alarms:
        return Cause(Fault.ALARM, view.error)
    cause = _own_cause(view)
    if is_outside and cause.fault not in {Fault.NEW, Fault.BAD_DISK, Fault.UNDECIDED}:
        cause = NOT_A_MEMBER
        return with_disk_fixes(cause, view.service) if view.service else cause
    if cause.fault is Fault.WAITING and not serving:
        return WAITING
    # A container does not report readiness, but with a quorum it would be ready.
    if cause.fault is Fault.WAITING and view.manager and not view.status:
        return Cause(Fault.HUNG, NOT_RESPONDING)
    return cause


def _own_cause(view: View) -> Cause:
    """Return the cause that an unhealthy member's own host and responses show."""
    service = view.service
    responds = view.status or (service and service.responds)
    if service and service.runs and responds:
        service = replace(service, failure="")  # it is from an earlier process
    cause = service and find_cause(service, view.restore)
    if cause and service and (not service.runs or cause.fault in ROOT_CAUSES):
        return cause
    if view.status and view.status.learner:
        return Cause(Fault.WAITING, "is a learner, and serves no requests yet")
    if responds and not view.healthy:
        return Cause(Fault.WAITING, f"etcd is running, but cannot commit: {view.error}")
    if cause and cause.fault is Fault.DAMAGED:  # this process is about to fail again
        return cause
    # A running etcd's own error is more precise, unless it is just a timeout.
    if view.error and not re.search(messages.NO_RESPONSE, view.error):
        return Cause(Fault.UNCLEAR, view.error)
    if cause and (cause.fault is not Fault.HUNG or view.hangs):
        return cause
    return Cause(Fault.UNCLEAR, view.error or "etcd is not responding")


def is_non_member(name: str, views: Mapping[str, View]) -> bool:
    """Return whether ``name`` is definitely not in the member list.

    An unnamed entry makes this uncertain, because a member that has never started has
    no name.
    """
    names = {member.name for member in member_list(views)}
    return bool(names) and names.isdisjoint({name, ""})


def hanging_members(views: Mapping[str, View]) -> list[str]:
    """Return the members that need a restart because they are running but hung.

    The list is empty if there is no quorum, because an overloaded cluster looks the
    same.
    """
    return [name for name, view in views.items() if view.hangs and has_quorum(views)]
