"""Commands in messages are marked, and the program accepts every one of them."""

import ast
import re
import shlex
import sys
from contextlib import suppress
from itertools import product, takewhile

import pytest

from etcdops import program_name
from etcdops.errors import OpsError
from etcdops.output import error_lines, markup
from etcdops.output.markup import Clause
from etcdops.paths import ROOT
from tests.support.fakes.parse_only_cli import ParseOnlyInv

VALUE = "\N{OBJECT REPLACEMENT CHARACTER}"  # stands for an interpolated value
# These modules recognize commands instead of recommending them.
NO_MESSAGES = {"completion.py", "markup.py", "message.py", "program_name.py"}
# Unmarked strings with a command, which are not messages.
NOT_MESSAGES = {
    (  # the help text of a shared flag
        "Skip these members, such as etcd05, because their hosts are unreachable. Run"
        " inv deploy to update them when they are back."
    ),
    "here  inv backup",  # a line of a plan
    "only the backup from before: inv restore",  # the same, and a value in its JSON
    f"{VALUE}inv -f {VALUE} {VALUE}",  # a command that its callers mark
}
# Strings whose backticks are not markup.
OTHER_BACKTICKS = {
    " until `inv deploy` has taken it over",  # a comment in a file on the hosts
}
# Candidates for an interpolated value: an argument, optional flags, a task, or the
# first part of a task's name.
VALUES = ("1", "", "deploy", "enable", "add", "init")
INV = re.compile(rf"(?<![\w/.-])inv [a-z{VALUE}-]")


@pytest.mark.parametrize(
    ("message", "clauses"),
    [
        ("down; `inv start`", [("down", ""), ("", "inv start")]),
        ("to see it: `inv get 'a; `b`'`", [("to see it: ", "inv get 'a; `b`'")]),
        (
            """`inv get 'a'"'"'b'`; wait""",
            [("", """inv get 'a'"'"'b'"""), ("wait", "")],
        ),
        ("no key 'a; `inv stop`'", [("no key 'a; `inv stop`'", "")]),
        ("until `inv start` runs", [("until `inv start` runs", "")]),
    ],
)
def test_message_is_split_into_clauses(message, clauses):
    assert list(markup.clauses(message)) == [Clause(*clause) for clause in clauses]


@pytest.mark.parametrize(
    ("message", "plain"),
    [
        ("down; `inv start`", "down; inv start"),
        ("(`inv start`), then `a b`.", "(inv start), then a b."),
        ("no key '`id -u` b'", "no key '`id -u` b'"),
        ("unknown field `id`", "unknown field `id`"),
        ("/srv/a`id`b is missing", "/srv/a`id`b is missing"),
        ("sh: `x': not found; `inv start`", "sh: `x': not found; inv start"),
    ],
)
def test_plain_removes_only_our_backticks(message, plain):
    assert markup.plain(message) == plain


@pytest.mark.parametrize(
    "value", ["echo `date -u`", "mail -s 'a b' `cat to` now", "7d"]
)
def test_quoted_value_keeps_its_backticks(value):
    message = f"before: {markup.quoted(value)}"
    assert markup.plain(message) == message


def test_typed_backtick_does_not_protect_our_markup(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["inv", "get", "`"])
    assert markup.plain("no key `; see `inv keys`") == "no key `; see inv keys"


def test_line_break_in_an_argument_does_not_expose_the_markup():
    (line,) = error_lines(OpsError("no value", hint="`inv put 'a\nb' -`"))
    assert "`" not in markup.plain(line)


def string_literals(node):
    """Yield each string below ``node``, except for docstrings and help texts."""
    match node:
        case ast.Expr(value=ast.Constant()) | ast.keyword(arg="help"):
            pass
        case ast.Call(func=ast.Attribute(value=ast.Name(id="TaskHint")), args=args):
            label, command = args
            yield from string_literals(label)
            yield from (f"`{text}`" for text in string_literals(command))
        case ast.Constant(value=str(text)):
            yield re.sub(r"\{\w+\}", VALUE, text)  # a template for str.format()
        case ast.JoinedStr(values=parts):
            yield "".join(
                part.value if isinstance(part, ast.Constant) else VALUE
                for part in parts
            )
        case _:
            for child in ast.iter_child_nodes(node):
                yield from string_literals(child)


@pytest.fixture(scope="module")
def messages():
    paths = (ROOT / "etcdops").rglob("*.py")
    return {
        text.replace(f"`{VALUE}`", f"`{VALUE} {VALUE}`")  # a whole command
        for path in paths
        if path.name not in NO_MESSAGES
        for text in string_literals(ast.parse(path.read_text()))
        if "\n" not in text
    }


@pytest.fixture
def parses(monkeypatch, capsys):
    monkeypatch.setattr(program_name, "_options", [])

    def is_accepted(command):
        shell = shlex.shlex(command, posix=True, punctuation_chars="|<>&")
        shell.whitespace_split = True
        words = list(takewhile(lambda word: word.strip("|<>&") or not word, shell))
        monkeypatch.setattr(sys, "argv", words)
        with suppress(SystemExit):
            ParseOnlyInv(name="inv", binary="inv").run()
        return capsys.readouterr().err == ""

    def with_any_values(command):
        """Return whether the parser accepts it with some of the ``VALUES``."""
        command = re.sub(r"\bN\b|(?<=--lines=)VALUE", "1", command)
        command = command.replace("TASK", "restart")
        parts = command.split(VALUE)
        for values in product(VALUES, repeat=len(parts) - 1):
            filled = zip(parts, (*values, ""), strict=True)
            if is_accepted("".join(part + value for part, value in filled)):
                return True
        return False

    return with_any_values


def test_real_parser_accepts_every_marked_command(messages, parses):
    commands = {
        match["command"].removeprefix("sudo ").replace("etcdops ", "inv ", 1)
        for text in messages
        for match in re.finditer(markup.MARKED, text)
    }
    ours = {command for command in commands if command.startswith("inv ")}
    assert len(ours) > 200
    assert not parses("inv deploy repairs it")
    assert sorted(command for command in ours if not parses(command)) == []


def test_marked_command_ends_its_clause(messages):
    """Otherwise a terminal could not show it on a line of its own."""
    inline = [
        text
        for text in messages - OTHER_BACKTICKS
        for match in re.finditer(markup.MARKED, text)
        if text[match.end() :][:1] not in ("", ";", VALUE)
    ]
    assert inline == []


def test_no_sentence_has_an_unmarked_command(messages):
    """A string that starts with a command is exempt, as it may be marked elsewhere."""
    unmarked = {
        text for text in messages if INV.search(re.sub(markup.MARKED, "", text), 1)
    }
    assert unmarked == NOT_MESSAGES


def test_only_marked_commands_recommend_a_task() -> None:
    hint = "inv stop failed; try `inv snapshot.list`, then `inv restore x`; `kill 1`"
    assert markup.recommended_tasks(hint) == ["snapshot.list", "restore"]
