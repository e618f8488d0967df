"""Splitting the slow tests into parts of limited duration."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dev import parts
from dev.parts import CRASH_MATRIX, MAX_PART_SECONDS, PARTS, Part
from dev.testing import IS_SLOW, WITH_SLOW_TESTS
from etcdops.errors import UsageError
from etcdops.paths import ROOT
from tests.support.collected_tests import collect

FOLDERS = [f"tests/{tier}" for tier in WITH_SLOW_TESTS]


@pytest.fixture(scope="module")
def slow() -> set[str]:
    return collect("-m", IS_SLOW, *FOLDERS)


@pytest.fixture(scope="module")
def packed(slow: set[str]) -> list[dict[str, int]]:
    return parts.pack(parts.seconds_of(slow), PARTS)


def test_every_slow_test_is_in_one_part(
    slow: set[str], packed: list[dict[str, int]]
) -> None:
    assert sorted(test for part in packed for test in part) == sorted(slow)


def test_no_other_tier_has_slow_tests() -> None:
    """No part would run them."""
    marks = IS_SLOW.strip("()").split(" or ")
    for file in (ROOT / "tests").rglob("test_*.py"):
        if file.relative_to(ROOT).parts[1] not in WITH_SLOW_TESTS:
            text = file.read_text()
            assert not any(f"pytest.mark.{mark}" in text for mark in marks), file


def test_no_part_is_too_long(packed: list[dict[str, int]]) -> None:
    longest = max(parts.duration(part) for part in packed)
    assert longest <= MAX_PART_SECONDS, "raise PARTS in dev/parts.py"


def test_crash_matrix_is_spread_over_the_parts(packed: list[dict[str, int]]) -> None:
    counts = [
        sum(parts.file_of(test) in CRASH_MATRIX for test in part) for part in packed
    ]
    assert max(counts) - min(counts) <= 1 <= max(counts)


def test_pytest_selects_the_part(packed: list[dict[str, int]]) -> None:
    assert collect(f"--part=2/{PARTS}", *FOLDERS) == set(packed[1])


def test_pytest_selects_one_case_of_each_function() -> None:
    (case,) = collect("--rotation=1", "tests/chaos/test_crash.py")
    assert case.endswith("[backup]")


def test_rotation_covers_every_function_and_eventually_every_case() -> None:
    tests = ["a::x", "a::y[1]", "a::y[2]", "b::y[1]", "b::y[2]", "b::y[[3]]"]
    assert [parts.one_case_each(tests, rotation) for rotation in range(3)] == [
        {"a::x", "a::y[1]", "b::y[1]"},
        {"a::x", "a::y[2]", "b::y[2]"},
        {"a::x", "a::y[1]", "b::y[[3]]"},
    ]


@given(
    st.dictionaries(
        st.builds("{}::{}".format, st.sampled_from("abc"), st.integers(0, 999)),
        st.integers(1, 99),
    ),
    st.integers(1, 5),
)
def test_each_test_is_in_one_part_and_the_parts_are_about_equal(
    seconds: dict[str, int], count: int
) -> None:
    dealt = parts.pack(seconds, count)
    assert sorted(test for part in dealt for test in part) == sorted(seconds)
    lengths = [sum(part.values()) for part in dealt]
    assert max(lengths) - min(lengths) <= parts.BUNDLE_SECONDS


def test_short_tests_of_a_file_stay_together() -> None:
    seconds = {"a::1": 5, "a::2": 5, "b::1": 7}
    assert parts.pack(seconds, 2) == [{"a::1": 5, "a::2": 5}, {"b::1": 7}]


def test_one_worker_runs_a_whole_file() -> None:
    assert parts.duration({"a::1": 50, "a::2": 50, "b::1": 1}) == 100
    assert parts.duration({"a::1": 9, "b::1": 8, "c::1": 7, "d::1": 6}) == 13


@pytest.mark.parametrize("text", ["0/8", "9/8", "2", "2/0", "a/b", "2/8 ", "-1/8"])
def test_invalid_part_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="there is no part"):
        Part.parse(text)
