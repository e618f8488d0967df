"""The fault matrix: every scenario has its tests, they are there, and none of chaos/ is
without a scenario."""

import ast
import re

from dev.testing import IS_SLOW
from etcdops.paths import ROOT
from tests.chaos.after_faults import STATES
from tests.chaos.matrix import MATRIX
from tests.support.collected_tests import collect

TESTS = ROOT / "tests"
NAMED = {test for scenario in MATRIX.values() for test in scenario.tests}


def named_in(file: str) -> set[str]:
    tree = ast.parse((TESTS / file).read_text())
    return {
        node.name
        for node in tree.body
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_")
    }


def test_every_scenario_has_tests() -> None:
    assert list(MATRIX) == list(range(1, 27)), "update tests/chaos/matrix.py"
    assert all(scenario.tests for scenario in MATRIX.values()), (
        "update tests/chaos/matrix.py"
    )


def test_they_are_there() -> None:
    for test in NAMED:
        match = re.fullmatch(r"(.*)::(\w+)(?:\[(.*)\])?", test)
        assert match, test
        file, name, id_ = match.groups()
        assert name in named_in(file), test
        assert (
            f'"{(id_ or "").replace("-", " ")}":' in (TESTS / file).read_text()
            or not id_
        ), test


def test_every_ci_run_proves_every_scenario() -> None:
    """At least one test of each: those that run in parts do not count."""
    files = sorted({f"tests/{test.partition('::')[0]}" for test in NAMED})
    collected = {
        test.removeprefix("tests/").replace(" ", "-")
        for test in collect("-m", f"not {IS_SLOW}", *files)
    }
    collected |= {test.partition("[")[0] for test in collected}
    assert [
        number
        for number, scenario in MATRIX.items()
        if not collected & set(scenario.tests)
    ] == [], "name a test without a slow mark in tests/chaos/matrix.py"


def test_those_of_chaos_stand_in_a_line() -> None:
    """Each that is about a fault of the cluster; the crash matrix and others have
    tables of their own."""
    for file in {
        test.partition("::")[0] for test in NAMED if test.startswith("chaos/")
    }:
        assert {f"{file}::{name}" for name in named_in(file)} <= NAMED, (
            "add the test to tests/chaos/matrix.py"
        )


def test_the_advice_of_status_is_followed_after_every_fault() -> None:
    assert {fault for state in STATES.values() for fault in state.faults} == {
        *MATRIX
    }, "add the fault to tests/chaos/after_faults.py"
