"""Merging of reasons that share a message or a hint."""

from __future__ import annotations

from etcdops.errors import OpsError, Reason, reason_lines


def test_messages_with_the_same_hint_share_a_line_that_ends_with_it() -> None:
    reasons = [
        Reason("stopped", "`inv start`", "a"),
        Reason("full", "`inv space`", "b"),
        OpsError("crashed", hint="`inv start`", host="c"),
        Reason("stopped", "`inv start`", "d"),
    ]
    assert reason_lines(reasons) == [
        "a, d: stopped; c: crashed; `inv start`",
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
    assert reason_lines(reasons) == ["the CA differs; m1: expired; renew"]
