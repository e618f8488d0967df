"""The conditions under which dev.mutants fails."""

import pytest

from tests.mutants.verdict import complaints


@pytest.mark.parametrize(
    ("mutants", "survivors", "explained", "only", "expected"),
    [
        (10, ["a"], ["a"], "", []),
        (9, ["a"], ["a"], "", ["the tests catch less than 90 %"]),
        (10, ["a"], [], "", ["needs a test or a reason: a"]),
        (10, [], ["a"], "", ["needs no reason any more: a"]),
        (2, ["a"], ["a", "b"], "a", []),
        (0, [], [], "x", ["no function has a name that begins with 'x'"]),
    ],
)
def test_verdict_reports_low_scores_and_mismatched_explanations(
    mutants, survivors, explained, only, expected
):
    assert list(complaints(mutants, survivors, explained, only)) == expected
