"""Find settings that a host has but config.yaml does not, and how to keep them.

Such drift arises when a setting is added on the host by hand or removed from
config.yaml. The next run that writes etcd.conf and the unit removes it from the host.
"""

import re
import shlex
from collections.abc import Iterator

from etcdops import paths
from etcdops.config.settings import MANAGED_SETTINGS, Config
from etcdops.errors import Reason
from etcdops.formats.etcd import flag_values, flags
from etcdops.formats.etcd.default_settings import default_settings
from etcdops.formats.etcd.releases import minor
from etcdops.remote.hosts import desired, redact
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.unit_file import unit_lines

LAST_MANAGED_VARIABLE = "ETCDOPS_STARTED_WITH"  # in etcd.conf
MANAGED_VARIABLES = {LAST_MANAGED_VARIABLE, "ETCD_UNSUPPORTED_ARCH"}
# These unit keys can change with the release of etcd or etcdops, so they are not drift.
RELEASE_DEPENDENT_KEYS = re.compile("Description|Documentation|Assert.*")
REMOVAL_NOTICE = "which is not in config.yaml, so the next deploy removes it"


def find(config: Config, facts: HostFacts) -> Iterator[Reason]:
    if facts.runtime.is_adopted:  # `inv adopt` already listed the settings it drops
        return
    if replaced := " and ".join(facts.replaced_by_former_owner):
        yield Reason(
            f"another tool has replaced {replaced}",
            "stop that tool from managing etcd, or it will do so again: docs/adopt.md",
            facts.name,
        )
    yield from in_file(config, facts, paths.CONF)
    yield from in_file(config, facts, paths.UNIT)


def in_file(config: Config, facts: HostFacts, path: str) -> Iterator[Reason]:
    find_drift = {paths.CONF: _conf_drift, paths.UNIT: _unit_drift}.get(path)
    # Partway through an upgrade, the host has the settings of a different release.
    if find_drift and minor(facts.installed_version) == config.cluster.minor:
        for message, hint in find_drift(config, facts):
            yield Reason(message, hint, facts.name)


def _conf_drift(config: Config, facts: HostFacts) -> Iterator[tuple[str, str]]:
    names = list(facts.conf)
    if LAST_MANAGED_VARIABLE not in names:  # another tool wrote the whole file
        return
    edited = names[names.index(LAST_MANAGED_VARIABLE) :]
    if facts.is_manually_edited(paths.CONF):
        edited = names
    wanted = config.cluster.settings_of(config.member(facts.name))
    wanted = default_settings(facts.installed_version) | wanted
    for name, value in facts.conf.items():
        flag = flags.flag_for_variable(name)
        if name in MANAGED_VARIABLES or value in {"", wanted.get(flag), paths.REVOKED}:
            continue
        shown = redact.variable_value(name, value)
        if not name.startswith("ETCD_"):
            variable = f"{name}={value}" if shown == value else name
            yield (
                f"etcd.conf has {variable}, {REMOVAL_NOTICE}",
                "to keep it, add it to cluster.unit.Service.Environment",
            )
        elif flag == "trusted-ca-file" and value != paths.CLIENT_CA:
            yield (
                f"etcd.conf has {flag}={shown}, {REMOVAL_NOTICE}, locking out the"
                " clients of any other CAs in that file",
                (
                    "to keep them, copy the file to the control machine, then"
                    " `inv trust-ca FILE`"
                ),
            )
        elif MANAGED_SETTINGS.fullmatch(flag):
            continue
        # A configured flag with an unedited value is just an older config.yaml value.
        elif flag not in config.cluster.settings or name in edited:
            yield (
                f"etcd.conf has {flag}={shown}, {REMOVAL_NOTICE}",
                _keep_setting_hint(config, flag, value, is_hidden=shown != value),
            )


def _keep_setting_hint(
    config: Config, flag: str, value: str, *, is_hidden: bool
) -> str:
    known = flags.known(config.cluster.version)
    if known and flag not in known:
        return f"etcd {config.cluster.version} has no such setting"
    if flag_values.invalid_value_hint(flag, value):
        return "etcd does not accept that value"
    if is_hidden:
        return "to keep it, add it to cluster.settings"
    return f"to keep it: `inv config cluster.settings.{flag} {shlex.quote(value)}`"


def _unit_drift(config: Config, facts: HostFacts) -> Iterator[tuple[str, str]]:
    if paths.UNIT in facts.replaced_by_former_owner:
        return
    wanted = set(unit_lines(desired.unit(config, facts).decode()))
    for section, key, value in unit_lines(facts.unit_text):
        # In an unedited unit, a configured key just has an older config.yaml value.
        is_configured = key in config.cluster.unit.get(section, {})
        is_configured &= not facts.is_manually_edited(paths.UNIT)
        if (
            (section, key, value) in wanted
            or RELEASE_DEPENDENT_KEYS.fullmatch(key)
            or is_configured
        ):
            continue
        shown = redact.unit_value(key, value)
        hint = _keep_unit_key_hint(config, section, key, value)
        if re.search(r"\bETCD_|/etcd +-", value):
            hint = "to keep it, add its settings to cluster.settings"
        yield f"etcd.service has {key}={shown}, {REMOVAL_NOTICE}", hint


def _keep_unit_key_hint(config: Config, section: str, key: str, value: str) -> str:
    setting = f"cluster.unit.{section}.{key}"
    # A key can occur several times, and `inv config` would replace the other values.
    may_repeat = key in config.cluster.unit.get(section, {})
    may_repeat |= key.startswith(("Exec", "Env"))
    if may_repeat or redact.unit_value(key, value) != value:
        return f"to keep it, add it to {setting}"
    return f"to keep it: `inv config {shlex.join([setting, value])}`"
