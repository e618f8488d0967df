"""The --help output of tasks."""

import re
import shlex
import sys

import pytest

import tasks
from etcdops import program_name
from etcdops.cli import help_text
from etcdops.cli.program import Inv
from tests.support.examples import examples
from tests.support.fakes.parse_only_cli import ParseOnlyInv


@pytest.mark.parametrize(
    ("task", "shown"),
    [
        ("restore-keys", "[--to=PREFIX]"),
        ("upgrade", "[VERSION]"),
        ("restore", "inv restore [BACKUP] [--at=TIME]"),
        ("snapshot.rebuild", "--to=FILE"),
        ("lab.up", "[--hosts=N]"),
    ],
)
def test_usage_shows_a_placeholder_for_each_value(
    task: str,
    shown: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(sys, "argv", ["inv", task, "--help"])
    with pytest.raises(SystemExit):
        Inv(name="inv", binary="inv").run(["inv", task, "--help"])
    assert shown in capsys.readouterr().out


def test_each_flag_has_one_name_and_the_kind_of_its_value(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["inv", "restart", "--help"])
    with pytest.raises(SystemExit):
        Inv(name="inv", binary="inv").run(["inv", "restart", "--help"])
    options = capsys.readouterr().out.partition("Options:")[2]
    assert re.findall(r"(?m)^  (-\S+(?:, -\S+)*)", options) == [
        "--member=MEMBER",
        "--dry-run",
        "--json",
        "--without=MEMBER",
        "--break-lock",
        "--canary",
        "--max-gap=SECONDS",
    ]


@pytest.mark.parametrize("task", sorted(tasks.ns.task_names))
def test_every_task_has_examples_that_parse(
    task: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def tasks_in(words: list[str]) -> list[str]:
        monkeypatch.setattr(sys, "argv", words)
        # The program remembers an example's -f, which must not leak into other tests.
        monkeypatch.setattr(program_name, "_options", [])
        program = ParseOnlyInv(name="inv", binary="inv")
        program.run()
        return [context.name for context in program.tasks]

    with pytest.raises(SystemExit):
        tasks_in(["inv", task, "--help"])
    commands = [
        shlex.split(re.sub(r"\\\n| < \S+", "", example), comments=True)
        for example in examples(capsys.readouterr().out)
    ]
    ours = [words for words in commands if words[0] != "etcdctl"]
    assert ours, "it has no example"
    assert ours[0][:2] == ["inv", task], "the first example is not of this task"
    for words in ours:
        assert tasks_in(words) == [words[3] if words[1] == "-f" else words[1]]


def test_page_is_rendered_without_breaking_commands() -> None:
    page = (
        "# Title\n\nSee [the **page**](a.md), run `inv start now`.\n\n"
        "| Text | Fix |\n|---|---|\n| a | b |\n| c | d |\n\n"
        "    inv a command that is longer than a line\n"
    )
    assert help_text.format_page(page, 26) == (
        "# Title\n\nSee the page (a.md), run\n`inv start now`.\n\n"
        "a\n    Fix: b\n\nc\n    Fix: d\n\n"
        "    inv a command that is longer than a line"
    )


def test_only_prose_links_to_other_pages_show_their_target() -> None:
    page = "[a\nb](c.md#d), [`status`](status.md), [e](#e), [f.md](f.md)"
    assert help_text.format_page(page, 80) == "a b (c.md#d), `status`, e, f.md"


def test_the_version_has_the_name_of_the_product(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit):
        Inv(name="../inv", version="7.8.9").run(["../inv", "--version"])
    assert capsys.readouterr().out == "etcdops 7.8.9\n"
