"""On a terminal, a command can be copied, and words are not broken."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator

import pytest

from etcdops import program_name
from etcdops.output.message import lay_out, split
from etcdops.output.screen import Screen
from etcdops.paths import ROOT

LONG = "inv restore-keys /registry/ --snapshot=prod-20261122T200000Z-r3051-4969"
LAID_OUT = {
    "no leader; inv status": ["no leader", "    inv status"],
    "unused; inv defrag gives it back": ["unused", "    inv defrag", "  gives it back"],
    "down; inv stop, then inv start": [
        "down",
        "    inv stop",
        "  then",
        "    inv start",
    ],
    "on its host: systemctl stop etcd; then again": [
        "on its host:",
        "    systemctl stop etcd",
        "  then again",
    ],
    "none; inv keys --prefix=user: lists them": [
        "none",
        "    inv keys --prefix=user:",
        "  lists them",
    ],
    "lost; inv get 'a; inv b shows' --revision=7": [
        "lost",
        "    inv get 'a; inv b shows' --revision=7",
    ],
    f"lost; {LONG}": ["lost", LONG],
    "inv recover was interrupted": ["inv recover was interrupted"],
    "the cluster prod will be down, for all its clients, until inv start": [
        "the cluster prod will be down, for all its clients, until",
        "  inv start",
    ],
    f"{55 * 'x'} 4.1 MiB": [55 * "x", "  4.1 MiB"],
    "revision 10412 deleted 10412 keys": ["revision 10412 deleted 10,412 keys"],
    "a b  write  /etc/etcd": ["a b  write  /etc/etcd"],
    "": [""],
}


@pytest.mark.parametrize(("text", "lines"), LAID_OUT.items())
def test_lay_out(text: str, lines: list[str]) -> None:
    assert lay_out(text, Screen(60)) == lines


def test_a_command_has_the_typed_name_and_a_colour(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr("sys.argv", ["etcdops", "restart", "first"])
    text = "stopped; inv status; to continue: etcdops restart first"
    assert lay_out(text, Screen(60, has_colours=True), "error: ") == [
        "error: stopped",
        "    \x1b[36metcdops status\x1b[0m",
        "  to continue:",
        "    \x1b[36metcdops restart first\x1b[0m",
    ]


def test_a_typed_key_is_no_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr("sys.argv", ["etcdops", "get", "a; inv stop"])
    assert lay_out("no key a; inv stop", Screen(60)) == ["no key a; inv stop"]


def messages() -> Iterator[str]:
    """The texts in the program, with X for each value, and without docstrings."""

    def texts(node: ast.AST) -> Iterator[str]:
        match node:
            case ast.Expr(value=ast.Constant()):
                pass
            case ast.Constant(value=str(text)):
                yield text
            case ast.JoinedStr(values=parts):
                yield "".join(
                    str(part.value) if isinstance(part, ast.Constant) else "X"
                    for part in parts
                )
            case _:
                for child in ast.iter_child_nodes(node):
                    yield from texts(child)

    for path in (ROOT / "etcdops").rglob("*.py"):
        yield from texts(ast.parse(path.read_text()))


# The plain words that our commands have after their task.
ARGUMENTS = {
    "all",
    "debug",
    "df",
    "exit",
    "false",
    "grep",
    "kill",
    "kubernetes",
    "latest",
    "ls",
}


def plain_words(command: str) -> set[str]:
    words = re.sub("'.*'|-f [^ ]+", "", command).split()[2:]
    return {word for word in words if word.isalpha() and word.islower()}


def test_no_command_takes_words_of_its_sentence() -> None:
    """For a new word, extend ARGUMENTS here, or a list in output/message.py."""
    commands = {
        piece.text
        for text in messages()
        if "inv " in text and "\n" not in text
        for piece in split(text)
        if piece.is_command and re.match("inv (?!etcdctl )", piece.text)
    }
    assert len(commands) > 100
    assert [command for command in commands if plain_words(command) - ARGUMENTS] == []
