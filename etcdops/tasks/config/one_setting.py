"""config: shows or changes one setting of config.yaml."""

from __future__ import annotations

import json
import shlex
from datetime import timedelta
from typing import Any

from etcdops.config.edit_config import as_written, change_as_typed, whole_key
from etcdops.config.load import all_keys
from etcdops.config.search import search
from etcdops.config.settings import Config
from etcdops.errors import UsageError
from etcdops.formats.etcd.flags import is_setting

# what brings a changed setting to the hosts, or to the timer on the control machine
TASKS_AFTER = {
    "cluster.": "deploy",
    "firewall": "deploy",
    "pki.names": "deploy",
    "backup.schedule.": "snapshot.schedule",
    "backup.continuous": "upkeep.schedule",
    "upkeep.": "upkeep.schedule",
    "notify.": "upkeep.schedule and inv snapshot.schedule",
}
# what a new value does to a cluster that is deployed already
WARNINGS = {
    "cluster.name": (
        "a cluster that is deployed cannot change its name: inv deploy refuses hosts"
        " that belong to {old}"
    ),
    "cluster.client_port": (
        "this adds no port: the next deploy closes port {old}, and shuts out every"
        " client that knows only that one"
    ),
}
SECONDS = {"d": 86400, "h": 3600, "m": 60, "s": 1}
# A URL or a command for notifications may have a token in it.
SECRET = ("notify.url", "notify.command")


class UnknownSetting(UsageError):
    """``suggestions``: for each setting that may be meant, the command with the user's
    ``value``, and what the setting is."""

    def __init__(self, config: Config, key: str, *value: str) -> None:
        self.suggestions = [
            (shlex.join(["inv", "config", setting.key, *value]), setting.summary)
            for setting in search(config, key)
        ]
        hint = "did you mean:" if self.suggestions else "docs/config.md lists them"
        super().__init__(f"{key}: there is no such setting", hint=hint)


def _is_known(config: Config, key: str) -> bool:
    """Whether ``key`` is a setting or a section."""
    is_listed = any(f"{known}.".startswith(f"{key}.") for known in all_keys(config))
    # the keys in these mappings are in no list of ours
    return is_listed or key.startswith(("cluster.unit.", "release.sha256."))


def read(config: Config, key: str) -> str:
    """The value of ``key``, or its default; '' if it has neither."""
    name, equals, value = key.partition("=")
    if equals:
        with_space = shlex.join(["inv", "config", name, value])
        raise UsageError(f"{key}: there is no such setting", hint=with_space)
    key = whole_key(key)
    if not _is_known(config, key):
        raise UnknownSetting(config, key)
    return _value(config, key)


def change(config: Config, key: str, typed: str, *, dry_run: bool) -> str:
    """Set ``key``; return what it was and what to do next."""
    if key in ("get", "show"):
        hint = f"inv config {shlex.quote(typed)}"
        raise UsageError(f"unknown word '{key}'", hint=hint)
    whole = whole_key(key)
    old = _value(config, whole)
    try:
        change_as_typed(config, key, typed, only_check=dry_run)
    except UsageError:
        # For a flag of another release of etcd, the error says more than a search.
        if _is_known(config, whole) or is_setting(
            whole.removeprefix("cluster.settings.")
        ):
            raise
        raise UnknownSetting(config, key, typed) from None
    if old and any(f"{secret}.".startswith(f"{whole}.") for secret in SECRET):
        old = "not shown, it may have a secret"
    tasks = (task for start, task in TASKS_AFTER.items() if whole.startswith(start))
    following = "".join(f"; next: inv {task}" for task in tasks)
    return f"(before: {old or 'not set'}){following}"


def warning(config: Config, key: str, typed: str) -> str:
    """What the new value does to a deployed cluster; '' if it does no harm."""
    old = _find(config.model_dump(), key)  # the file may have the new one already
    if key not in WARNINGS or typed == str(old):
        return ""
    return f"{WARNINGS[key].format(old=old)}; to go back: inv config {key} {old}"


def _value(config: Config, key: str) -> str:
    """The value of ``key`` as the file has it, else its default, else ''."""
    value = _find(as_written(config), key)
    if value is None:
        value = _find(config.model_dump(by_alias=True), key)
    if value is None:
        return ""
    if isinstance(value, bool | list | dict):
        return json.dumps(value, ensure_ascii=False, default=_as_typed)
    return _as_typed(value)


def _find(data: Any, key: str) -> Any:
    for name in key.split("."):
        data = data.get(name) if isinstance(data, dict) else None
    return data


def _as_typed(value: object) -> str:
    """A value as text; a period as config.yaml has it, such as 6h."""
    if not isinstance(value, timedelta):
        return str(value)
    seconds = int(value.total_seconds())
    unit = next(unit for unit, size in SECONDS.items() if seconds % size == 0)
    return f"{seconds // SECONDS[unit]}{unit}"
