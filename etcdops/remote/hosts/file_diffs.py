"""Show the planned changes to the hosts' text files as unified diffs, for --diff.

A line is printed as it is only if it is known to come from etcdops itself. In any other
line, which may come from config.yaml, a manual edit or another tool, redact.py decides
on the value of a setting, and everything else is hidden.
"""

import difflib
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from etcdops import host_scripts, paths
from etcdops.config.keys import HIDDEN
from etcdops.config.settings import Config
from etcdops.remote.hosts import redact
from etcdops.remote.hosts.desired import CUSTOM_LINES_COMMENT
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.resources import Change, DataDirMount, File

ENVIRONMENT_FILES = (paths.CONF, paths.TRUST)
# These have the lines of cluster.unit.
ETCD_UNITS = (paths.UNIT, paths.GUARD)
# No other file is read or shown. In particular, none with a key or the notify secrets.
TEXT_FILES = (
    *ENVIRONMENT_FILES,
    *ETCD_UNITS,
    paths.MOUNT,
    paths.TIMES,
    paths.TIMES_SERVICE,
    paths.TIMES_TIMER,
    paths.BACKUP,
    paths.BACKUP_SERVICE,
    paths.BACKUP_TIMER,
    paths.NOTIFY_SERVICE,
    *paths.METRICS_FILES,
)
CONTEXT_LINES = 3
# Neither matches the padding at the end of a line of Base64, as in a pasted key.
VARIABLE = re.compile(r"([A-Za-z_]\w*)=([^=].*)")
# Its key is in mixed case, unlike a variable on the wrong line.
UNIT_SETTING = re.compile("([A-Z]+[a-z][A-Za-z]*)=([^=].*)")
UNIT_HASH = re.compile(r'(?<=^ETCDOPS_STARTED_WITH=)"\w+"$', re.MULTILINE)
UNIT_SECTION = re.compile(r"\[(Unit|Service|Install|Timer|Mount)\]")

READ_TEXT_FILES = f"""
for path in {" ".join(TEXT_FILES)}; do
    [ -f "$path" ] || continue
    content=$(base64 -w0 "$path") || exit
    report "content$tab$path" "$content"
done
"""
# The content of each of the ``TEXT_FILES`` that exists, by path.
CONTENTS = Probe(
    lambda report: report.texts("content"), host_scripts.COMMON.then(READ_TEXT_FILES)
)


@dataclass(frozen=True)
class FileDiff:
    """A change to one file that ``hosts`` have in common, without any secrets."""

    path: str
    hosts: Sequence[str]
    diff: str


@dataclass(frozen=True)
class _Rewrite:
    """The new content of a file on one host.

    Attributes:
        old: The current lines, or None if the file does not exist.
        shown: What to print for each old and new line.
    """

    path: str
    old: Sequence[str] | None
    new: Sequence[str]
    shown: Mapping[str, str]

    def hunks(self, context: int) -> list[str]:
        lines = difflib.unified_diff(self.old or [], self.new, n=context, lineterm="")
        return list(lines)[2:]  # without the names of the files

    @property
    def changed_lines(self) -> tuple[str, ...]:
        return tuple(line for line in self.hunks(0) if not line.startswith("@@"))

    def render(self, context: int) -> str:
        lines = [
            f"--- {'/dev/null' if self.old is None else self.path}",
            f"+++ {self.path}",
        ]
        for line in self.hunks(context):
            is_header = line.startswith("@@")
            lines.append(line if is_header else line[0] + self.shown[line[1:]])
        return "\n".join(lines) + "\n"


def find(
    config: Config, facts: Facts, changes: Mapping[str, Sequence[Change]]
) -> list[FileDiff]:
    """Return the diffs of ``changes``. The facts must include the probe ``CONTENTS``.

    Hosts share a diff if they gain and lose the same lines.
    """
    groups: dict[tuple[object, ...], dict[str, _Rewrite]] = {}
    for name, planned in changes.items():
        for rewrite in _rewrites(config, facts[name], planned):
            if changed := rewrite.changed_lines:
                groups.setdefault((rewrite.path, changed), {})[name] = rewrite
    return [_common_diff(rewrites) for rewrites in groups.values()]


def _common_diff(rewrites: Mapping[str, _Rewrite]) -> FileDiff:
    """Return the diff with as much context as the hosts have in common."""
    first, *others = rewrites.values()
    context = CONTEXT_LINES
    while context and any(
        other.hunks(context) != first.hunks(context) for other in others
    ):
        context -= 1
    return FileDiff(first.path, [*rewrites], first.render(context))


def _rewrites(
    config: Config, facts: HostFacts, changes: Sequence[Change]
) -> Iterator[_Rewrite]:
    contents = CONTENTS.of(facts.view)
    for change in changes:
        resource = change.resource
        path = resource.path
        if not isinstance(resource, File | DataDirMount) or path not in TEXT_FILES:
            continue
        if resource.content is None:  # it depends on a CA that does not exist yet
            continue
        if isinstance(resource, DataDirMount) and resource.directory == paths.STATE_DIR:
            continue  # needs no mount unit
        old = _lines(contents.get(path, ""))
        new = _lines(resource.content.decode())
        own = _own_lines(config, facts, path, old, new)
        shown = {line: _redacted(path, line, own) for line in (*old, *new)}
        # A continuation line may look like a harmless setting.
        for previous, line in pairwise(old):
            if previous.rstrip().endswith("\\") and line not in own:
                shown[line] = HIDDEN
        yield _Rewrite(path, old if path in contents else None, new, shown)


def _lines(text: str) -> list[str]:
    """Split ``text`` only at line feeds, which the lines keep.

    Mask the unit's hash, because its change only repeats the unit's own diff.
    """
    return re.findall(r".*\n|.+", UNIT_HASH.sub(HIDDEN, text))


def _own_lines(
    config: Config, facts: HostFacts, path: str, old: Sequence[str], new: Sequence[str]
) -> set[str]:
    """Return the lines that come from our templates and scripts, and have no secret."""
    if path in ENVIRONMENT_FILES:
        return {line for line in new if line.startswith("#")}
    if path in ETCD_UNITS:
        custom = {key for section in config.cluster.unit.values() for key in section}
        lines = {line for line in new if line.partition("=")[0] not in custom}
        return {*lines, CUSTOM_LINES_COMMENT}
    is_unedited = path in facts.paths and facts.paths[path].is_ours
    return {*new, *old} if is_unedited else {*new}


def _redacted(path: str, line: str, own: Collection[str]) -> str:
    text = line.strip()
    if line in own or not text or UNIT_SECTION.fullmatch(text):
        return line.removesuffix("\n")
    if path in ENVIRONMENT_FILES and (variable := VARIABLE.fullmatch(text)):
        return f"{variable[1]}={redact.variable_value(*variable.groups())}"
    if path.startswith(paths.UNITS) and (setting := UNIT_SETTING.fullmatch(text)):
        return f"{setting[1]}={redact.unit_value(*setting.groups())}"
    return f"# {HIDDEN}" if text.startswith("#") else HIDDEN
