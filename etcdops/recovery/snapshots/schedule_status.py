"""Summarize the hosts' scheduled backups, and detect when a backup is overdue."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from operator import attrgetter
from typing import Any

from etcdops import host_scripts
from etcdops.errors import OpsError, Reason
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.output import format_duration
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report
from etcdops.tolerated import tolerate

# The most that a backup may be late, to allow for the time it takes to create.
GRACE = timedelta(hours=1)


@dataclass(frozen=True)
class HostSchedule:
    """The schedule that is installed on one host, and the ``newest`` backup there."""

    every: timedelta
    unchanged_for: timedelta
    is_timer_active: bool
    last_run_failed: bool
    newest: Manifest | None
    age: timedelta  # the age of the newest backup
    # The name of a backup that is dated in the future by the host's clock. Such a
    # backup never counts as the newest.
    from_future: str
    taken: tuple[datetime, ...]  # when each backup on the host was taken


def parse(report: Report) -> HostSchedule | None:
    """Parse a host's report, or return None if no schedule is installed there."""
    responses = report.texts("answer")
    if "schedule" not in responses:
        return None
    values = dict(line.split("=", 1) for line in responses["schedule"].splitlines())
    now = datetime.fromtimestamp(int(values["now"]), UTC)
    newest = None
    with tolerate(KeyError, OpsError):  # a backup needs a readable manifest
        newest = Manifest.load(responses["backup"].encode(), "the newest backup")
    return HostSchedule(
        every=timedelta(seconds=int(values.get("every") or 0)),
        unchanged_for=now - datetime.fromtimestamp(int(values["since"]), UTC),
        is_timer_active=values.get("timer") == "active",
        last_run_failed=values.get("service") == "failed",
        newest=newest,
        age=now - newest.taken if newest else timedelta(),
        from_future=values.get("future", ""),
        taken=tuple(
            datetime.strptime(f"{time}Z", "%Y%m%d%H%M%S%z")
            for time in values.get("taken", "").split()
        ),
    )


SCHEDULE = Probe(parse, host_scripts.SCHEDULE_STATUS)


@dataclass(frozen=True)
class ScheduleStatus:
    """The status of a cluster's scheduled backups.

    ``reasons`` lists the problems, one line each.
    """

    every: timedelta
    newest: Manifest | None
    age: timedelta
    overdue: bool
    reasons: tuple[Reason, ...]
    has_unresponsive_hosts: bool = False  # such hosts may have more backups

    def document(self, back_to: datetime | None) -> dict[str, Any]:
        """Return the status for `inv status --json`.

        ``back_to`` is the earliest time that can be restored.
        """
        row = {
            "every_s": int(self.every.total_seconds()),
            "overdue": self.overdue,
            "reasons": [str(reason) for reason in self.reasons],
        }
        if newest := self.newest:
            row |= {
                "name": newest.name,
                "member": newest.member,
                "taken": newest.taken.isoformat(),
                "age_s": int(self.age.total_seconds()),
                "revision": newest.revision,
                "since": newest.since and newest.since.isoformat(),
                "back_to": back_to and back_to.isoformat(),
            }
        return row


def summarize(views: Views) -> ScheduleStatus | None:
    """Find the newest backup on any host, and any problems with the schedule.

    Return None if no host has a schedule.
    """
    schedules = views.map(SCHEDULE.of)
    installed = [schedule for schedule in schedules.values() if schedule]
    if not installed:
        return None
    every = max(schedule.every for schedule in installed)
    with_backup = [schedule for schedule in installed if schedule.newest]
    freshest = min(with_backup or installed, key=attrgetter("age"))
    newest = freshest.newest
    age = freshest.age
    limit = every + min(GRACE, every / 4)
    # A schedule that was installed a moment ago has not missed a backup yet.
    unchanged_for = min(schedule.unchanged_for for schedule in installed)
    overdue = unchanged_for > limit and (newest is None or age > limit)
    reasons = list(_reasons(schedules))
    if overdue:
        where = " on the reachable hosts" if views.errors else ""
        overdue_message = (
            f"the newest backup{where} is {format_duration(age)} old"
            if newest
            else f"there is no backup{where}"
        )
        reasons.append(
            Reason(
                f"{overdue_message}, and one is due every {format_duration(every)}",
                "for the cause, on the hosts: `journalctl -u etcdops-backup`",
            )
        )
    return ScheduleStatus(
        every, newest, age, overdue, tuple(reasons), bool(views.errors)
    )


def _reasons(schedules: Mapping[str, HostSchedule | None]) -> Iterator[Reason]:
    for name, schedule in schedules.items():
        if schedule is None:
            message = "takes no scheduled backups, but other hosts do"
            yield Reason(message, "`inv snapshot.schedule`", name)
            continue
        if future := schedule.from_future:
            hint = (
                f"check the clock of {name}, and if it is correct, delete that backup"
            )
            yield Reason(f"its backup {future} is dated in the future", hint, name)
        if not schedule.is_timer_active:
            message = "its backup timer is not active"
            yield Reason(message, "`inv snapshot.schedule`", name)
        elif schedule.last_run_failed:
            hint = "for the cause, on the host: `journalctl -u etcdops-backup`"
            yield Reason("its last scheduled backup failed", hint, name)
