"""Every table in the program has one line per row, and never truncates a word."""

import ast
import importlib
import re
from pathlib import Path

import pytest

from etcdops import program_name
from etcdops.errors import Reason
from etcdops.output import table
from etcdops.output.markup import plain
from etcdops.output.terminal import TerminalInfo, width_of
from etcdops.paths import ROOT
from tests.support.terminal import visible_lines

NAME = "etcd-cluster-20261226T045831Z-r1798261075501609-0702"
CAUSE = "its data is damaged (invalid checksum), and etcd does not start with it"

FLAGS = {"by": "namespace"}  # flag values that are used as column names


def tables_in(path: Path) -> dict[str, list[str]]:
    """Return the columns of each ``ui.table`` call in a file, keyed by location.

    This raises an error if it cannot determine the columns, so no table is skipped.
    """
    tree = ast.parse(path.read_text())
    nodes = list(ast.walk(tree))
    calls = {node.func: node for node in nodes if isinstance(node, ast.Call)}
    tables = {}
    for node in nodes:
        if not (isinstance(node, ast.Attribute) and node.attr == "table"):
            continue
        columns = calls[node].args[0]
        if isinstance(columns, ast.Name):
            assignments = [
                other
                for other in nodes
                if isinstance(other, ast.Assign)
                and ast.unparse(other.targets[0]) == columns.id
                and other.lineno < node.lineno
            ]
            columns = max(assignments, key=lambda other: other.lineno).value
        name = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        names = FLAGS | vars(importlib.import_module(name))
        tables[f"{name}:{len(tables)}"] = list(eval(ast.unparse(columns), names))
    return tables


TABLES = {
    place: columns
    for path in sorted((ROOT / "etcdops").rglob("*.py"))
    if ".table" in path.read_text()
    for place, columns in tables_in(path).items()
}


def shown(columns: list[str], rows: list[list[str]], width: int) -> list[str]:
    screen = TerminalInfo(width, has_colors=True)
    return visible_lines("\n".join(table.lay_out(columns, rows, screen)))


def columns_of(module: str) -> list[str]:
    return TABLES[f"etcdops.tasks.{module}:0"]


def header_of(lines: list[str]) -> list[str]:
    return re.split("  +", lines[1].strip())


MEMBER = "etcd-production-frankfurt-01"
IPV6 = "2001:db8:1234:5678:9abc:def0:1234:5678"
# A long but realistic cell for each column name. Other columns have short cells.
LONG_CELLS = {
    "file": f"members/{MEMBER}/client.pem",
    "run": "20261226T045831Z-snapshot.unschedule-1a2b",
    **dict.fromkeys(("member", "name", "host", "client", "raised by"), MEMBER),
    **dict.fromkeys(("client URLs", "peer URLs"), f"https://[{IPV6}]:2379"),
    **dict.fromkeys(("endpoint", "via"), IPV6),
    **dict.fromkeys(("id", "revision", "timeline"), "1798261075501609"),
    **dict.fromkeys(("prefix", "begins with", "who"), "/商店/订单/"),
    **dict.fromkeys(table.SUMMARIES, f"inv restore {NAME} --yes"),
    **dict.fromkeys(table.ADVICE, CAUSE),
}


@pytest.mark.parametrize("columns", TABLES.values(), ids=TABLES.keys())
def test_every_table_fits_80_columns_with_one_line_per_row(columns: list[str]) -> None:
    row = [LONG_CELLS.get(column, "12.3 MiB") for column in columns]
    lines = shown(columns, [row], 80)
    assert max(map(width_of, lines)) <= 80, lines
    (line,) = lines[3 : lines.index("", 3)]
    assert set(line.split()) <= {*" ".join(row).split(), table.ELLIPSIS, "see", "below"}
    assert set(header_of(lines)) >= {columns[0], *set(columns) - set(table.SECONDARY)}


