"""The Reporter's output: one line per item, with the hosts that it applies to."""

import json
import os
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
from invoke.exceptions import Exit

from etcdops import program_name
from etcdops.cli.task import error_boundary
from etcdops.errors import (
    HostError,
    HostsFailed,
    NeedsAttention,
    OpsError,
    Refused,
    Unhealthy,
    UsageError,
)
from etcdops.output import (
    Reporter,
    error_lines,
    format_size,
    group_by_line,
    ignore_write_errors,
    one_line,
)
from etcdops.remote.runs.run import Run
from tests.support.fakes.clock import FakeClock

GROUPED: dict[str, tuple[dict[str, list[str]], list[str]]] = {
    "nothing": ({}, []),
    "hosts without lines": ({"a": [], "b": []}, []),
    "one host": ({"a": ["x", "y"]}, ["a  x", "a  y"]),
    "shared by all": ({"a": ["x"], "b": ["x"], "c": ["x"]}, ["a b c  x"]),
    "shared by some": (
        {"a": ["x", "z"], "b": ["x", "y", "z"]},
        ["a b  x", "a b  z", "b    y"],
    ),
    "each its own": ({"etcd01": ["x"], "etcd2": ["y"]}, ["etcd01  x", "etcd2   y"]),
}


@pytest.mark.parametrize(("by_host", "lines"), GROUPED.values(), ids=GROUPED.keys())
def test_lines_are_grouped_by_host(
    by_host: dict[str, list[str]], lines: list[str]
) -> None:
    assert group_by_line(by_host) == lines


FIRST = HostError("cannot be reached", host="etcd01", hint="is it up?")
SECOND = HostError("sudo asks for a password", host="etcd02")

ERRORS: dict[str, tuple[OpsError, list[str]]] = {
    "message": (OpsError("no archive"), ["error: no archive"]),
    "hint": (OpsError("no archive", hint="give one"), ["error: no archive; give one"]),
    "host": (FIRST, ["error: etcd01: cannot be reached; is it up?"]),
    "no message": (OpsError(""), ["error: "]),
    "usage": (
        UsageError("unknown task", hint="inv --list"),
        ["error: unknown task; inv --list"],
    ),
    "unhealthy": (Unhealthy("no leader"), ["error: no leader"]),
    "only warnings": (NeedsAttention("slow disk"), ["warning: slow disk"]),
    "what would command the terminal": (
        OpsError("a\x1b[2Jb\u2028c\udcff"),
        ["error: a\\x1b[2Jb\\u2028c\\xff"],
    ),
    "several lines, as of a configuration": (
        UsageError("c.yaml:1: a\nc.yaml:2: b", hint="see docs"),
        ["error: c.yaml:1: a", "error: c.yaml:2: b; see docs"],
    ),
    "refused": (
        Refused("not confirmed", hint="--yes", kind="not-confirmed"),
        ["refused: not confirmed; --yes"],
    ),
    "refused, with every reason": (
        Refused(
            "nothing was changed",
            reasons=[
                Refused("no room", host="etcd01", hint="free some", kind="no-space"),
                Refused("two clusters", hint="stop one", kind="different-clusters"),
            ],
            kind="summary",
        ),
        [
            "refused: etcd01: no room; free some",
            "refused: two clusters; stop one",
            "refused: nothing was changed",
        ],
    ),
    "the same on several hosts": (
        Refused(
            "nothing was changed",
            reasons=[
                Refused("no room", host="etcd01", hint="free some", kind="no-space"),
                Refused("runs plain", host="etcd02", hint="tls", kind="other-tls-mode"),
                Refused("no room", host="etcd03", hint="free some", kind="no-space"),
                Refused("no room", host="etcd02", hint="mount some", kind="no-space"),
            ],
            kind="summary",
        ),
        [
            "refused: etcd01, etcd03: no room; free some",
            "refused: etcd02: runs plain; tls",
            "refused: etcd02: no room; mount some",
            "refused: nothing was changed",
        ],
    ),
    "the same failure on several hosts": (
        HostsFailed([SECOND, HostError("sudo asks for a password", host="etcd03")]),
        ["error: etcd02, etcd03: sudo asks for a password"],
    ),
    "some hosts": (
        HostsFailed([FIRST, SECOND]),
        [
            "error: etcd01: cannot be reached; is it up?",
            "error: etcd02: sudo asks for a password",
        ],
    ),
    "some hosts, and what to do about all": (
        HostsFailed([FIRST, SECOND], hint="inv status"),
        [
            "error: etcd01: cannot be reached; is it up?",
            "error: etcd02: sudo asks for a password",
            "error: 2 hosts failed; inv status",
        ],
    ),
    "one host, and what to do": (
        HostsFailed([SECOND], hint="inv status"),
        ["error: etcd02: sudo asks for a password", "error: 1 host failed; inv status"],
    ),
}


