"""The settings and files that a member would find at its next start.

They can differ from those of the running process. next-start.sh reports them, and
``preflight.restart_safety`` decides whether a restart is safe.
"""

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

# Descriptions of the sources of settings that are not files.
MANAGER = "the environment of systemd"
LOADED_UNIT = "the unit that systemd has loaded"
CONTAINER = "its container"

# The settings that endanger data, and what a member would do with each of them.
DANGEROUS_EFFECTS = {
    "force-new-cluster": "remove the other members and lose their newest writes",
    "unsafe-no-fsync": "acknowledge writes that are not on its disk",
}
# Matches one of these settings as a flag, variable or YAML key, outside a comment.
DANGEROUS = re.compile(
    r"""(?ix) ^ (?!\s*(?:;|Description=)) [^#]*? (?<![$\w{]) (?:ETCD_)?
    (force[-_]new[-_]cluster | unsafe[-_]no[-_]fsync)
    # unless it is off, empty, or has the value of a variable
    (?! ["']? \s* [=:] \s* ["']? ( (false|f|0|no|off)\b | \$ | ["']?\s*(\#|$) ) )"""
)
NO_SETTINGS = EffectiveSettings({})


@dataclass(frozen=True)
class DangerousSetting:
    """An occurrence of a setting that endangers data.

    Attributes:
        source: A file path, ``MANAGER``, ``LOADED_UNIT`` or ``CONTAINER``.
        line: The line that contains the setting, if known.
    """

    name: str
    source: str
    line: str = ""

    @property
    def consequence(self) -> str:
        """A clause that states what the member would do if it started."""
        effect = DANGEROUS_EFFECTS[self.name]
        return f"with {self.name} in {self.source}, it would {effect}"


@dataclass(frozen=True)
class RestartState:
    """What a member would find at its next start.

    For a stopped member, only the settings are known.
    """

    kind: str = "own"  # the runtime, as member.sh names it
    has_identity: bool = True  # a member has joined or was adopted on this host
    data_dir: str = ""  # where etcdops expects the data
    wal_dir: str = ""
    running: EffectiveSettings = NO_SETTINGS
    settings: EffectiveSettings = NO_SETTINGS  # for the next start
    dangerous: tuple[DangerousSetting, ...] = ()
    twice: tuple[str, ...] = ()  # settings given as both a flag and a variable
    second_wal: str = ""  # a WAL that its settings point to, in addition to ours
    is_overwritten: bool = False  # whether another tool has replaced our settings
    has_seen_files: bool = False  # whether its open files could be inspected
    # The parts of its data that a start would not find: "log", "database", "snapshot".
    lost: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()  # other missing files, or its missing account
    denied: tuple[str, ...] = ()  # files that its account cannot access
    foreign_addresses: tuple[str, ...] = ()  # in its settings but not on its host
    is_masked: bool = False
    read_only: str = ""  # a data or WAL directory that is read-only
    free_bytes: Mapping[str, int] = field(default_factory=dict)  # by directory

    @property
    def member_names(self) -> list[str]:
        """The members in its settings, if they are ours and therefore up to date."""
        if self.kind != "own" or self.is_overwritten or not self.has_identity:
            return []
        return re.findall("([^=,]+)=", self.settings.get("initial-cluster"))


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
    has_identity = "no_identity" not in known
    return RestartState(
        known.get("kind", "own"),
        has_identity,
        *directories,
        running=running,
        settings=settings,
        dangerous=tuple(_dangerous(texts, settings)),
        twice=tuple(
            _set_as_flag_and_variable(command, variables)
            if unit and config is None
            else ()
        ),
        second_wal=known.get("second_log", ""),
        is_overwritten=known.get("kind") == "own"
        and has_identity
        and "ETCDOPS_STARTED_WITH" not in variables,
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
    """Return the environment that systemd would give etcd; later sources win."""
    unit_assignments: list[str] = []
    with suppress(ValueError):  # systemd's quoting rules differ from a shell's
        unit_assignments = shlex.split(unit.get("Environment", ""))
    lines = [texts.get("manager", ""), *unit_assignments, texts.get("variables", "")]
    variables = parse_conf("\n".join(lines))
    return {name: value.strip().strip("'") for name, value in variables.items()}


def _command(unit: Mapping[str, str], variables: Mapping[str, str]) -> list[str]:
    """Return the argv of ``ExecStart``, with variables expanded.

    systemd shows the property as ``{ path=... ; argv[]=etcd $FLAGS ; ... }``.
    """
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
    """Return the effective settings of ``command``.

    If a wrapper script starts etcd, no settings are known, since it could set any.
    """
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
    """Return the occurrences of settings that endanger data.

    A file counts even if systemd has not loaded it yet or only a script reads it.
    """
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
    """Return the usable free space of a file system, in bytes.

    ``stat_output`` has the free blocks, block size, free inodes and total inodes. No
    file can be created without a free inode, so the result is then 0, unless the file
    system does not count inodes.
    """
    blocks, size, free_inodes, inodes = map(int, stat_output.split())
    return blocks * size if free_inodes or not inodes else 0
