"""Write the config.yaml of an adopted cluster.

adopt generates the ``cluster`` and ``members`` sections, and keeps all others.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from ruamel.yaml.error import YAMLError

from etcdops.config import yaml_edit
from etcdops.config.load import ConfigError, parse_config
from etcdops.config.settings import ClusterSection, Config, Member, MemberDefaults
from etcdops.config.yaml_edit import PLAIN
from etcdops.config.yaml_reader import new_reader
from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.releases import minor, parse_version
from etcdops.tasks.adopt import inferred_config
from etcdops.tasks.adopt.imported_settings import (
    common_limits,
    common_settings,
    translate_for_release,
)
from etcdops.tasks.adopt.running_etcd import RunningMember

HEADER = (
    "# Written by `inv adopt` from the cluster that runs on these hosts. Every key:"
    " docs/config.md\n"
)
PLACEHOLDERS = {
    "cluster": "cluster: {name: adopted, version: 3.5.0}\n",
    "members": "members: [{name: adopted, address: 192.0.2.1}]\n",
}
# Everything up to and including the `---` line must stay before the first section.
DOCUMENT_START = re.compile("(?:(?:(?:[#%].*)?\n)*---[ \t]*(?:#.*)?\n)?")
FLOW_STYLE = re.compile(r"(?:\s|[#%].*\n|---)*\{")  # a brace, after any comments
RESERVED_WORDS = {
    "true",
    "false",
    "yes",
    "no",
    "on",
    "off",
    "null",
    "y",
    "n",
    "default",
}


@dataclass(frozen=True)
class ExistingConfig:
    """The config.yaml that adopt starts from. ``text`` is '' if there is none."""

    path: Path
    text: str

    @cached_property
    def _data(self) -> Any:
        try:
            return new_reader().load(self.text)
        except YAMLError:
            # This raises a ConfigError with the line and a helpful message.
            return parse_config(self.text, self.path)

    def has(self, section: str) -> bool:
        return isinstance(self._data, dict) and section in self._data

    def parse(self) -> Config:
        """Parse the file, using placeholders for a missing 'cluster' or 'members'."""
        if not isinstance(self._data, dict | None):  # not a config.yaml
            return parse_config(self.text, self.path)
        missing = [
            text for section, text in PLACEHOLDERS.items() if not self.has(section)
        ]
        if missing:
            self._require_block_style()
        return parse_config("\n".join([self.text, *missing]), self.path)

    def _require_block_style(self) -> None:
        """Raise ``UsageError`` if the top level is in braces, as in JSON."""
        if FLOW_STYLE.match(self.text):
            raise UsageError(
                f"{self.path}: adopt cannot edit this file",
                hint="write each top-level key on a line of its own",
            )

    def replace(self, sections: Mapping[str, str]) -> str:
        """Return the text with ``sections`` replaced, adding new ones at the top."""
        text = self.text
        new = ""
        for name, section in sections.items():
            if self.has(name):
                self._require_block_style()
                text = yaml_edit.replace_section(text, name, section)
            else:
                new += f"{section}\n"
        if not text.strip():
            return HEADER + new
        return DOCUMENT_START.sub(lambda start: start[0] + new, text, count=1)


def describe(
    old: ExistingConfig,
    running: Sequence[RunningMember],
    members: Sequence[Member],
    name: str = "",
    ssh_user: str = "",
) -> tuple[str, Config]:
    """Return the new text of config.yaml and its parsed form.

    Raise ``Refused`` if config.yaml cannot describe the running cluster.

    Args:
        name: The cluster's name, used if the file has no ``cluster`` section.
        ssh_user: The SSH user, written only to a new file.
    """
    common = {}
    for key in MemberDefaults.model_fields:
        values = [member.own_or_default(key) for member in members]
        common[key] = max(values, key=values.count)
    before = old.parse()
    cluster = before.cluster
    version = running[0].version
    if not old.has("cluster"):
        cluster = cluster.model_copy(update={"name": name or running[0].cluster_token})
    # The operator may have chosen a newer patch release for the first deploy.
    elif cluster.minor == minor(version):
        version = max(cluster.version, version, key=parse_version)
    limits = {
        key: values if len(values) > 1 else values[0]
        for key, values in common_limits(running).items()
    }
    service = {**limits, **cluster.unit.get("Service", {})}
    unit = {**cluster.unit, "Service": service} if service else cluster.unit
    if running[0].is_ours:
        unit = {**inferred_config.unit(running[0]), **cluster.unit}
    settings = {**common_settings(running), **cluster.settings}
    updates = {
        "version": version,
        "tls": running[0].uses_tls,
        "settings": translate_for_release(settings, version),
        "unit": unit,
        **common,
    }
    sections = {}
    new_cluster = cluster.model_copy(update=updates)
    if not old.has("cluster") or new_cluster != cluster:
        sections["cluster"] = _render_cluster(new_cluster)
    new_members = _render_members(members, common)
    if not old.has("members") or new_members != _render_members(before.members, common):
        sections["members"] = new_members
    text = old.replace(sections)
    if ssh_user and not old.text.strip():
        text += f"ssh:\n  user: {scalar(ssh_user)}\n"
    try:
        return text, parse_config(text, old.path)
    except ConfigError as error:
        what = "config.yaml cannot describe the running cluster"
        reasons = [
            Refused(
                f"{what}: {problem.key}: {problem.message}",
                kind="config-cannot-describe",
            )
            for problem in error.problems
        ]
        raise Refused("nothing was changed", reasons=reasons, kind="summary") from None


def _render_cluster(cluster: ClusterSection) -> str:
    first = {"name": cluster.name, "version": cluster.version, "tls": cluster.tls}
    values = {**first, **cluster.model_dump(exclude_defaults=True)}
    return "\n".join(_yaml_lines({"cluster": values}))


def _yaml_lines(values: Mapping[str, Any], indent: str = "") -> list[str]:
    """Format ``values`` as block-style YAML, omitting empty mappings."""
    lines = []
    for key, value in values.items():
        if not isinstance(value, dict):
            lines.append(f"{indent}{key}: {scalar(value)}")
        elif inner := _yaml_lines(value, f"{indent}  "):
            lines += [f"{indent}{key}:", *inner]
    return lines


def _render_members(members: Sequence[Member], common: Mapping[str, object]) -> str:
    """Format one line per member, omitting the values that match ``common``."""
    lines = ["members:"]
    for member in members:
        pairs = [
            f"{key}: {scalar(value)}"
            for key, value in member.model_dump(exclude_defaults=True).items()
            if value != common.get(key)
        ]
        lines.append(f"  - {{{', '.join(pairs)}}}")
    return "\n".join(lines)


def scalar(value: object) -> str:
    """Format a value as YAML, quoting strings that YAML might misread."""
    if isinstance(value, list):
        return f"[{', '.join(map(scalar, value))}]"
    if (
        isinstance(value, str)
        and PLAIN.fullmatch(value)
        and value.lower() not in RESERVED_WORDS
    ):
        return value
    # Write 600.0 seconds as 600.
    return json.dumps(value, ensure_ascii=False).removesuffix(".0")