@pytest.mark.parametrize(("error", "lines"), ERRORS.values(), ids=ERRORS.keys())
def test_error_lines(error: OpsError, lines: list[str]) -> None:
    assert error_lines(error) == lines


def test_progress_goes_to_stderr_and_results_to_stdout(
    capsys: pytest.CaptureFixture[str],
) -> None:
    ui = Reporter()
    ui.step("Look")
    ui.line("detail")
    ui.changes("Change", {"a": ["x"], "b": ["x"], "c": []})
    ui.changes("Change", {"a": []})
    ui.warn("late")
    ui.error(Unhealthy("no leader"))
    ui.result("done")
    seen = capsys.readouterr()
    assert seen.err.splitlines() == [
        "==> Look",
        "    detail",
        "==> Change a, b",
        "    a b  x",
        "warning: late",
        "error: no leader",
    ]
    assert seen.out == "done\n"


def test_json_is_the_only_thing_on_stdout(capsys: pytest.CaptureFixture[str]) -> None:
    ui = Reporter()
    ui.step("Look")
    with ui.transfer("send") as progress:
        progress("a", 10 << 20, 10 << 20)
    ui.json({"names": ["b", "a"], "text": "ü"})
    assert json.loads(capsys.readouterr().out) == {"names": ["b", "a"], "text": "ü"}


def test_long_transfer_is_reported_periodically(
    capsys: pytest.CaptureFixture[str], clock: FakeClock
) -> None:
    with Reporter().transfer("fetch from") as progress:
        for part, seconds in enumerate((0, 9, 11, 12, 22)):
            clock.now = seconds
            progress("etcd01", part << 20, 8 << 20)
    assert capsys.readouterr().err.splitlines() == [
        "    fetch from etcd01: 2.0 MiB of 8.0 MiB, 186 KiB/s, 33 s left",
        "    fetch from etcd01: 4.0 MiB of 8.0 MiB, 186 KiB/s, 22 s left",
    ]


def test_wait_is_reported_only_if_it_is_long(
    capsys: pytest.CaptureFixture[str],
) -> None:
    ui, told = Reporter(), threading.Event()
    ui.on_line = lambda text: told.set()
    with ui.line_after(60, "too early"):
        pass
    with ui.line_after(0, "waiting"):
        assert told.wait(10)
    assert "too early" not in capsys.readouterr().err


def without_a_reader() -> int:
    read, write = os.pipe()
    os.close(read)
    return write


def without_a_terminal() -> int:
    master, slave = os.openpty()
    os.close(master)
    return slave


GONE = {
    "the reader has gone": without_a_reader,
    "the terminal has gone": without_a_terminal,
    "the disk is full": lambda: os.open("/dev/full", os.O_WRONLY),
}


@pytest.mark.linux
@pytest.mark.parametrize("gone", GONE.values(), ids=GONE.keys())
@pytest.mark.parametrize("name", ["stdout", "stderr"])
def test_mutating_run_continues_when_output_is_unwritable(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    name: str,
    gone: Callable[[], int],
) -> None:
    """The other stream and the run record still receive their output."""
    ui, heard = Reporter(), list[str]()
    ui.on_line = heard.append
    with open(gone(), "w", encoding="utf-8") as stream:
        monkeypatch.setattr(f"sys.{name}", stream)
        with ignore_write_errors():
            for _ in range(2):
                ui.step("Look")
                ui.table(["member"], [["etcd01"]])
                ui.json({})
                ui.result("done")
                ui.error(Unhealthy("no leader"))
        assert os.readlink(f"/proc/self/fd/{stream.fileno()}") == os.devnull
        stream.write("what is written past it")
    assert heard == 2 * ["==> Look", "done", "error: no leader"]
    seen = capsys.readouterr()
    if name == "stdout":
        assert (
            seen.err.splitlines() == 2 * ["==> Look", "error: no leader"]
            and not seen.out
        )
    else:
        assert seen.out.splitlines()[-2:] == ["{}", "done"] and not seen.err


