"""The space task, which recovers a cluster whose quota is full or nearly full.

The order matters: back up, compact, defragment, check the sizes, and only then clear
the NOSPACE alarm. If the alarm is cleared first, the next write raises it again. None
of this helps if the current keys alone fill the quota.
"""

from etcdops.errors import HostError, Refused, Unhealthy
from etcdops.formats.etcd.cluster_health import ALARM_HINTS
from etcdops.formats.etcd.etcdctl_output import CORRUPT, Alarm
from etcdops.formats.etcd.quorum_and_leader import leader_last
from etcdops.formats.etcd.quota_and_defrag import (
    NEARLY_FULL,
    DatabaseSize,
    describe_members_near_quota,
    full_keyspace_hint,
)
from etcdops.output import format_size
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_member, query_members
from etcdops.remote.hosts.run_etcdctl import etcdctl, run_client
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.remote.ssh import Host
from etcdops.tasks.backup.backup import NotStored, backup
from etcdops.tasks.space.alarms import find_alarms
from etcdops.tasks.space.compact import compact
from etcdops.tasks.space.defrag import (
    COMPACT_HINT,
    defragment_members,
    read_databases,
)

# etcdctl can only clear all alarms at once, so fail if CORRUPT is also raised.
DISARM = r"""
if ! listed=$(client --command-timeout=10s alarm list 2>&1); then
    echo "$listed" | tail -n 1 >&2
    exit 1
fi
case $listed in *CORRUPT*) echo 'CORRUPT is raised, too' >&2; exit 1 ;; esac
client --command-timeout=10s alarm disarm
"""

STILL_FULL = "there is still not enough space"
DELETE_KEYS_HINT = (
    "to see which keys use the space: `inv snapshot.sizes latest`; delete some, then"
    " run: `inv space`; see docs/upkeep.md#free-space-in-a-full-database"
)


class StillFull(Unhealthy):
    """A database that live keys fill, so that only deleting some can free space."""


def space(run: Run, *, ask: bool = False) -> None:
    """Show the database sizes, and free up space if the quota is nearly full.

    Any NOSPACE alarm is cleared afterward. With ``ask``, prompt for confirmation first,
    unless the alarm is already blocking writes.

    Raise ``Unhealthy`` and leave the alarm raised if there is still not enough space.
    Raise ``NotStored`` after the repair if its backup exists only on the control
    machine.
    """
    databases, raised = _inspect_databases(run)
    share = max((database.share for database in databases.values()), default=0)
    if share <= NEARLY_FULL and not raised:
        run.ui.result(f"{100 * share:.0f} % of the quota is used; nothing to do")
        run.ui.line(COMPACT_HINT)
        return
    if ask and not raised:
        run.confirm(
            f"{100 * share:.0f} % of the quota is used. To free up space, this takes a"
            " backup and deletes all old revisions; the current values are kept"
        )
    names = list(databases)
    first = names[0]
    order = defrag_order(run, names)
    not_stored: list[NotStored] = []

    def back_up() -> None:
        try:
            backup(run, for_repair=True)
        except NotStored as error:
            run.ui.warn(f"{error}; the repair continues")
            not_stored.append(error)

    steps = [
        Step.on(
            [] if run.sync.has_removed_recipient else ["here"], "inv backup", back_up
        ),
        Step(
            [f"{first}  etcdctl compact to the newest revision"], lambda: _compact(run)
        ),
        Step(
            [f"{name}  etcdctl defrag" for name in order],
            lambda: defragment_members(run, read_databases(run), order),
        ),
        Step(
            [f"{first}  etcdctl alarm disarm, if there is enough space by then"],
            lambda: _clear_alarm(run),
        ),
    ]
    execute_plan(run, steps, effects=[ClientImpact.INTERRUPTION])
    for error in not_stored:
        raise NotStored(f"the repair is complete, but {error}", hint=error.hint)


def defrag_order(run: Run, names: list[str]) -> list[str]:
    """Return ``names`` in defragmentation order, with the current leader last."""
    return leader_last(names, run.fleet.all(query_member, names))


def _compact(run: Run) -> None:
    run.ui.step("Drop the history")
    compact(run, 0)


def _clear_alarm(run: Run) -> None:
    """Clear the alarm, if any, and verify that every member accepts writes."""
    databases, raised = _inspect_databases(run)
    if sizes := describe_members_near_quota(databases):
        stays = ", so the NOSPACE alarm remains" if raised else ""
        raise StillFull(f"{STILL_FULL}{stays}: {sizes}", hint=DELETE_KEYS_HINT)
    if raised:
        run.ui.step("Clear the alarm")
        run.fleet.on(run.names[0], _disarm_nospace)
    # A lease grant fails under NOSPACE just like a write, but leaves no key behind.
    run.fleet.all(lambda host: etcdctl(host, "lease", "grant", "10"))
    health_gate.wait_healthy(run)
    databases, _ = _inspect_databases(run)
    if warning := full_keyspace_hint(databases):
        run.ui.warn(warning)
    run.ui.result("there is enough space again, and every member accepts writes")


def _inspect_databases(run: Run) -> tuple[dict[str, DatabaseSize], list[Alarm]]:
    """Show and return the database sizes and alarms.

    Refuse if the cluster has any problem other than a full quota.
    """
    raised = find_alarms(query_members(run))
    if any(alarm.kind == CORRUPT for alarm in raised):
        raise Refused(
            "the CORRUPT alarm is raised: the members have different data",
            hint="`inv check-data`",
            kind="corrupt-alarm",
        )
    databases = read_databases(run)
    kinds = {alarm.member: alarm.kind for alarm in raised}
    rows = []
    for name, database in databases.items():
        sizes = (database.size, database.used, database.quota, database.free)
        shown = [format_size(size) if size else "none" for size in sizes]
        rows.append((name, *shown, kinds.get(name, "")))
    run.ui.table(("member", "db", "in use", "quota", "free on disk", "alarm"), rows)
    return databases, raised


def _disarm_nospace(host: Host) -> None:
    """Clear the NOSPACE alarm through one member.

    If there is still no space, the next write raises it again.
    """
    if CORRUPT in run_client(host, DISARM, failed="could not clear the alarm"):
        raise HostError(
            "the CORRUPT alarm was raised at the same moment, and was cleared together"
            " with NOSPACE",
            hint=ALARM_HINTS[CORRUPT],
        )