@pytest.mark.parametrize("width", [0, 400])
@pytest.mark.parametrize("columns", TABLES.values(), ids=TABLES.keys())
def test_a_pipe_and_a_wide_terminal_get_every_cell(
    columns: list[str], width: int
) -> None:
    row = [LONG_CELLS.get(column, "x") for column in columns]
    lines = shown(columns, [row], width)
    assert header_of(lines) == columns
    assert lines[3].split() == " ".join(row).split()


def test_long_advice_is_printed_once_below_the_table():
    rows = [["a", "no", CAUSE], ["b", "no", "stopped"], ["c", "no", CAUSE]]
    assert shown(["member", "healthy", "reason"], rows, 41)[3:] == [
        " a       no       see below",
        " b       no       stopped",
        " c       no       see below",
        "",
        "a, c: its data is damaged (invalid",
        "  checksum), and etcd does not start with",
        "  it",
    ]


@pytest.mark.parametrize(
    ("later", "below"),
    [
        ([Reason(CAUSE, host="other")], [f"disk: {CAUSE};", r"  no\tleader"]),
        ([Reason(CAUSE, "a hint", "disk")], [r"disk: no\tleader"]),
        ([Reason(f"no\tleader; {CAUSE}")], []),
    ],
)
def test_advice_that_is_printed_later_is_not_repeated(later, below):
    rows = [["unseen", "disk", f"{CAUSE}; no\tleader"]]
    lines = table.lay_out(["state", "check", "reason"], rows, TerminalInfo(80), later)
    assert lines[5:] == below


@pytest.mark.parametrize("width", [5, 40, 77, 78, 79])
def test_advice_appears_in_full_exactly_once(width):
    lines = shown(["name", "reason"], [["a", CAUSE], ["b", ""]], width)
    assert lines[3:5] == [f" a     {CAUSE if width >= 78 else 'see below'}", " b"]
    assert " ".join(" ".join(lines).split()).count(CAUSE) == 1


@pytest.mark.parametrize("width", [40, 60, 80])
def test_moved_advice_wraps_but_its_command_does_not(width):
    command = "inv replace-member etcd03 --with=192.0.2.14"
    advice = f"{CAUSE}; `{command}`; then wait"
    row = [MEMBER, IPV6, "no", "", advice]
    lines = shown(columns_of("status.health"), [row], width)
    assert command in map(str.strip, lines)
    assert set(plain(advice).replace(";", "").split()) <= set(" ".join(lines).split())


def test_moved_advice_leaves_room_for_secondary_columns():
    rows = [["etcd01", "3.6.18", 2 * CAUSE], ["etcd02", "3.6.18", "10412 keys differ"]]
    assert shown(["member", "version", "errors"], rows, 80)[3:5] == [
        " etcd01  3.6.18   see below",
        " etcd02  3.6.18   10,412 keys differ",
    ]


def test_special_column_names_match_the_real_tables() -> None:
    columns = {column for names in TABLES.values() for column in names}
    assert columns >= table.VERDICT_COLUMNS | table.COUNT_COLUMNS
    assert columns | {"timeline"} >= set(table.SECONDARY)  # added after a restore
    assert {names[-1] for names in TABLES.values()} >= table.ADVICE | table.SUMMARIES
    assert not table.ADVICE & {name for names in TABLES.values() for name in names[:-1]}


@pytest.mark.parametrize(
    ("width", "header"),
    [
        (20, ["name"]),
        (73, ["name", "age", "keys"]),
        (75, ["name", "age", "history", "keys"]),
        (76, ["name", "age", "keys", "size"]),
        (80, ["name", "age", "keys", "size"]),
    ],
)
def test_secondary_columns_are_shown_in_order_of_usefulness(
    width: int, header: list[str]
) -> None:
    columns = columns_of("backup.list_backups")
    row = [NAME, "2 h", "5 min", "1798261075501609", "10412", "12.3 MiB", "3.6.18"]
    lines = shown(columns, [[*row, MEMBER, "no"]], width)
    assert header_of(lines) == header
    assert [line.split()[0] for line in lines[3:-1]] == [NAME]


