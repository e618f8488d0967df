"""The record of the last run of upkeep, for everybody who tells of it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import ClassVar

from pydantic import AwareDatetime

from etcdops.config.settings import Config
from etcdops.errors import Reason
from etcdops.output import format_duration
from etcdops.output.markup import plain
from etcdops.remote.runs.local_state import LocalRecord

AGAIN = "then `inv upkeep`"
DATA_TASKS_PATTERN = "restore|recover|check-data"  # obsolete once the data is replaced
AGE = re.compile(r"\d+ \w+ ago")  # changes while a finding stays the same


class UpkeepRecord(LocalRecord):
    """A run that has come to its end.

    One that found the cluster locked by another run leaves no record.
    """

    kind: ClassVar = "upkeep"

    began: AwareDatetime
    ended: AwareDatetime
    exit_code: int
    error: str = ""  # what was wrong in the end, such as "left to you: backup"
    # what is left to somebody, such as {"backup": "etcd02: no answer within 10 s"}
    failed: Mapping[str, str] = {}
    # when each job was last done, in this run or before
    done: Mapping[str, AwareDatetime] = {}
    # backup.age.recipients at the last test restore; earlier releases noted none
    drilled_for: list[str] | None = None
    # when the next run must have ended; None after one that somebody ran by hand
    next_by: AwareDatetime | None = None

    def __str__(self) -> str:
        return f"upkeep: {format_duration(datetime.now(UTC) - self.ended)} ago"

    def without_advice(self, tasks: str) -> UpkeepRecord:
        """Drop the failures that advise a task matching the pattern ``tasks``."""
        advice = re.compile(rf"(inv|etcdops) (-f .+? )?({tasks})(?![\w-]|\.\w)")
        remaining = {
            job: reason
            for job, reason in self.failed.items()
            if not advice.search(reason)
        }
        return self.model_copy(update={"failed": remaining})

    def after_restore(self, restored_at: datetime | None) -> UpkeepRecord:
        """Drop the advice that a later restore, from any machine, has made obsolete."""
        if restored_at and self.ended < restored_at:
            return self.without_advice(DATA_TASKS_PATTERN)
        return self

    def reasons(self, now: datetime, shown: Iterable[Reason] = ()) -> Iterator[Reason]:
        """What somebody has to look at.

        What is wrong with the cluster itself is not repeated. Nor is a job that has
        failed for a reason that is ``shown`` anyway.
        """
        messages = [_normalize(reason.message) for reason in shown]
        for job, failure in self.failed.items():
            if any(message in _normalize(failure) for message in messages):
                continue
            detail = failure.removeprefix("error: ").removesuffix(f"; {AGAIN}")
            detail = detail.removesuffix(f"; {plain(AGAIN)}")
            yield Reason(f"the last upkeep left {job} to you: {detail}", AGAIN)
        if self.next_by and now > self.next_by:
            age = format_duration(now - self.ended)
            yield Reason(
                f"upkeep has not run by itself for {age}",
                "to repair its timer: `inv upkeep.schedule`",
            )


def _normalize(message: str) -> str:
    """Drop ages, which change, and markup, which records of 0.2.0 do not have."""
    return AGE.sub("ago", plain(message))


def forget_followed_advice(config: Config, task: str) -> None:
    """``task`` has succeeded, so stop repeating the advice to run it: whoever follows
    that again might restore twice. The next upkeep reports what is still wrong."""
    last = UpkeepRecord.read(config)
    if not last or task == "upkeep":
        return
    followed = DATA_TASKS_PATTERN if task in {"restore", "recover"} else re.escape(task)
    current = last.without_advice(followed)
    if current.failed != last.failed:
        current.write(config)
