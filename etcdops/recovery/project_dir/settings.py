"""Convert between config.yaml and the entries of a three-way comparison.

Most settings are *shared* by all project directories of a cluster. The rest are
*per-machine* settings, which are never synced.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from etcdops import file_encoding
from etcdops.config import edit_config
from etcdops.config.load import parse_values
from etcdops.config.settings import PLAIN_UNIT_KEYS
from etcdops.config.values import Values, is_within
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.recovery.project_dir.three_way import Key, Version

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
RELEASE = (CONFIG, "release")
IDENTITY = (CONFIG, "backup", "age", "identity")
RECIPIENTS = (CONFIG, "backup", "age", "recipients")


def is_per_machine(setting: str) -> bool:
    return any(is_within(setting, section) for section in PER_MACHINE)


def is_executable(key: Key) -> bool:
    """Return whether an entry can specify a command, a binary or a download."""
    if key[:3] == (CONFIG, "cluster", "unit"):
        return bool(MOUNTS.fullmatch(key[-1]) or not PLAIN_UNIT_KEYS.fullmatch(key[-1]))
    return key[:2] == RELEASE or key == (CONFIG, "notify", "command")


def shared(content: bytes, path: Path) -> dict[Key, str]:
    """Return the shared settings in a config.yaml."""
    entries = _flatten(parse_values(file_encoding.decode(content), path))
    return {key: value for key, value in entries if not _is_per_machine_key(key)}


def rewritten(template: bytes, settings: Version, own: bytes, path: Path) -> bytes:
    """Return ``template`` edited to contain the merged settings.

    Args:
        template: The config.yaml whose layout and comments to keep.
        settings: The shared settings.
        own: The config.yaml that provides the per-machine settings.
        path: The location of the local config.yaml.

    Raises:
        UsageError: The result would be invalid, or the text cannot be edited.
    """
    own_entries = _flatten(parse_values(file_encoding.decode(own), path))
    entries = {
        **settings,
        **{key: value for key, value in own_entries if _is_per_machine_key(key)},
    }
    if RECIPIENTS not in entries:
        entries.pop(IDENTITY, None)
    action = "add the settings from the store"
    draft = edit_config.Draft(path, _nest(entries), template)
    if draft.problems:
        raise edit_config.edit_error(path, action, draft.problems[0].text)
    return draft.render(action)


def _is_per_machine_key(key: Key) -> bool:
    return is_per_machine(".".join(key[1:]))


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
