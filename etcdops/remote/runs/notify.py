"""Send notifications for ``upkeep`` and ``backup --follow``.

Backups that are scheduled on the hosts use notify.sh instead.
"""

import http.client
import platform
import subprocess
import urllib.error
import urllib.request
from typing import Literal

from etcdops.config.notify_url import resolve_notify_url
from etcdops.errors import OpsError
from etcdops.output import printable
from etcdops.output.markup import plain
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.background import in_background

HTTP_TIMEOUT = 10.0  # seconds for notify.url
COMMAND_TIMEOUT = 20.0  # seconds for notify.command
MAX_BODY_LENGTH = 9000  # characters; healthchecks.io keeps 10 kB

Event = Literal["start", "success", "fail"]
Job = Literal["upkeep", "log"]


def title(run: Run, what: str = "upkeep") -> str:
    """Return the first line of a notification."""
    return f"{what} of the etcd cluster {run.config.cluster.name} on {platform.node()}"


def notify(run: Run, event: Event, text: str = "", *, job: Job = "upkeep") -> str:
    """Report ``event`` to notify.url, and on failure also run notify.command.

    If a notification cannot be delivered, the run continues with a warning. Return why
    the request to notify.url failed, or ''.
    """
    url_failure = call_url(run, event, text, job=job)
    command_failure = run_command(run, text) if event == "fail" else ""
    for failure in filter(None, (url_failure, command_failure)):
        run.ui.warn(failure)
    return url_failure


def call_url(run: Run, event: Event, text: str, *, job: Job = "upkeep") -> str:
    """Report ``event`` to notify.url, if it is set. Return why that failed, or ''."""
    try:
        settings = resolve_notify_url(run.config)
    except OpsError as error:
        return f"{error.message}; {error.hint}"
    # If both jobs share a URL, the archiver's success would mask a failure of upkeep.
    if (job, event) == ("log", "success") and "{job}" not in settings.url:
        return ""
    url = settings.urls(job)[event]
    if not url:
        return ""
    # Enforce an overall deadline, because urllib's timeout restarts with every byte and
    # does not cover DNS lookups.
    pending = in_background(lambda: _call(url, _body(text)))
    try:
        failure = pending.result(HTTP_TIMEOUT)
    except TimeoutError:
        failure = f"no answer within {HTTP_TIMEOUT:.0f} s"
    return failure and f"could not reach notify.url: {failure}"


def run_command(run: Run, text: str) -> str:
    """Pipe ``text`` to notify.command, if it is set. Return why that failed, or ''."""
    command = run.config.notify.command
    if not command:
        return ""
    try:
        subprocess.run(
            ["sh", "-c", command],
            input=_body(text),
            stdout=subprocess.DEVNULL,
            check=True,
            timeout=COMMAND_TIMEOUT,
        )
    except subprocess.TimeoutExpired:
        return f"notify.command timed out after {COMMAND_TIMEOUT:.0f} s"
    except subprocess.CalledProcessError as error:
        return f"notify.command failed with exit code {error.returncode}"
    return ""


def _body(text: str) -> bytes:
    return printable(plain(text))[-MAX_BODY_LENGTH:].encode()


def _call(url: str, body: bytes) -> str:
    """Send a request, and return the reason if it fails or '' if it succeeds.

    The reason omits the URL, which may be a secret.
    """
    try:
        urllib.request.urlopen(url, body, timeout=HTTP_TIMEOUT).close()  # noqa: S310 - http or https
    except urllib.error.HTTPError as error:
        return f"HTTP {error.code}"
    except TimeoutError:
        raise  # the caller reports this in the same way as its own timeout
    except (OSError, ValueError, http.client.HTTPException) as error:
        return str(getattr(error, "reason", "") or type(error).__name__)
    return ""
