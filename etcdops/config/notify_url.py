"""Reads notify.url, which may name a variable or a file in the place of the URL.

config.yaml says where the URL is, so that a run without it fails or warns. With an
optional variable, such a run would take the notifications off the hosts without a word.
"""

from __future__ import annotations

import os
import re

from etcdops import file_encoding
from etcdops.config.settings import Config, NotifySection
from etcdops.config.types import NOTIFICATION_URL, NOTIFICATION_URL_RULE
from etcdops.errors import UsageError

HINT = "docs/upkeep.md#notifications"


def why_unreadable(config: Config) -> str:
    """Why this machine does not have the URL, or ''."""
    try:
        resolve_notify_url(config)
    except UsageError as error:
        return error.message
    return ""


def resolve_notify_url(config: Config) -> NotifySection:
    """The section ``notify``, with the URL itself for env:NAME and file:PATH."""
    scheme, _, name = config.notify.url.partition(":")
    if scheme == "env":
        source = f"notify.url: the variable {name}"
        url = os.environ.get(name, "").strip()
    elif scheme == "file":
        source = f"notify.url: the file {name}"
        try:
            url = file_encoding.decode(config.resolve(name).read_bytes()).strip()
        except (OSError, RuntimeError) as error:  # the second for an unknown ~user
            reason = getattr(error, "strerror", error)
            raise UsageError(f"{source} cannot be read: {reason}", hint=HINT) from None
    else:
        return config.notify
    if not url:
        raise UsageError(f"{source} has no value", hint=HINT)
    if not re.fullmatch(NOTIFICATION_URL, url):
        raise UsageError(f"{source} has no valid URL", hint=NOTIFICATION_URL_RULE)
    return config.notify.model_copy(update={"url": url})
