"""Diagnose why a member is unhealthy, and recommend a command.

why_down.py finds the causes on the member's own host. This module also considers the
other members, because the right command can depend on their state.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from etcdops.errors import CommandTimeout, OpsError, Reason, Unhealthy, join_reasons
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    has_quorum,
    member_list,
    quorum,
)
from etcdops.formats.etcd.why_down import (
    DEPLOY,
    START,
    DeployHint,
    ServiceFacts,
    disk_problem,
    find_cause,
    host_command_hint,
)

IN_OLD_CLUSTER = (
    "still belongs to the old cluster from before a restore or recovery, and clients"
    " may be writing to it"
)


def no_member_error(
    problem: str, views: Views, error: type[OpsError] = Unhealthy
) -> OpsError:
    """Return an error of the form "PROBLEM: REASONS".

    The hint is `inv status`, unless one of the reasons has its own hint.
    """
    reasons = unhealthy_members(views)
    hint = "" if any(reason.hint for reason in reasons) else "`inv status`"
    return error(f"{problem}: {join_reasons(reasons)}", hint=hint)


def unhealthy_members(views: Views) -> list[Reason]:
    """Return a reason for each member that is unreachable or unhealthy.

    `inv start` refuses to run while any host is missing files. In that case, recommend
    `inv deploy` for every member, since it also starts the others.
    """

    def reasons_with(start: str) -> list[Reason]:
        reasons = (why_unhealthy(name, views, start) for name in views.names)
        return [reason for reason in reasons if reason]

    reasons = reasons_with(START)
    if any(isinstance(reason.hint, DeployHint) for reason in reasons):
        return reasons_with(DEPLOY)
    return reasons


def why_unhealthy(name: str, views: Views, start: str = START) -> Reason | None:
    """Return the reason why a member is unhealthy, or None if it is healthy.

    ``start`` is the command that the hint recommends for starting etcd.
    """
    if error := views.errors.get(name):
        # Without its hint, a timeout would read as if the host were powered off.
        hint = error.hint if isinstance(error, CommandTimeout) else ""
        return Reason(error.message, hint, name)
    view = views[name]
    if view.healthy and not view.error:
        if view.status and view.members:
            return None
        # The status is required, because 3.4 reports alarms only there.
        return Reason(
            "healthy, but does not report its status and member list", host=name
        )
    if view.error == IN_OLD_CLUSTER:
        return Reason(IN_OLD_CLUSTER, f"`inv add-member {name}`", name)
    if view.is_damaged:
        return Reason(
            f"its data is damaged ({view.failure})",
            _replace_data_hint(name, views, start),
            name,
        )
    service = view.service
    # A running etcd's own error is more precise, unless it is just a timeout.
    is_unresponsive = view.hangs or view.waits_for_disk
    if not service or (service.runs and view.error and not is_unresponsive):
        return Reason(view.error or "etcd is not responding", host=name)
    return _why_service_is_down(name, service, views, start)


def _why_service_is_down(
    name: str, service: ServiceFacts, views: Views, start: str
) -> Reason:
    """Return the cause on the host, with a hint that accounts for the other members."""
    view = views[name]
    reason = find_cause(service, name, view.restore, start=start)
    hint = reason.hint
    members = member_list(views)
    # During a restore, the data may be missing temporarily.
    if disk_problem(service, name) or view.restore.blocked_by:
        return reason
    if service.lost_data:
        replace_data = _replace_data_hint(name, views, start)
        hint = f"mount the disk; if the data is lost: {replace_data}"
    elif service.lost_log:
        hint = _replace_data_hint(name, views, start)
    elif service.is_new and (recovery_hint := lost_majority_hint(views)):
        hint = recovery_hint
    elif view.hangs and not has_quorum(views):
        # `inv stop` requires every host to be reachable.
        one_host = host_command_hint("systemctl stop etcd", start)
        hint = one_host if views.errors else f"`inv stop`; then {start}"
    elif service.is_new and members:
        is_listed = any(member.name == name for member in members)
        hint = f"`inv {'replace' if is_listed else 'add'}-member {name}`"
    elif is_non_member(name, views):
        return Reason(
            "is not a member of the cluster", f"`inv add-member {name}`", name
        )
    return replace(reason, hint=hint)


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


def _replace_data_hint(name: str, views: Views, start: str) -> str:
    """Return a hint for a member whose data is missing or unreadable."""
    if views[name].manager == "kubeadm":
        return "see docs/kubernetes.md#repair-a-member-that-is-down"
    if has_quorum(views):
        return f"`inv replace-member {name}`"
    return lost_majority_hint(views) or f"to start the other members: {start}"


def lost_majority_hint(views: Views) -> str:
    """Return a hint if too few members still have data to form a quorum, otherwise ''.

    A host with nothing deployed may simply be new, so it counts as lost only if another
    host is known to have lost its data.
    """
    missing_data = [name for name, view in views.items() if view.is_missing_data]
    lost = [name for name, view in views.items() if view.is_missing_data or view.is_new]
    others = len(views.names) - len(lost)
    if has_quorum(views) or not missing_data or others >= quorum(len(views.names)):
        return ""
    # A member with a damaged database still has its WAL, and vice versa.
    has_partial_data = any(
        view.is_damaged or view.has_lost_wal for view in views.values()
    )
    has_data = len(lost) < len(views) or has_partial_data
    if has_data:
        return "`inv recover`; any writes that only the lost members had are gone"
    return "`inv restore latest`; any writes that are not in the store are gone"


def has_lost_data_quorum(total: int, views: Iterable[View]) -> bool:
    """Return whether too few of ``total`` members have intact data for a quorum."""
    return total - sum(view.is_missing_data for view in views) < quorum(total)
