"""The list of tests that the default run omits."""

import pytest

from etcdops.paths import ROOT
from tests.support.collected_tests import collect
from tests.support.exhaustive_plugin import LISTED, LISTED_PATHS


def test_every_listed_test_exists() -> None:
    for entry in LISTED:
        file, _, function = entry.partition("::")
        definition = f"def {function}(" if function else "def test_"
        is_defined = definition in (ROOT / file).read_text()
        assert is_defined, f"update {entry} in tests/exhaustive.txt"


def test_default_run_keeps_tests_of_every_package() -> None:
    files = set((ROOT / "tests/unit").rglob("test_*.py"))
    kept = files - LISTED_PATHS
    assert {file.parent for file in kept} == {file.parent for file in files}


@pytest.mark.exhaustive
def test_exhaustive_tier_runs_exactly_what_the_default_omits() -> None:
    directories = ["tests/lint", "tests/unit/output"]
    quick = collect("--quick", "-m", "not exhaustive", *directories)
    omitted = collect("-m", "exhaustive", *directories)
    assert omitted == collect(*directories) - quick
    assert "tests/lint/test_lint.py::test_code_passes_the_check[mypy]" in omitted
