"""Determine what a member's next start changes, and which files would undo that.

Settings are *pending* from when they are written until the member serves with them. If
a run leaves them pending, as ``configure`` does, it saves the previous files in
``paths.PREVIOUS_SETTINGS``. The unit deletes that file as soon as etcd is ready, so a
restart by the operator or a reboot counts too.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.formats.etcd.flags import flag_for_variable
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import CA_VARIABLES, HostFacts, differing_keys
from etcdops.remote.hosts.render import quoted
from etcdops.remote.hosts.resources import Change, File, facts_after, written_paths
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.unit_file import unit_lines

FINGERPRINT = "ETCDOPS_STARTED_WITH"  # identifies the unit


@dataclass(frozen=True)
class PendingSettings:
    """The difference between a member's last start and its next one.

    Attributes:
        facts: The host's facts from before the run.
        names: The flags and unit keys that differ.
        previous: The content of the files at the last start, by path.
    """

    facts: HostFacts
    names: Sequence[str]
    previous: Mapping[str, str]

    @property
    def may_fix_failure(self) -> bool:
        """Whether the previous settings may be what has stopped the member."""
        facts = self.facts
        if facts.unit.active == "active" or saved_files(facts):
            return False
        return facts.view.has_failed or facts.is_manually_edited(paths.CONF)

    def record(self, conf: Mapping[str, str]) -> Mapping[str, object]:
        """Return the record from which a later run can roll back ``conf``."""
        return {"files": self.previous, "pending": conf}

    def keeping(self, variables: Mapping[str, str]) -> PendingSettings:
        """Return a copy whose rollback keeps these new values in etcd.conf."""
        kept = {*map(flag_for_variable, variables)}
        conf = {**parse_conf(self.previous.get(paths.CONF, "")), **variables}
        return replace(
            self,
            names=[name for name in self.names if name not in kept],
            previous={**self.previous, paths.CONF: _format_conf(conf)},
        )


def find(
    config: Config, facts: HostFacts, changes: Sequence[Change] = ()
) -> PendingSettings:
    """Return what will be pending after ``changes``, for an existing member of ours."""
    if not facts.identity or facts.runtime.is_adopted:
        return PendingSettings(facts, [], {})
    previous = saved_files(facts) or _infer_files(config, facts, changes)
    unit = facts.unit_text
    for change in changes:
        match change.resource:
            case File(paths.UNIT, bytes(content)):
                unit = content.decode()
    conf = facts_after(changes, facts).conf
    old_conf = parse_conf(previous[paths.CONF]) if paths.CONF in previous else conf
    lines = {*unit_lines(previous.get(paths.UNIT, unit))} ^ {*unit_lines(unit)}
    lines.discard(("Service", "ExecStartPost", paths.DELETE_PREVIOUS_SETTINGS))
    keys = sorted({f"cluster.unit.{section}.{key}" for section, key, _ in lines})
    return PendingSettings(facts, [*_differing_flags(old_conf, conf), *keys], previous)


def with_saved_files(
    config: Config, facts: HostFacts, changes: Sequence[Change]
) -> Sequence[Change]:
    """Extend ``changes`` so that a later run can roll back the new settings.

    An outdated record is cleared. The unit of 0.5.0 left one after a manual restart.
    """
    if {paths.CONF, paths.UNIT}.isdisjoint(written_paths(changes)):
        return changes
    pending = find(config, facts, changes)
    record: Mapping[str, object] = {}
    if pending.names and not pending.may_fix_failure:
        record = pending.record(facts_after(changes, facts).conf)
    if record == facts.previous_settings:
        return changes
    why = "for a rollback" if record else "no longer needed"
    # Files are renamed in order, so an interruption cannot lose the previous ones.
    return (Change(record_file(record), why), *changes)


def record_file(record: Mapping[str, object]) -> File:
    return File(paths.PREVIOUS_SETTINGS, json.dumps(record).encode(), 0o600)


def saved_files(facts: HostFacts) -> Mapping[str, str]:
    """Return the files that a run has saved, if its settings are still pending."""
    record = facts.previous_settings
    is_written = _is_equivalent(record.get("pending", {}), facts.conf)
    is_loaded = facts.unit.active == "active" and _is_equivalent(
        _loaded_conf(facts), facts.conf
    )
    return record.get("files", {}) if is_written and not is_loaded else {}


def _infer_files(
    config: Config, facts: HostFacts, changes: Sequence[Change]
) -> dict[str, str]:
    """Return the files on the host, corrected by what the process shows of them.

    They differ after a manual edit, or if a run was killed just before a restart.
    """
    files = dict(facts.setting_files)
    if not facts.running or facts.unit.active != "active":
        return files
    loaded = _loaded_conf(facts)
    if not _is_equivalent(loaded, facts.conf):
        files[paths.CONF] = _format_conf(loaded)
    keeps_edit = facts.is_manually_edited(paths.UNIT) and not changes
    if keeps_edit or loaded.get(FINGERPRINT) != facts.conf.get(FINGERPRINT):
        files |= _render_loaded_unit(config, facts)
    return files


def _render_loaded_unit(config: Config, facts: HostFacts) -> dict[str, str]:
    """Return the running member's unit, if it has all or none of cluster.unit."""
    for unit in (config.cluster.unit, {}):
        cluster = config.cluster.model_copy(update={"unit": unit})
        candidate = config.model_copy(update={"cluster": cluster})
        member = config.member(facts.name)
        target = desired.DesiredHost(
            candidate, member, facts, facts.token, was_adopted=facts.was_adopted
        )
        files = {
            file.path: file.content.decode()
            for file in desired.configure(target)
            if isinstance(file, File) and file.content
        }
        if parse_conf(files[paths.CONF])[FINGERPRINT] == facts.running.get(FINGERPRINT):
            return {
                path: files[path] for path in files.keys() & {paths.UNIT, paths.GUARD}
            }
    return {}


def _loaded_conf(facts: HostFacts) -> dict[str, str]:
    """Return the process's variables, except those that etcd.conf did not set."""
    next_settings = facts.next_start.settings
    return {
        name: value
        for name, value in facts.running.items()
        if name not in CA_VARIABLES.values()
        and (name in facts.conf or next_settings.get(flag_for_variable(name)) != value)
    }


def _is_equivalent(old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    has_same_unit = old.get(FINGERPRINT) == new.get(FINGERPRINT)
    return has_same_unit and not _differing_flags(old, new)


def _differing_flags(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Return the flags that differ, except those that only the first start reads."""
    return [
        flag_for_variable(name)
        for name in differing_keys(old, new)
        if name.startswith("ETCD_")
        and not name.startswith(("ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_ADVERTISE_"))
    ]


def _format_conf(variables: Mapping[str, str]) -> str:
    return "".join(f"{name}={quoted(value)}\n" for name, value in variables.items())
