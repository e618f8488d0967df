"""Find settings in config.yaml that have no effect, for deploy and doctor."""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from ipaddress import ip_network
from pathlib import Path

from etcdops import local_files, paths
from etcdops.config.settings import NEW_LIFETIME_HOURS, Config, MemberDefaults
from etcdops.errors import OpsError, Reason
from etcdops.output import format_duration
from etcdops.remote.cluster import auth_state
from etcdops.remote.firewall import ports
from etcdops.remote.firewall.rules import ANY_SOURCE, Firewall
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tolerated import tolerate

REMOVE_HINT = "remove it from config.yaml"
ONLY_WITH_TLS = re.compile(r"cipher-suites|tls-m..-version|.*-crl-file|.*-allowed-.*")
# Prints each line of the unit file that systemd reports as ignored.
IGNORED_LINES = r"""
systemd-analyze verify --man=no "$1" 2>&1 | sed -n "s|^$1:\([0-9]*\): .*gnor.*|\1|p" |
    while read -r number; do sed -n "${number}p" "$1"; done
"""


@dataclass(frozen=True)
class UnusedSetting:
    """A setting that has no effect, with the reason and a remedy.

    ``needs_attention`` means that the operator probably relies on the missing behavior.
    """

    key: str
    why: str
    hint: str = REMOVE_HINT
    host: str = ""
    needs_attention: bool = False

    @property
    def reason(self) -> Reason:
        return Reason(f"{self.key} has no effect: {self.why}", self.hint, self.host)


def find(run: Run, facts: Facts) -> list[UnusedSetting]:
    """Return all settings that have no effect.

    Additional queries are sent to the hosts only for settings present in config.yaml.
    """
    config = run.config
    unused = [
        *unused_in_config(config),
        *unused_on_hosts(config, facts),
        *unused_on_control_machine(config),
        *unused_templates(config),
    ]
    if config.firewall:
        for name, host in ports.read_firewalls(run, facts).items():
            unused += unused_in_firewall(config, name, host.firewall)
    if config.cluster.unit:
        results = run.fleet.try_all(
            lambda host: host.run(IGNORED_LINES, paths.UNIT), facts
        )
        unused += unused_in_unit(config, results.map(lambda result: result.stdout))
    serving = [name for name, fact in facts.items() if fact.view.has_quorum]
    if config.auth.user and serving:
        with tolerate(OpsError):  # an unresponsive member is reported elsewhere
            if not auth_state.is_on(run.only(serving[:1])):
                why = "authentication is off"
                unused.append(UnusedSetting("auth.user", why, "`inv auth-enable`"))
    return unused


def unused_templates(config: Config) -> Iterator[UnusedSetting]:
    """Yield the project's templates/ directory, unless the project is a clone.

    There are no overrides, because the unit contains guards that protect the data.
    """
    directory = config.path.parent
    is_clone = os.path.isdir(directory / "etcdops/cli")  # noqa: PTH112 - never raises
    if os.path.isdir(directory / "templates") and not is_clone:  # noqa: PTH112
        yield UnusedSetting(
            "templates/",
            "etcdops uses only its own templates",
            "in config.yaml, set cluster.unit for etcd.service, or cluster.settings"
            " for etcd.conf",
        )


def unused_in_config(config: Config) -> Iterator[UnusedSetting]:
    """Yield the settings that other settings override or make irrelevant."""
    cluster = config.cluster
    if not cluster.tls:
        given = config.pki.model_fields_set - {"dir"}
        # Every new file has this value, in case TLS is enabled later.
        if config.pki.leaf_lifetime == timedelta(hours=NEW_LIFETIME_HOURS):
            given.discard("leaf_lifetime")
        keys = [f"pki.{key}" for key in sorted(given)]
        for_tls = filter(ONLY_WITH_TLS.fullmatch, cluster.settings)
        keys += [f"cluster.settings.{name}" for name in for_tls]
        if any(member.names for member in config.members) and not config.firewall:
            keys.append("members[].names")
        for key in keys:
            yield UnusedSetting(
                key, "cluster.tls is false", f"`inv enable-tls`; or {REMOVE_HINT}"
            )
    for key in sorted(cluster.model_fields_set & MemberDefaults.model_fields.keys()):
        if all(getattr(member, key) is not None for member in config.members):
            yield UnusedSetting(f"cluster.{key}", "each member has its own")
    if "port" in config.ssh.model_fields_set and all(
        member.port for member in config.members
    ):
        yield UnusedSetting("ssh.port", "each member has its own")
    if "url" in config.release.model_fields_set and config.release.archive:
        yield UnusedSetting("release.url", "release.archive is used instead")
    if copy_of := config.copy_of:
        if copy_of.cluster == cluster.name:
            why = "it refers to this cluster itself"
            yield UnusedSetting(
                "copy_of", why, f"correct copy_of.cluster, or {REMOVE_HINT}"
            )
        elif "dir" in copy_of.model_fields_set and (copy_of.s3 or copy_of.sftp):
            store = "s3" if copy_of.s3 else "sftp"
            yield UnusedSetting("copy_of.dir", f"copy_of.{store} is used instead")
    pki = config.pki
    if "leaf_lifetime" in pki.model_fields_set and pki.leaf_lifetime > pki.ca_lifetime:
        why = "a certificate cannot outlive its CA, and pki.ca_lifetime is shorter"
        yield UnusedSetting("pki.leaf_lifetime", why, "correct one of them")
    for key in sorted(config.upkeep.model_fields_set & {"backup", "drill"}):
        if getattr(config.upkeep, key) < config.upkeep.every:
            why = f"upkeep runs only every {format_duration(config.upkeep.every)}"
            yield UnusedSetting(f"upkeep.{key}", why, "lower upkeep.every")


