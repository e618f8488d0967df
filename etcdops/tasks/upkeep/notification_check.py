"""Send a test notification (``upkeep --test-notification``).

The test is sent as a failure. That is the only event that runs ``notify.command`` and
makes a monitoring service raise an alert, and unlike a success it cannot hide that
upkeep has stopped running.

Only the control machine is tested, with the caller's environment. The hosts send their
own notifications for scheduled backups.
"""

from collections.abc import Callable

from etcdops.errors import OpsError, UsageError
from etcdops.remote.runs.notify import call_url, run_command, title
from etcdops.remote.runs.run import Run

DOCS = "docs/upkeep.md#notifications"
TEST_MESSAGE = "This is a test notification. No job has run, and nothing has failed."
SERVICE_WARNING = (
    "the service at notify.url counts this test as a failed upkeep run until the next"
    " successful one; to clear its alert now: `inv upkeep`"
)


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
    text = f"{title(run, 'test notification')}\n{TEST_MESSAGE}"
    channels: dict[str, Callable[[], str]] = {}
    if settings.url:
        channels["notify.url"] = lambda: call_url(run, "fail", text)
    if settings.command:
        channels["notify.command"] = lambda: run_command(run, text)
    run.record_plan(f"here  send a test failure to {name}" for name in channels)
    if run.dry_run:
        return
    failures = []
    for name, send in channels.items():
        if failure := send():
            failures.append(failure)
            continue
        run.ui.result(f"sent a test notification to {name}")
        if name == "notify.url":
            run.ui.warn(SERVICE_WARNING)
    if failures:
        raise OpsError(
            f"could not deliver the test notification: {'; '.join(failures)}"
        )
    # upkeep's sync policy leaves this to the task, unless the task fails.
    if stale := run.sync.stale:
        run.ui.warn(stale.text)
