"""The outcome of the last ``upkeep`` run, saved so that other tasks can report it.

Upkeep is the periodic task that runs routine jobs such as backups. The text of a failed
job may include *advice*, a command for the operator to run. Such a failure is dropped
from the record once the advice has been followed.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import ClassVar

from pydantic import AwareDatetime

from etcdops.config.settings import Config
from etcdops.errors import Reason
from etcdops.output import format_duration
from etcdops.output.markup import plain
from etcdops.remote.runs.local_state import LocalRecord
from etcdops.task_spec import BUILT_IN, NO_TASK

AGAIN = "then `inv upkeep`"
# Advice to run these tasks becomes obsolete once the data has been replaced.
DATA_TASKS = ("restore", "recover", "check-data")
# Older records have only the text of each failure. These match what their releases
# wrote, so they must not follow later changes in wording.
OLD_ADVICE = r"(inv|etcdops) (-f .+? )?{task}(?![\w-]|\.\w)"
OLD_STILL_FULL = "there is still not enough space"
AGE = re.compile(r"\d+ \w+ (?:ago|old)")  # changes while a finding stays the same


class UpkeepRecord(LocalRecord):
    """A completed upkeep run.

    A run that found the cluster locked by another run leaves no record.
    """

    kind: ClassVar = "upkeep"

    began: AwareDatetime
    ended: AwareDatetime
    exit_code: int
    error: str = ""  # the final error, such as "jobs that need attention: backup"
    # The jobs that need attention, such as {"backup": "etcd02: no answer within 10 s"}.
    failed: Mapping[str, str] = {}
    # The tasks that each failure recommends. Older records do not have this field.
    advice: Mapping[str, list[str]] | None = None
    # Whether the space job found that live keys fill the quota; None in older records.
    still_full: bool | None = None
    # When each job last completed, in this run or an earlier one.
    done: Mapping[str, AwareDatetime] = {}
    # The value of backup.age.recipients at the last test restore. Records from older
    # releases do not have it.
    drilled_for: list[str] | None = None
    # The deadline for the next run to finish, or None if upkeep is run manually.
    next_by: AwareDatetime | None = None

    def __str__(self) -> str:
        return f"upkeep: {self.age_text}"

    @property
    def age_text(self) -> str:
        return f"{format_duration(datetime.now(UTC) - self.ended)} ago"

    @property
    def is_still_full(self) -> bool:
        """Whether the space job still needs the operator to delete keys."""
        if self.still_full is None:
            return OLD_STILL_FULL in self.failed.get("space", "")
        return self.still_full and "space" in self.failed

    def _advises(self, job: str, task: str) -> bool:
        if self.advice is None:
            pattern = OLD_ADVICE.format(task=re.escape(task))
            return bool(re.search(pattern, self.failed[job]))
        return task in self.advice[job]

    def without_advice(self, tasks: Collection[str]) -> UpkeepRecord:
        """Return a copy without the failures that advise running one of ``tasks``."""
        remaining = {
            job: reason
            for job, reason in self.failed.items()
            if not any(self._advises(job, task) for task in tasks)
        }
        return self.model_copy(update={"failed": remaining})

    def after_restore(self, restored_at: datetime | None) -> UpkeepRecord:
        """Drop the advice that a later restore, from any machine, has made obsolete."""
        if restored_at and self.ended < restored_at:
            return self.without_advice(DATA_TASKS)
        return self

    def reasons(self, now: datetime, shown: Iterable[Reason] = ()) -> Iterator[Reason]:
        """Yield the problems with upkeep that need the operator's attention.

        Problems with the cluster itself are not repeated, and neither are jobs that
        failed for a reason that is already in ``shown``.
        """
        messages = [_normalize(reason.message) for reason in shown]
        for job, failure in self.failed.items():
            if any(message in _normalize(failure) for message in messages):
                continue
            # The stored text is a full error line, which may already end with the hint.
            detail = failure.removeprefix("error: ").removesuffix(f"; {AGAIN}")
            detail = detail.removesuffix(f"; {plain(AGAIN)}")
            yield Reason(f"the upkeep job {job} needs attention: {detail}", AGAIN)
        if self.next_by and now > self.next_by:
            age = format_duration(now - self.ended)
            yield Reason(
                f"upkeep has not run automatically for {age}",
                "to repair its timer: `inv upkeep.schedule`",
            )


def _normalize(message: str) -> str:
    """Remove ages, which change, and markup, which records from 0.2.0 do not have."""
    return AGE.sub("ago", plain(message))


def forget_followed_advice(config: Config, task: str) -> None:
    """Drop the advice to run ``task``, which has just succeeded.

    Otherwise an operator might follow the advice again and, for example, restore twice.
    The next upkeep run reports any problem that remains.
    """
    last = UpkeepRecord.read(config)
    if not last or task == "upkeep":
        return
    spec = BUILT_IN.get(task, NO_TASK)
    followed = DATA_TASKS if spec.restores else [task]
    if spec.repairs:
        followed = [*followed, "status"]
    current = last.without_advice(followed)
    if current.failed != last.failed:
        current.write(config)
