"""Send a test notification (``upkeep --test-notification``).

The test is sent as a failure. That is the only event that runs ``notify.command`` and
makes a monitoring service raise an alert, and unlike a success it cannot hide that
upkeep has stopped running.

Only the control machine is tested, with the caller's environment. The hosts send their
own notifications for scheduled backups.
"""

from __future__ import annotations

from dataclasses import replace

from etcdops.config.settings import NotifySection
from etcdops.errors import OpsError, UsageError
from etcdops.output import Reporter
from etcdops.remote.runs.notify import notify, title
from etcdops.remote.runs.run import Run

DOCS = "docs/upkeep.md#notifications"
TEST_MESSAGE = "This is a test notification. No job has run, and nothing has failed."
SERVICE_WARNING = (
    "the service at notify.url counts this test as a failed upkeep run until the next"
    " successful one; to clear its alert now: `inv upkeep`"
)


class _WarningCollector(Reporter):
    """A reporter that collects warnings instead of printing them."""

    def __init__(self) -> None:
        super().__init__()
        self.warnings: list[str] = []

    def warn(self, text: str) -> None:
        self.warnings.append(text)


def send_test_notification(run: Run) -> None:
    """Send a test through each configured channel, without running any job.

    Raises:
        UsageError: ``notify`` is not set, or --json was passed.
        OpsError: A delivery failed. The other channel has still been tried.
    """
    if run.json:
        raise UsageError("--test-notification cannot be combined with --json")
    settings = run.config.notify
    if not settings:
        raise UsageError(
            "cannot send a test notification: neither notify.url nor notify.command is"
            " set",
            hint=DOCS,
        )
    channels = {
        "notify.url": settings.model_copy(update={"command": ""}),
        "notify.command": settings.model_copy(update={"url": ""}),
    }
    channels = {name: channel for name, channel in channels.items() if channel}
    run.record_plan(f"here  send a test failure to {name}" for name in channels)
    if run.dry_run:
        return
    failures = []
    for name, channel in channels.items():
        if errors := _deliver(run, channel):
            failures += errors
            continue
        run.ui.result(f"sent a test notification to {name}")
        if channel.url:
            run.ui.warn(SERVICE_WARNING)
    if failures:
        raise OpsError(
            f"could not deliver the test notification: {'; '.join(failures)}"
        )
    # upkeep's sync policy leaves this to the task, unless the task fails.
    if stale := run.sync.stale:
        run.ui.warn(stale.text)


def _deliver(run: Run, channel: NotifySection) -> list[str]:
    """Send the test to ``channel``, and return the reasons why that failed, if any."""
    # ``notify`` must never fail a job, so it reports delivery errors only as warnings.
    collector = _WarningCollector()
    sender = replace(run, ui=collector)
    sender.config = run.config.model_copy(update={"notify": channel})
    notify(sender, "fail", f"{title(run, 'test notification')}\n{TEST_MESSAGE}")
    return collector.warnings
