"""Every table in the program shows its cells in full, at any terminal width."""

from __future__ import annotations

import ast
import importlib
from pathlib import Path

import pytest

from etcdops import program_name
from etcdops.output import table
from etcdops.output.markup import plain
from etcdops.output.terminal import TerminalInfo, width_of
from etcdops.paths import ROOT
from tests.terminal import visible_lines

NAME = "etcd-cluster-20261226T045831Z-r1798261075501609-0702"
COMMAND = "inv replace-member etcd03 --with=192.0.2.14"
ADVICE = f"its data is damaged, and etcd does not start with it; `{COMMAND}`; then wait"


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


@pytest.mark.parametrize("width", [60, 80, 120])
@pytest.mark.parametrize("columns", TABLES.values(), ids=TABLES.keys())
def test_no_cell_is_truncated(columns: list[str], width: int) -> None:
    """Give long cells to each column in turn, and then to all columns."""
    for long in [*({column} for column in columns), set(columns)]:
        rows = [
            [
                ADVICE
                if column in table.ADVICE
                else f"{NAME[-36:] if column in long else 'x'}{row}{number}."
                for number, column in enumerate(columns)
            ]
            for row in ("a", "字")
        ]
        lines = shown(columns, rows, width)
        assert max(map(width_of, lines)) <= width, lines
        words = " ".join(lines).split()
        for cell in (cell for row in rows for cell in row):
            assert set(plain(cell).replace(";", "").split()) <= set(words), lines
        if columns[-1] in table.ADVICE:
            assert [line.strip() for line in lines].count(COMMAND) == len(rows)
        for column in set(columns) - table.ADVICE:
            assert column in "\n".join(lines)


def test_special_column_names_match_the_real_tables() -> None:
    columns = {column for names in TABLES.values() for column in names}
    assert columns >= table.VERDICT_COLUMNS | table.COUNT_COLUMNS
    assert {names[-1] for names in TABLES.values()} >= table.ADVICE
    assert not table.ADVICE & {name for names in TABLES.values() for name in names[:-1]}


def test_overflowing_cells_move_below_their_row() -> None:
    columns = ["name", "age", "history", "revision", "keys"]
    assert shown(columns, [[NAME, "2 h", "", "1798261075501609", "10412"]], 60) == [
        "",
        f" {'name':52}  age",
        f" {57 * '─'}",
        f" {NAME}  2 h",
        "   revision: 1798261075501609   keys: 10,412",
        "",
    ]


def test_a_cell_that_is_wider_than_the_terminal_stays_on_one_line() -> None:
    lines = shown(["client", "command"], [[2 * NAME, 2 * COMMAND]], 60)
    assert lines[3:6] == [f" {2 * NAME}", "   command:", 2 * COMMAND]


@pytest.mark.parametrize("width", [60, 80, 120])
def test_a_table_without_a_header_is_broken_between_its_cells(width: int) -> None:
    revisions = "revision 1798261075501609 to 1798261075501700"
    rows = [
        ["2026-12-20 14:28 to 14:30", revisions, "by shop through m1", "changed /a"],
        [
            "",
            "revision 7",
            "by root through m2",
            "deleted 10,412 keys below /registry/",
        ],
    ]
    lines = table.without_header(rows, TerminalInfo(width))
    assert max(map(width_of, lines)) <= width
    for cell in (cell for row in rows for cell in row):
        assert any(cell in line for line in lines)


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
