"""Convert between config.yaml and the keys that are merged one by one.

Most settings are *shared* by all project directories of a cluster. The rest are
*per-machine* settings, which are never synced.
"""

import json
import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from pathlib import Path

from etcdops import file_encoding
from etcdops.config import edit_config
from etcdops.config.load import parse_values
from etcdops.config.settings import PLAIN_UNIT_KEYS
from etcdops.config.values import Values, is_within
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.recovery.project_dir.versions import Key

# These describe one machine, so a sync never changes them.
PER_MACHINE = (
    "pki.dir",
    "ssh.user",
    "ssh.key",
    "ssh.gateway",
    "ssh.known_hosts",
    "backup.dir",
    "backup.s3",
    "backup.sftp",
    "backup.age.identity",
)
# These systemd unit settings can substitute a different binary for etcd.
MOUNTS = re.compile("Bind.*|Root.*")
IDENTITY = (CONFIG, "backup", "age", "identity")
RECIPIENTS = (CONFIG, "backup", "age", "recipients")


def is_executable(key: Key) -> bool:
    """Return whether a setting can specify a command, a binary or a download."""
    if key[:3] == (CONFIG, "cluster", "unit"):
        return bool(MOUNTS.fullmatch(key[-1]) or not PLAIN_UNIT_KEYS.fullmatch(key[-1]))
    return key[1] == "release" or key == (CONFIG, "notify", "command")


def shared(content: bytes, path: Path) -> dict[Key, str]:
    """Return the shared settings in a config.yaml."""
    settings = _parse(content, path)
    return {key: settings[key] for key in settings if not is_per_machine(key)}


def rewritten(
    template: bytes, settings: Mapping[Key, str], machine: bytes, path: Path
) -> bytes:
    """Return ``template`` edited to contain the merged settings.

    Args:
        template: The config.yaml whose layout and comments to keep.
        settings: The shared settings.
        machine: The config.yaml that provides the per-machine settings.
        path: The location of the local config.yaml.

    Raises:
        UsageError: The result would be invalid, or the text cannot be edited.
    """
    own = _parse(machine, path)
    entries = {**settings, **{key: own[key] for key in own if is_per_machine(key)}}
    if RECIPIENTS not in entries:
        entries.pop(IDENTITY, None)
    if entries == _parse(template, path):
        return template
    action = "add the settings from the store"
    draft = edit_config.Draft(path, _nest(entries), template)
    if draft.problems:
        raise edit_config.edit_error(path, action, draft.problems[0].text)
    return draft.render(action)


def is_per_machine(key: Key) -> bool:
    return any(is_within(".".join(key[1:]), section) for section in PER_MACHINE)


@lru_cache(maxsize=8)  # a merge reads the same few files many times
def _parse(content: bytes, path: Path) -> Mapping[Key, str]:
    values = parse_values(file_encoding.decode(content), path) if content else {}
    return dict(_flatten(values))


def _flatten(values: Values, section: Key = (CONFIG,)) -> Iterator[tuple[Key, str]]:
    for name, value in values.items():
        # release.sha256 can be a digest or a mapping, so treat it as a single entry.
        if isinstance(value, dict) and name != "sha256":
            yield from _flatten(value, (*section, name))
        elif value is not None:
            yield (*section, name), json.dumps(value)


def _nest(entries: Mapping[Key, str]) -> Values:
    values: Values = {}
    for (_, *sections, name), value in entries.items():
        section = values
        for part in sections:
            section = section.setdefault(part, {})
        section[name] = json.loads(value)
    return values
