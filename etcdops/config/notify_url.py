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
        with_real_url(config)
    except UsageError as error:
        return error.message
    return ""


def with_real_url(config: Config) -> NotifySection:
    """The section ``notify``, with the URL itself for env:NAME and file:PATH."""
    scheme, _, name = config.notify.url.partition(":")
    if scheme == "env":
        where = f"notify.url: the variable {name}"
        url = os.environ.get(name, "").strip()
    elif scheme == "file":
        where = f"notify.url: the file {name}"
        try:
            url = file_encoding.decode(config.resolve(name).read_bytes()).strip()
        except (OSError, RuntimeError) as error:  # the second for an unknown ~user
            why = getattr(error, "strerror", error)
            raise UsageError(f"{where} cannot be read: {why}", hint=HINT) from None
    else:
        return config.notify
    if not url:
        raise UsageError(f"{where} has no value", hint=HINT)
    if not re.fullmatch(NOTIFICATION_URL, url):
        raise UsageError(f"{where} has no valid URL", hint=NOTIFICATION_URL_RULE)
    return config.notify.model_copy(update={"url": url})