def test_members_keeps_ids_and_long_names_rather_than_ipv6_urls() -> None:
    columns = columns_of("status.members")
    row = [LONG_CELLS.get(column, "never started") for column in columns]
    assert header_of(shown(columns, [row], 80)) == ["id", "name", "state"]


def test_status_shows_an_unreachable_host_on_one_line():
    error = "198.51.100.103:22: no answer within 10 s"
    rows = [
        ["etcd01", "leader", "yes", "3.6.18", "24 KiB (0 %)", "2", "0", "364 d", ""],
        ["etcd03", "unreachable", "no", "", "", "", "", "", error],
    ]
    unreachable, _ = shown(columns_of("status.status"), rows, 80)[3:-1]
    assert unreachable.endswith(error)


def test_history_omits_the_start_time_and_the_end_of_a_long_command() -> None:
    run = ["20261226T045831Z-1a2b", "2026-12-26 04:58:31", "anna@laptop", "9.1 s", "0"]
    rows = [[*run, f"inv restore {NAME} --yes"], [*run, "inv backup"]]
    assert shown(columns_of("status.history"), rows, 80)[1:-1] == [
        " run                    who          took   exit  command",
        f" {79 * '─'}",
        " 20261226T045831Z-1a2b  anna@laptop  9.1 s  0     inv restore ...",
        " 20261226T045831Z-1a2b  anna@laptop  9.1 s  0     inv backup",
    ]


CHANGE = [
    "2026-12-20 14:32",
    "revision 81240",
    "by root via etcd02",
    "deleted 10,412 keys below /school/pupil/",
]


@pytest.mark.parametrize(
    ("width", "shown"),
    [
        (0, [0, 1, 2, 3]),
        (120, [0, 1, 2, 3]),
        (80, [0, 2, 3]),
        (60, [0, 3]),
        (20, [0, 3]),
    ],
)
def test_table_without_a_header_omits_inner_columns_that_do_not_fit(
    width: int, shown: list[int]
) -> None:
    lines = table.without_header([CHANGE], TerminalInfo(width))
    assert lines == ["  ".join(CHANGE[index] for index in shown)]


STATES = [["ok", "a"], ["note", "b"], ["error", "c"], ["warning", "d"], ["error", "e"]]


def test_terminal_shows_problems_first_and_in_color() -> None:
    lines = table.lay_out(["state", "check"], STATES, TerminalInfo(80, has_colors=True))
    assert [line.split() for line in lines[3:-1]] == [
        ["\x1b[1;31merror\x1b[0m", "c"],
        ["\x1b[1;31merror\x1b[0m", "e"],
        ["\x1b[33mwarning\x1b[0m", "d"],
        ["note", "b"],
        ["\x1b[32mok\x1b[0m", "a"],
    ]


def test_a_pipe_gets_each_row_on_one_line_and_in_its_order() -> None:
    rows = [["ok", "10412", 500 * "x"], ["error", "", "[red]"]]
    assert table.lay_out(["state", "keys", "name"], rows, TerminalInfo()) == [
        516 * " ",
        f" state  keys   {'name':500} ",
        f" {514 * '─'} ",
        f" ok     10412  {500 * 'x'} ",
        f" error         {'[red]':500} ",
        516 * " ",
    ]


@pytest.mark.parametrize("width", [0, 80])
def test_user_text_is_escaped_and_not_rewritten(
    monkeypatch: pytest.MonkeyPatch, width: int
) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    row = ["app\nline2\x1b[2J", "ask inv about", "inv start"]
    text = "\n".join(shown(["client", "starts with", "reason"], [row], width))
    assert r"app\nline2\x1b[2J  ask inv about" in text
    assert "etcdops start" in text
