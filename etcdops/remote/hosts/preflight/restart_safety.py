"""Whether each member would come back from a restart, as the same member with the same
data. `status` and `doctor` report what is wrong, and tasks refuse to restart then."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from posixpath import normpath

from etcdops import paths
from etcdops.errors import Reason, Refused
from etcdops.formats.etcd import flag_values
from etcdops.formats.etcd.flags import variable_of
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.why_down import DEPLOY, LOG_FILE, START, on_host
from etcdops.output import format_size
from etcdops.output.markup import first_remedy
from etcdops.remote.hosts import restart_state
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.restart_state import HARM, DangerousSetting, NextStart

LOOK_AGAIN = "`inv status`"
PORTS = ("client", "peer", "metrics")
PARTS = {
    "log": "write-ahead log",
    "database": "database",
    "snapshot": "raft snapshot (member/snap/*.snap)",
}


@dataclass(frozen=True)
class Risk:
    """What would go wrong at the next start of one member.

    ``deploy_mends``: a deploy removes the cause before it starts the member.
    """

    refusal: Refused
    deploy_mends: bool = False

    @property
    def reason(self) -> Reason:
        return Reason(self.refusal.message, self.refusal.hint, self.refusal.host)

    @property
    def endangers_data(self) -> bool:
        return self.refusal.kind != "would-not-start"


def risks(starts: Mapping[str, NextStart], total: int) -> Iterator[Risk]:
    """Those of all hosts that answer, in a cluster of ``total`` members. What endangers
    data comes first."""
    intact = sum(not start.lost for start in starts.values())
    for name, start in starts.items():
        yield from _dangerous_settings(name, start)
        yield from _other_folders(name, start)
        yield from _lost_files(name, start, _way_to_new_files(name, intact, total))
    for name, start in starts.items():
        for what, hint in _obstacles(name, start):
            message = f"would not come back from a restart: {what}"
            refusal = Refused(message, host=name, hint=hint, kind="would-not-start")
            yield Risk(refusal, deploy_mends=first_remedy(hint) == DEPLOY)


def of_hosts(facts: Facts, total: int = 0) -> list[Risk]:
    starts = {name: fact.next_start for name, fact in facts.items()}
    return [*risks(starts, total or len(facts))]


def unsafe_restart(
    facts: Facts, names: Collection[str], deployed: Collection[str] = ()
) -> Iterator[Refused]:
    """What forbids to restart ``names``: they would not come back, or the data of any
    member is in danger. ``deployed``: the hosts that get their files anew before."""
    for risk in _left(facts, deployed) if names else ():
        if risk.endangers_data or risk.refusal.host in names:
            yield risk.refusal


def data_in_danger(
    facts: Facts, names: Collection[str], deployed: Collection[str] = ()
) -> Iterator[Refused]:
    """What forbids to start or to stop ``names``."""
    for risk in _left(facts, deployed):
        if risk.endangers_data and risk.refusal.host in names:
            yield risk.refusal


def unsafe_reboot(facts: Facts, names: Collection[str]) -> Iterator[Refused]:
    yield from unsafe_restart(facts, names)
    for name in names:
        if facts[name].unit.enabled == "disabled":
            yield facts[name].refused(
                "would not come back from a reboot: its unit is disabled",
                START,
                kind="would-not-start",
            )


def dangerous_settings(facts: Facts, deployed: Collection[str]) -> Iterator[Refused]:
    """What forbids to give members new data: the next start would undo that."""
    for risk in _left(facts, deployed):
        if risk.refusal.kind == "dangerous-setting":
            yield risk.refusal


def _left(facts: Facts, deployed: Collection[str]) -> list[Risk]:
    return [
        risk
        for risk in of_hosts(facts)
        if not (risk.deploy_mends and risk.refusal.host in deployed)
    ]


def _dangerous_settings(name: str, start: NextStart) -> Iterator[Risk]:
    for setting in start.dangerous:
        source = setting.source
        refusal = Refused(
            f"do not start or restart it: with {setting.name} in {source}, it would"
            f" {HARM[setting.name]}",
            host=name,
            hint=_way_to_remove(setting),
            kind="dangerous-setting",
        )
        is_replaced = start.kind == "adopted" and source != restart_state.MANAGER
        yield Risk(refusal, is_replaced or source in {paths.CONF, paths.UNIT})


def _way_to_remove(setting: DangerousSetting) -> str:
    variable = variable_of(setting.name)
    reload = "systemctl daemon-reload"
    if setting.source == restart_state.CONTAINER or setting.source.startswith("/proc/"):
        return "take it out of the manifest or the command that starts the container"
    if setting.source == restart_state.MANAGER:
        return on_host(f"systemctl unset-environment {variable}", LOOK_AGAIN)
    if setting.source == restart_state.LOADED_UNIT:
        return on_host(reload, LOOK_AGAIN)
    spelled = variable if variable in setting.line else setting.name
    alone = rf"\s*(Environment=\W?)?{spelled}\W+\w+\W*"
    has_own_line = re.fullmatch(alone, setting.line)
    script = f"/{spelled}/d" if has_own_line else f"s/-*{spelled}[=[:alnum:]]*//"
    edit = shlex.join(["sed", "-i", script, setting.source])
    is_unit = "/systemd/" in setting.source
    return on_host(f"{edit} && {reload}" if is_unit else edit, LOOK_AGAIN)


def _other_folders(name: str, start: NextStart) -> Iterator[Risk]:
    """Somebody has changed data-dir or wal-dir on the host."""
    known = {
        "data-dir": {start.data_dir},
        "wal-dir": {start.wal_dir, paths.LINKED_WAL_DIR},
    }
    for setting, folders in known.items():
        folder = start.settings.get(setting)
        # an adopted unit may have a relative path, or a specifier such as %S
        if folder.startswith("/") and normpath(folder) not in folders:
            way = way_to_other_folder(setting)
            if start.has_second_wal:
                way = (
                    f"{start.data_dir} has a WAL, too: move the one that it no longer"
                    f" uses away; {way}"
                )
            refusal = Refused(
                f"do not start or restart it: {setting} was changed to {folder} on its"
                " host, where it may not find all that it has acknowledged",
                host=name,
                hint=way,
                kind="dangerous-setting",
            )
            yield Risk(refusal, deploy_mends=not start.has_second_wal)


def way_to_other_folder(setting: str) -> str:
    return (
        f"if its files were moved there, write {setting.replace('-', '_')} into"
        " config.yaml, as docs/config.md#a-disk-for-the-data says; then put the"
        f" setting back: {DEPLOY}"
    )


def _lost_files(name: str, start: NextStart, way: str) -> Iterator[Risk]:
    if start.lost:
        parts = " and ".join(PARTS[part] for part in start.lost)
        message = (
            f"do not stop or restart it, or reboot its host: a start would not find its"
            f" {parts} in {start.data_dir}, and only the running etcd has all its data"
        )
        hint = way if start.kind == "own" else "`inv backup`; then see docs/adopt.md"
        yield Risk(Refused(message, host=name, hint=hint, kind="files-lost"))


def _way_to_new_files(name: str, intact: int, total: int) -> str:
    if total == 1:
        return (
            "stop all writers; `inv backup`; then, losing any write after that backup:"
            " `inv restore latest`"
        )
    if intact < quorum(total):
        return (
            "`inv backup`; then, one member after the other:"
            f" `inv replace-member {name}`"
        )
    return f"`inv replace-member {name}`"


def _obstacles(name: str, start: NextStart) -> Iterator[tuple[str, str]]:
    """What would keep etcd from starting, and what helps."""
    put_back = f"to put it back: {DEPLOY}" if start.kind == "own" else "put it back"
    for path in start.missing:
        yield f"{path} is missing", put_back
    if start.is_masked:
        yield "its unit is masked", on_host("systemctl unmask etcd", DEPLOY)
    for path in start.denied[:1]:
        way = put_back
        if path.startswith(paths.STATE_DIR):
            folders = f"{paths.DATA_DIR}/ {paths.WAL_DIR}/"
            mend = f"chown -R etcd: {folders} && chmod -R u+rwX {folders}"
            way = on_host(mend, LOOK_AGAIN)
        if not start.read_only:
            yield f"its account may not use {path}", way
    if start.read_only:
        yield (
            f"{start.read_only} is read-only, as after errors of its disk",
            (
                "repair the disk, or use another host:"
                f" `inv replace-member {name} ADDRESS`"
            ),
        )
    full = [item for item in start.free_bytes.items() if item[1] < LOG_FILE]
    for folder, free in full[:1]:
        yield (
            f"{folder} has only {format_size(free)} left, or no inodes, and the next"
            " writes may stop it, too",
            "free some space there; to list old data: `inv snapshot.list --set-aside`",
        )
    if start.kind == "own" and start.running.values:
        yield from _wrong_settings(name, start)
        yield from _foreign_addresses(start)


def _foreign_addresses(start: NextStart) -> Iterator[tuple[str, str]]:
    """If the host has lost the address for the other members, it has moved, and the
    member is not healthy anyway."""
    urls = " ".join(start.settings.get(f"listen-{port}-urls") for port in PORTS)
    for address in start.foreign_addresses:
        at = f"//{address}:"
        if at in urls and at not in start.running.get("listen-peer-urls"):
            yield (
                f"it is to listen at {address}, which its host does not have",
                f"to write etcd.conf again: {DEPLOY}; if config.yaml has that address,"
                " correct it there first",
            )


def _wrong_settings(name: str, start: NextStart) -> Iterator[tuple[str, str]]:
    """Settings that were changed on the host since it has started."""
    way = f"to write etcd.conf again: {DEPLOY}"
    for setting in start.twice:
        yield (
            f"{setting} is both a flag and a variable, which etcd refuses",
            "take the flag out of its unit; to list the drop-ins: `inv doctor`",
        )
    for setting, value in start.settings.values.items():
        if value == start.running.get(setting):
            continue
        has_unit = flag_values.with_unit(setting, value) != value
        if has_unit or flag_values.wrong_value(setting, value):
            yield f"etcd does not accept {setting}={value}", way
        elif setting == "name" and value != name:
            yield f"it would have the name {value}", way
