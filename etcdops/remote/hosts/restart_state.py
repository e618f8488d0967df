"""What a member would find at its next start, beside what it runs with now.

next-start.sh reports it. preflight/restart_safety.py decides what is wrong with it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from etcdops import host_scripts
from etcdops.remote.hosts import effective_settings
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report, parse_conf

# The sources of settings that are no files
MANAGER = "the environment of systemd"
LOADED_UNIT = "the unit that systemd has loaded"
CONTAINER = "its container"

# The settings that endanger data, and what a member would do with each
DANGEROUS_EFFECTS = {
    "force-new-cluster": "throw out the other members, and lose their newest writes",
    "unsafe-no-fsync": "acknowledge writes that are not on its disk",
}
# One of them as a flag, a variable or a key, in a line that is no comment
DANGEROUS = re.compile(
    r"""(?ix) ^ (?!\s*(?:;|Description=)) [^#]*? (?<![$\w{]) (?:ETCD_)?
    (force[-_]new[-_]cluster | unsafe[-_]no[-_]fsync)
    # unless it is off, empty, or has the value of a variable
    (?! ["']? \s* [=:] \s* ["']? ( (false|f|0|no|off)\b | \$ | ["']?\s*(\#|$) ) )"""
)
NO_SETTINGS = EffectiveSettings({})


@dataclass(frozen=True)
class DangerousSetting:
    """``source``: a file, or one of the other sources. ``line``: of that file."""

    name: str
    source: str
    line: str = ""


@dataclass(frozen=True)
class RestartState:
    """Of a member that does not run, only the settings are known."""

    kind: str = "own"  # who runs it, as in member.sh
    data_dir: str = ""  # where etcdops knows its data to be
    wal_dir: str = ""
    running: EffectiveSettings = NO_SETTINGS
    settings: EffectiveSettings = NO_SETTINGS  # of the next start
    dangerous: tuple[DangerousSetting, ...] = ()
    twice: tuple[str, ...] = ()  # settings that are both a flag and a variable
    has_second_wal: bool = False  # in a folder that its settings name
    has_seen_files: bool = False  # that the process has open
    # what a start would not find of its data: log, database, snapshot
    lost: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()  # other things that it needs
    denied: tuple[str, ...] = ()  # files that its account may not use
    foreign_addresses: tuple[str, ...] = ()  # in its settings, and not of its host
    is_masked: bool = False
    read_only: str = ""  # a folder with its data
    free_bytes: Mapping[str, int] = field(default_factory=dict)  # by folder


def parse(report: Report) -> RestartState:
    rows = report.of_kind("start")
    known = dict(rows)
    texts = report.texts("next")

    def values_of(kind: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys(value for name, value in rows if name == kind))

    config = texts.get("config")
    unit = parse_conf(texts.get("unit", ""))
    command = texts.get("running_command", "").splitlines()
    variables = parse_conf(texts.get("running_variables", ""))
    running = _effective(command, variables, config)
    if unit:
        variables = _variables(unit, texts)
        command = _command(unit, variables)
    settings = _effective(command, variables, config)
    used = settings.values.values()
    absent = values_of("absent")
    directories = known.get("data_dir", ""), known.get("wal_dir", "")
    free_space = [_free_bytes(value) for name, value in rows if name == "room"]
    return RestartState(
        known.get("kind", "own"),
        *directories,
        running=running,
        settings=settings,
        dangerous=tuple(_dangerous(texts, settings)),
        twice=tuple(
            _set_as_flag_and_variable(command, variables)
            if unit and config is None
            else ()
        ),
        has_second_wal="second_log" in known,
        has_seen_files="seen" in known,
        lost=values_of("lost"),
        missing=(*values_of("missing"), *(path for path in absent if path in used)),
        denied=tuple(path for path in values_of("denied") if path not in absent),
        foreign_addresses=values_of("foreign"),
        is_masked=unit.get("LoadState") == "masked",
        read_only=known.get("read_only", ""),
        free_bytes=dict(zip(directories, free_space, strict=False)),
    )


NEXT_START = Probe(parse, host_scripts.NEXT_START)


def _variables(unit: Mapping[str, str], texts: Mapping[str, str]) -> dict[str, str]:
    """The environment that systemd would give to etcd. A later source wins."""
    unit_assignments: list[str] = []
    with suppress(ValueError):  # systemd has other rules for quotes than a shell
        unit_assignments = shlex.split(unit.get("Environment", ""))
    lines = [texts.get("manager", ""), *unit_assignments, texts.get("variables", "")]
    variables = parse_conf("\n".join(lines))
    return {name: value.strip().strip("'") for name, value in variables.items()}


def _command(unit: Mapping[str, str], variables: Mapping[str, str]) -> list[str]:
    """The words of ExecStart, which reads '{ path=... ; argv[]=etcd $FLAGS ; ... }'."""
    match = re.search(r"argv\[\]=(.*?) ; ", unit.get("ExecStart", ""))
    line = re.sub(
        r"\$\{?(\w+)\}?",
        lambda name: variables.get(name[1], ""),
        match[1] if match else "",
    )
    return [word.replace('"', "").replace("'", "") for word in line.split()]


def _effective(
    command: list[str], variables: Mapping[str, str], config: str | None
) -> EffectiveSettings:
    """None are known if a script starts etcd: it may set any."""
    if not command or command[0].rpartition("/")[2] != "etcd":
        return NO_SETTINGS
    given = effective_settings.read(command, variables, None)
    if not given.get("config-file"):
        return given
    return effective_settings.read(command, variables, config or "")


def _set_as_flag_and_variable(
    command: list[str], variables: Mapping[str, str]
) -> list[str]:
    as_flags = _effective(command, {}, None).values
    as_variables = _effective(command[:1], variables, None).values
    return [name for name in as_flags if name in as_variables]


def _dangerous(
    texts: Mapping[str, str], settings: EffectiveSettings
) -> list[DangerousSetting]:
    """A file counts even if systemd has not read it yet, or a script reads it."""
    lines = re.findall(r"(?m)^(.*?):(.*)$", texts.get("mentions", ""))
    lines += [(MANAGER, line) for line in texts.get("manager", "").splitlines()]
    written = [
        DangerousSetting(match[1].lower().replace("_", "-"), source, line)
        for source, line in lines
        if (match := DANGEROUS.match(line))
    ]
    rest = {*DANGEROUS_EFFECTS} - {setting.name for setting in written}
    source = LOADED_UNIT if "unit" in texts else CONTAINER
    return written + [
        DangerousSetting(name, source) for name in rest if settings.is_true(name)
    ]


def _free_bytes(stat_output: str) -> int:
    """``stat_output``: free blocks, their size, free inodes, and all inodes. Without a free
    inode no file can be made; some file systems do not count them."""
    blocks, size, free_inodes, inodes = map(int, stat_output.split())
    return blocks * size if free_inodes or not inodes else 0