def unused_on_hosts(config: Config, facts: Facts) -> Iterator[UnusedSetting]:
    """Yield the settings for timers that are not installed on the hosts."""
    for name, fact in facts.items():
        if config.backup.schedule.model_fields_set and paths.BACKUP not in fact.paths:
            why = "its host has no backup timer"
            hint = f"`inv snapshot.schedule`; or {REMOVE_HINT}"
            yield UnusedSetting(
                "backup.schedule", why, hint, name, needs_attention=True
            )
        if config.monitoring.textfiles and paths.METRICS not in fact.paths:
            why = "its host exports no metrics"
            yield UnusedSetting(
                "monitoring.textfiles", why, "`inv export-metrics`", name
            )
    has_timers = any(paths.BACKUP in fact.paths for fact in facts.values())
    if config.notify and facts and not has_timers and not _runs_upkeep(config):
        why = "the hosts take no backups, and upkeep does not run on this machine"
        yield UnusedSetting(
            "notify", why, "`inv snapshot.schedule`; and `inv upkeep.schedule`"
        )


def unused_on_control_machine(config: Config) -> Iterator[UnusedSetting]:
    """Yield the settings that the control machine's timers and files do not reflect."""
    units = LocalUnits.of(config)
    schedule = "unless another machine does that: `inv upkeep.schedule`"
    if not _runs_upkeep(config):
        if config.upkeep.model_fields_set:
            yield UnusedSetting("upkeep", "it does not run on this machine", schedule)
        has_archiver = _exists(units.archiver) or ArchiverRecord.read(config)
        if config.backup.continuous and not has_archiver:
            why = "nothing on this machine archives the WAL"
            yield UnusedSetting("backup.continuous", why, schedule)
    if _is_missing_text(units.timer, f"Every {format_duration(config.upkeep.every)}:"):
        why = "the installed timer has a different interval"
        yield UnusedSetting(
            "upkeep.every", why, "`inv upkeep.schedule`", needs_attention=True
        )
    url = config.monitoring.runbook_url
    if url and _is_missing_text(config.resolve("monitoring/rules.yml"), f"{url}#"):
        why = "monitoring/rules.yml does not contain it"
        yield UnusedSetting("monitoring.runbook_url", why, "`inv monitoring`")
    if config.ssh.key and not _exists(config.resolve(config.ssh.key)):
        is_missing = local_files.is_missing(config.resolve(config.ssh.key))
        why = "there is no such file" if is_missing else "the file cannot be read"
        yield UnusedSetting("ssh.key", why, f"correct it, or {REMOVE_HINT}")


def _runs_upkeep(config: Config) -> bool:
    """Return whether upkeep has a timer here, has run from cron, or may run elsewhere.

    With backup.include_folder, a different machine may have this directory too.
    """
    if config.backup.include_folder:
        return True
    return _exists(LocalUnits.of(config).timer) or UpkeepRecord.read(config) is not None


def _exists(path: Path) -> bool:
    """Return whether ``path`` exists, without raising ``PermissionError``.

    ``local_files.exists`` raises it in a foreign directory, such as $HOME after su.
    """
    return os.access(path, os.F_OK)


def _is_missing_text(file: Path, text: str) -> bool:
    """Return whether ``file`` is readable and does not contain ``text``."""
    with suppress(OSError):
        return text.encode() not in file.read_bytes()
    return False


def unused_in_firewall(
    config: Config, name: str, firewall: Firewall | None
) -> Iterator[UnusedSetting]:
    assert config.firewall

    def unused(why: str, hint: str) -> UnusedSetting:
        return UnusedSetting("firewall.clients", why, hint, name, needs_attention=True)

    if firewall is None:
        yield unused("neither firewalld nor ufw is enabled", REMOVE_HINT)
        return
    port = config.member(name).client_endpoint.port
    clients = [*map(ip_network, config.firewall.clients)]
    everybody, _ = ANY_SOURCE
    allowed = firewall.without_managed_rules().allowed_sources(port)
    if everybody in allowed and everybody not in clients:
        yield unused(
            f"{firewall.name} appears to open port {port} to all addresses",
            "the setting restricts access only while the firewall is running and has"
            " no other rule for that port",
        )
    for client in clients:
        if client.version == 6 and not firewall.has_ipv6:
            yield unused(
                f"{firewall.name} cannot add a rule for {client}, because its IPv6"
                " support is off",
                "set IPV6=yes in /etc/default/ufw, then `ufw reload`; and `inv deploy`",
            )


def unused_in_unit(
    config: Config, ignored: Mapping[str, str]
) -> Iterator[UnusedSetting]:
    """Yield the ``cluster.unit`` settings that systemd ignores.

    ``ignored`` maps each host to the ignored lines of its unit file.
    """
    for name, lines in ignored.items():
        keys = {line.partition("=")[0] for line in lines.splitlines()}
        for section, settings in config.cluster.unit.items():
            for key in sorted(keys & settings.keys()):
                yield UnusedSetting(
                    f"cluster.unit.{section}.{key}",
                    "systemd does not accept this key or its value",
                    f"on the host, systemd-analyze verify {paths.SERVICE} shows the"
                    " reason",
                    name,
                    needs_attention=True,
                )
