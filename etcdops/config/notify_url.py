"""Resolve notify.url, which may refer to an environment variable or a file.

config.yaml states where the URL comes from, so that a run that cannot read it fails or
warns. If the variable were simply optional, such a run would silently remove the
notifications from the hosts.
"""

import os
import re

from etcdops import file_encoding
from etcdops.config.settings import Config, NotifySection
from etcdops.config.types import NOTIFICATION_URL, NOTIFICATION_URL_RULE
from etcdops.errors import UsageError

HINT = "docs/upkeep.md#notifications"


def why_unreadable(config: Config) -> str:
    """Return why the URL cannot be resolved on this machine, or '' if it can."""
    try:
        resolve_notify_url(config)
    except UsageError as error:
        return error.message
    return ""


def resolve_notify_url(config: Config) -> NotifySection:
    """Return the ``notify`` section with env:NAME or file:PATH replaced by the URL."""
    scheme, _, name = config.notify.url.partition(":")
    if scheme == "env":
        source = f"notify.url: the variable {name}"
        url = os.environ.get(name, "").strip()
    elif scheme == "file":
        source = f"notify.url: the file {name}"
        try:
            url = file_encoding.decode(config.resolve(name).read_bytes()).strip()
        except (OSError, RuntimeError) as error:  # RuntimeError: unknown ~user
            reason = getattr(error, "strerror", error)
            raise UsageError(f"{source} cannot be read: {reason}", hint=HINT) from None
    else:
        return config.notify
    if not url:
        raise UsageError(f"{source} has no value", hint=HINT)
    if not re.fullmatch(NOTIFICATION_URL, url):
        raise UsageError(
            f"{source} does not contain a valid URL", hint=NOTIFICATION_URL_RULE
        )
    return config.notify.model_copy(update={"url": url})
