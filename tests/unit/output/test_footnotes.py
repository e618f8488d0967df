from etcdops.errors import Reason
from etcdops.output.footnotes import Footnotes


def test_rows_with_the_same_hint_share_a_footnote() -> None:
    footnotes = Footnotes()
    slow = [Reason("slow", "use an SSD", host) for host in ("a", "b")]
    assert footnotes.cells([*slow, Reason("very slow", "use an SSD", "c")]) == [
        "a, b: slow [1]",
        "c: very slow [1]",
    ]
    assert footnotes.cells([Reason("stopped", "`inv start`")]) == ["stopped [2]"]
    assert footnotes.cells([Reason("lags", "use an SSD")]) == ["lags [1]"]
    assert list(footnotes) == ["[1] use an SSD", "[2] run: `inv start`"]


def test_hints_that_differ_only_in_the_member_share_their_prose() -> None:
    footnotes = Footnotes()
    reasons = [
        Reason("slow", f"use an SSD; then: `inv restart {host}`; see docs", host)
        for host in ("etcd01", "etcd02")
    ]
    assert footnotes.cells(reasons) == ["etcd01, etcd02: slow [1]"]
    assert list(footnotes) == [
        "[1] use an SSD; then: `inv restart etcd01`; `inv restart etcd02`; see docs"
    ]


def test_different_commands_keep_separate_footnotes() -> None:
    reasons = [
        Reason("down", "`inv start`", "etcd01"),
        Reason("down", "`inv replace-member etcd02`", "etcd02"),
    ]
    assert Footnotes().cells(reasons) == ["etcd01: down [1]", "etcd02: down [2]"]


def test_command_within_a_message_moves_to_the_footnote() -> None:
    footnotes = Footnotes()
    failed = Reason("failed; it is full; to fix it: `inv space`", "then `inv upkeep`")
    assert footnotes.cells([failed]) == ["failed; it is full [1]"]
    assert list(footnotes) == ["[1] to fix it: `inv space`; then `inv upkeep`"]


def test_text_without_advice_is_unchanged() -> None:
    footnotes = Footnotes()
    assert footnotes.cell("agrees; nothing differs") == "agrees; nothing differs"
    assert footnotes.cell("") == ""
    assert list(footnotes) == []
