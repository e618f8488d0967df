"""Message layout on a terminal: commands can be copied, and words are not split."""

import pytest

from etcdops import program_name
from etcdops.output.message import lay_out, lay_out_step
from etcdops.output.terminal import TerminalInfo

LONG = "inv restore-keys /registry/ --snapshot=prod-20261122T200000Z-r3051-4969"
LAID_OUT = {
    "no leader; `inv status`": ["no leader", "  run:", "    inv status"],
    "unused; to reclaim it: `inv defrag`": [
        "unused",
        "  to reclaim it:",
        "    inv defrag",
    ],
    "down; `inv stop`; then `inv start`": [
        "down",
        "  run:",
        "    inv stop",
        "  then:",
        "    inv start",
    ],
    "DER; `mv a b`; `openssl x509`": [
        "DER",
        "  run:",
        "    mv a b",
        "    openssl x509",
    ],
    "on its host: `systemctl stop etcd`; then wait; or not": [
        "on its host:",
        "    systemctl stop etcd",
        "  then wait; or not",
    ],
    "none; to list them: `inv keys --prefix=user:`": [
        "none",
        "  to list them:",
        "    inv keys --prefix=user:",
    ],
    "lost; see `inv get 'a; `b`' --revision=7`": [
        "lost",
        "  see:",
        "    inv get 'a; `b`' --revision=7",
    ],
    f"lost; `{LONG}`": ["lost", "  run:", LONG],
    "a: down; b: hung": ["a: down; b: hung"],
    "down; otherwise: wait": ["down; otherwise: wait"],
    "`mkdir a`": ["mkdir a"],
    # Records of 0.2.0 have no markup.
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
    assert lay_out(text, TerminalInfo(60)) == lines


def test_command_is_colored_and_uses_the_typed_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr("sys.argv", ["etcdops", "restart", "first"])
    text = "stopped; `inv status`; continue with: `etcdops restart first`"
    assert lay_out(text, TerminalInfo(60, has_colors=True), "error: ") == [
        "error: stopped",
        "  run:",
        "    \x1b[36metcdops status\x1b[0m",
        "  continue with:",
        "    \x1b[36metcdops restart first\x1b[0m",
    ]


def test_typed_key_is_not_treated_as_a_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr("sys.argv", ["etcdops", "get", "a; `inv stop`"])
    assert lay_out("no key a; `inv stop`", TerminalInfo(60)) == ["no key a; `inv stop`"]


def test_command_without_a_statement_keeps_the_start_of_its_line() -> None:
    lines = lay_out("`inv space`", TerminalInfo(60), " NOSPACE  ", 10)
    assert lines == [" NOSPACE  run:", "            inv space"]


STEPS = {
    "`inv start`": ["  2. inv start"],
    "on a: `mount -a`": ["  2. on a: mount -a"],
    f"`{LONG}`": [f"  2. {LONG}"],
    f"{50 * 'x'} online": [f"  2. {50 * 'x'}", "     online"],
    f"{50 * 'x'}: `inv start`": [f"  2. {50 * 'x'}:", "       inv start"],
    "wait; then `inv start`": ["  2. wait", "     then:", "       inv start"],
}


@pytest.mark.parametrize(("text", "lines"), STEPS.items())
def test_step_is_wrapped_only_on_a_terminal(text: str, lines: list[str]) -> None:
    assert lay_out_step(2, text, TerminalInfo(60)) == lines
    assert lay_out_step(2, text, TerminalInfo(0)) == ["  2. " + text.replace("`", "")]
