"""The lines of an error: its merged reasons, its details and its procedures."""

from etcdops.errors import OpsError, Reason, reason_lines
from etcdops.output import Reporter, error_lines


def test_messages_with_the_same_hint_are_listed_together_before_it() -> None:
    reasons = [
        Reason("stopped", "`inv start`", "a"),
        Reason("full", "`inv space`", "b"),
        OpsError("crashed", hint="`inv start`", host="c"),
        Reason("stopped", "`inv start`", "d"),
    ]
    assert reason_lines(reasons) == [
        "a, d: stopped",
        "c: crashed; `inv start`",
        "b: full; `inv space`",
    ]


def test_messages_without_a_hint_keep_their_own_lines_and_order() -> None:
    reasons = [
        Reason("lags", host="a"),
        Reason("stopped", "`inv start`", "b"),
        Reason("no leader"),
        Reason("lags", host="c"),
    ]
    assert reason_lines(reasons) == [
        "a, c: lags",
        "b: stopped; `inv start`",
        "no leader",
    ]


def test_reason_without_a_host_comes_before_those_that_share_its_hint() -> None:
    reasons = [Reason("expired", "renew", host="m1"), Reason("the CA differs", "renew")]
    assert reason_lines(reasons) == ["the CA differs", "m1: expired; renew"]


DETAILS = [Reason("stopped", host="a"), Reason("hung; wait", host="b")]


def test_details_get_a_line_each_and_end_the_message() -> None:
    error = OpsError("no quorum", details=iter(DETAILS), hint="retry")
    assert str(error) == "no quorum: a: stopped; b: hung; wait"
    assert error_lines(error) == [
        "error: a: stopped",
        "error: b: hung; wait",
        "error: no quorum; retry",
    ]


def test_procedures_are_numbered_after_the_details(capsys) -> None:
    error = OpsError(details=DETAILS)
    error.procedures = {"Either:": ["wait", "`inv start`"], "Or:": ["`inv recover`"]}
    Reporter().error(error)
    assert capsys.readouterr().err.splitlines() == [
        "error: a: stopped",
        "error: b: hung; wait",
        "Either:",
        "  1. wait",
        "  2. inv start",
        "Or:",
        "  1. inv recover",
    ]
