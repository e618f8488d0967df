"""The settings in config.yaml that have no effect, for deploy and doctor."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from etcdops import paths
from etcdops.config.settings import Config, MemberDefaults
from etcdops.errors import OpsError, Reason
from etcdops.output import format_duration
from etcdops.remote.cluster import auth_state
from etcdops.remote.firewall import ports
from etcdops.remote.firewall.rules import EVERYBODY, Firewall
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.archiver_record import LastTry
from etcdops.remote.runs.local_units import Units
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import LastRun

REMOVE = "remove it from config.yaml"
ONLY_WITH_TLS = re.compile(r"cipher-suites|tls-m..-version|.*-crl-file|.*-allowed-.*")
# Prints each line of the unit about which systemd complains.
IGNORED_LINES = r"""
systemd-analyze verify --man=no "$1" 2>&1 | sed -n "s|^$1:\([0-9]*\): .*gnor.*|\1|p" |
    while read -r number; do sed -n "${number}p" "$1"; done
"""


@dataclass(frozen=True)
class Unused:
    """``needs_care``: the operator probably relies on something that is not there."""

    key: str
    why: str
    hint: str = REMOVE
    host: str = ""
    needs_care: bool = False

    @property
    def reason(self) -> Reason:
        return Reason(f"{self.key} has no effect: {self.why}", self.hint, self.host)


def find(run: Run, facts: Facts) -> list[Unused]:
    """Asks the hosts only about settings that config.yaml has."""
    config = run.config
    unused = [*in_file(config), *on_hosts(config, facts), *on_this_machine(config)]
    if config.firewall:
        for name, host in ports.read_firewalls(run, facts).items():
            unused += in_firewall(config, name, host.firewall)
    if config.cluster.unit:
        answers = run.fleet.try_all(
            lambda host: host.run(IGNORED_LINES, paths.UNIT), facts
        )
        unused += in_unit(config, answers.map(lambda answer: answer.stdout))
    serving = [name for name, fact in facts.items() if fact.view.has_quorum]
    if config.auth.user and serving:
        with suppress(OpsError):  # a member that does not answer is reported anyway
            if not auth_state.is_on(run.only(serving[:1])):
                why = "authentication is off"
                unused.append(Unused("auth.user", why, "`inv auth-enable`"))
    return unused


def in_file(config: Config) -> Iterator[Unused]:
    """Settings that another one overrules."""
    cluster = config.cluster
    if not cluster.tls:
        keys = [f"pki.{key}" for key in sorted(config.pki.model_fields_set - {"dir"})]
        for_tls = filter(ONLY_WITH_TLS.fullmatch, cluster.settings)
        keys += [f"cluster.settings.{name}" for name in for_tls]
        if any(member.names for member in config.members) and not config.firewall:
            keys.append("members[].names")
        for key in keys:
            yield Unused(key, "cluster.tls is false", f"`inv enable-tls`; or {REMOVE}")
    for key in sorted(cluster.model_fields_set & MemberDefaults.model_fields.keys()):
        if all(getattr(member, key) is not None for member in config.members):
            yield Unused(f"cluster.{key}", "each member has its own")
    if "port" in config.ssh.model_fields_set and all(
        one.port for one in config.members
    ):
        yield Unused("ssh.port", "each member has its own")
    if "url" in config.release.model_fields_set and config.release.archive:
        yield Unused("release.url", "release.archive is used instead")
    if copy_of := config.copy_of:
        if copy_of.cluster == cluster.name:
            why = "it names this cluster itself"
            yield Unused("copy_of", why, f"correct copy_of.cluster, or {REMOVE}")
        elif "dir" in copy_of.model_fields_set and (copy_of.s3 or copy_of.sftp):
            store = "s3" if copy_of.s3 else "sftp"
            yield Unused("copy_of.dir", f"copy_of.{store} is used instead")
    pki = config.pki
    if "leaf_lifetime" in pki.model_fields_set and pki.leaf_lifetime > pki.ca_lifetime:
        why = "a certificate ends with its CA, and pki.ca_lifetime is shorter"
        yield Unused("pki.leaf_lifetime", why, "correct one of them")
    for key in sorted(config.upkeep.model_fields_set & {"backup", "drill"}):
        if getattr(config.upkeep, key) < config.upkeep.every:
            why = f"upkeep runs only every {format_duration(config.upkeep.every)}"
            yield Unused(f"upkeep.{key}", why, "lower upkeep.every")


def on_hosts(config: Config, facts: Facts) -> Iterator[Unused]:
    """Settings for timers that the hosts do not have."""
    for name, fact in facts.items():
        if config.backup.schedule.model_fields_set and paths.BACKUP not in fact.paths:
            why = "its host has no timer for backups"
            hint = f"`inv snapshot.schedule`; or {REMOVE}"
            yield Unused("backup.schedule", why, hint, name, needs_care=True)
        if config.monitoring.textfiles and paths.METRICS not in fact.paths:
            why = "its host exports no metrics"
            yield Unused("monitoring.textfiles", why, "`inv export-metrics`", name)
    has_timers = any(paths.BACKUP in fact.paths for fact in facts.values())
    if config.notify and facts and not has_timers and not _runs_upkeep(config):
        why = "the hosts make no backups, and upkeep does not run on this machine"
        yield Unused(
            "notify", why, "`inv snapshot.schedule`; and `inv upkeep.schedule`"
        )


def on_this_machine(config: Config) -> Iterator[Unused]:
    """Settings for timers and files that the control machine does not have."""
    units = Units.of(config)
    schedule = "unless another machine does that: `inv upkeep.schedule`"
    if not _runs_upkeep(config):
        if config.upkeep.model_fields_set:
            yield Unused("upkeep", "it does not run on this machine", schedule)
        has_archiver = _exists(units.archiver) or LastTry.read(config)
        if config.backup.continuous and not has_archiver:
            why = "nothing on this machine archives the WAL"
            yield Unused("backup.continuous", why, schedule)
    if _lacks(units.timer, f"Every {format_duration(config.upkeep.every)}:"):
        why = "the timer has another interval"
        yield Unused("upkeep.every", why, "`inv upkeep.schedule`", needs_care=True)
    url = config.monitoring.runbook_url
    if url and _lacks(config.resolve("monitoring/rules.yml"), f"{url}#"):
        why = "monitoring/rules.yml does not have it"
        yield Unused("monitoring.runbook_url", why, "`inv monitoring`")
    if config.ssh.key and not _exists(config.resolve(config.ssh.key)):
        yield Unused("ssh.key", "there is no such file", f"correct it, or {REMOVE}")


def _runs_upkeep(config: Config) -> bool:
    """By its timer, or by other means, such as cron."""
    return _exists(Units.of(config).timer) or LastRun.read(config) is not None


def _exists(path: Path) -> bool:
    """``Path.exists`` raises in a folder of another user, such as $HOME after su."""
    return os.access(path, os.F_OK)


def _lacks(file: Path, text: str) -> bool:
    """False if the file cannot be read."""
    with suppress(OSError):
        return text.encode() not in file.read_bytes()
    return False


def in_firewall(
    config: Config, name: str, firewall: Firewall | None
) -> Iterator[Unused]:
    assert config.firewall

    def unused(why: str, hint: str) -> Unused:
        return Unused("firewall.clients", why, hint, name, needs_care=True)

    if firewall is None:
        yield unused("neither firewalld nor ufw is on", f"turn one on, or {REMOVE}")
        return
    port = config.member(name).for_clients.port
    clients = [*map(ip_network, config.firewall.clients)]
    everybody, _ = EVERYBODY
    if everybody in firewall.admitted(port) and everybody not in clients:
        yield unused(
            f"{firewall.name} seems to open port {port} to everybody",
            "start it if it is stopped, or remove the rule that opens the port",
        )
    for client in clients:
        if client.version == 6 and not firewall.has_ipv6:
            yield unused(
                f"{firewall.name} takes no rule for {client}, because its IPv6 is off",
                "set IPV6=yes in /etc/default/ufw, then `ufw reload`; and `inv deploy`",
            )


def in_unit(config: Config, ignored: Mapping[str, str]) -> Iterator[Unused]:
    """``ignored``: the lines of the unit that systemd ignores on each host."""
    for name, lines in ignored.items():
        keys = {line.partition("=")[0] for line in lines.splitlines()}
        for section, settings in config.cluster.unit.items():
            for key in sorted(keys & settings.keys()):
                yield Unused(
                    f"cluster.unit.{section}.{key}",
                    "systemd does not accept this key, or its value",
                    f"on the host, systemd-analyze verify {paths.SERVICE} says why",
                    name,
                    needs_care=True,
                )