def test_stream_closed_at_startup_is_tolerated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sys.stderr", None)
    with ignore_write_errors(), Reporter().transfer("send to") as progress:
        progress("etcd01", 1, 1)
        Reporter().step("Look")


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        ("inv", "down; inv start, or inv -f FILE start"),
        ("etcdops", "down; etcdops start, or etcdops -f FILE start"),
    ],
)
def test_typed_program_name_is_used_in_messages_but_not_data(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    typed: str,
    shown: str,
) -> None:
    monkeypatch.setattr(program_name, "NAME", typed)
    ui = Reporter()
    ui.warn("down; inv start, or inv -f FILE start")
    ui.result("down; ./inv start, or inv -f FILE start")
    ui.data("/docs/how to inv start")
    out, err = capsys.readouterr()
    assert err == f"warning: {shown}\n"
    assert out == f"{shown}\n/docs/how to inv start\n"


def test_commands_in_messages_repeat_the_config_flag(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Without -f, the command in a hint would act on a different cluster."""
    monkeypatch.setattr(program_name, "NAME", "./inv")
    monkeypatch.setattr(program_name, "_options", [])
    program_name.remember_config("my clusters/b.yaml")
    Reporter().result(
        "inv stop ends it; to continue: ./inv -f 'my clusters/b.yaml' deploy; inv"
        " lab.up; inv --list"
    )
    assert (
        capsys.readouterr().out
        == "./inv -f 'my clusters/b.yaml' stop ends it; to continue: ./inv -f 'my"
        " clusters/b.yaml' deploy; ./inv lab.up; ./inv --list\n"
    )


@pytest.mark.parametrize(
    "key",
    ["docs/nope.md", "docs/runbook.md", "ask inv about", "a; inv stop", "a\ninv b"],
)
def test_typed_key_is_not_rewritten(monkeypatch: pytest.MonkeyPatch, key: str) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr(program_name, "_shortest_manual_path", lambda: "/manual")
    monkeypatch.setattr("sys.argv", ["inv", "del", f"--key={key}"])
    text = f"no key {one_line(key)}; inv keys; docs/keys.md"
    shown = f"no key {one_line(key)}; etcdops keys; /manual/keys.md"
    assert program_name.with_typed_name(text) == shown


@pytest.mark.parametrize(
    "words",
    ["get docs/runbook.md", "get 'ask inv about'", "keys --prefix=docs/runbook.md"],
)
def test_key_in_a_hint_is_not_rewritten(
    monkeypatch: pytest.MonkeyPatch, words: str
) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr(program_name, "_shortest_manual_path", lambda: "/manual")
    assert program_name.with_typed_name(f"inv {words}") == f"etcdops {words}"


def test_line_breaks_are_escaped_except_in_values(
    capsys: pytest.CaptureFixture[str],
) -> None:
    Reporter().data("by app\nline2")
    Reporter().data("a\nb", keep_line_breaks=True)
    assert capsys.readouterr().out.splitlines() == [r"by app\nline2", "a", "b"]


def test_permission_error_is_reported_with_a_hint(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(Exit) as caught, error_boundary(Run(Path("config.yaml"))):
        raise PermissionError(13, "Permission denied", "pki/ca-key.pem")
    assert caught.value.code == 1
    assert capsys.readouterr().err.startswith(
        "error: pki/ca-key.pem: Permission denied; run the same command as "
    )


@pytest.mark.parametrize(
    ("size", "text"),
    [
        (0, "0 B"),
        (1023, "1023 B"),
        (1024, "1 KiB"),
        (20_480, "20 KiB"),
        (4_299_161, "4.1 MiB"),
        (2 << 30, "2.0 GiB"),
        (3 << 39, "1.5 TiB"),
    ],
)
def test_format_size(size: int, text: str) -> None:
    assert format_size(size) == text
