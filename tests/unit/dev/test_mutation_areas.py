"""The configuration of dev.mutants, which CI does not run."""

import importlib
from operator import attrgetter

import pytest

from etcdops.paths import ROOT
from tests.mutants.area import AREAS, Area
from tests.mutants.messages import changes_only_a_message


@pytest.mark.parametrize("name", sorted(file.stem for file in AREAS.glob("*.toml")))
def test_area_names_existing_functions_and_tests(name: str) -> None:
    area = Area.load(name)
    for path, names in area.sources.items():
        module = importlib.import_module(".".join(path.with_suffix("").parts))
        assert all(attrgetter(function)(module) for function in names)
    for test in area.tests:
        file, _, function = test.partition("::")
        assert (ROOT / file).exists()
        assert not function or f"def {function}(" in (ROOT / file).read_text()


@pytest.mark.parametrize(
    ("before", "after", "is_wording"),
    [
        ("f('is damaged')", "f('XXis damagedXX')", True),
        ("f(f'{path} is damaged')", "f(None)", True),
        ("f(x, hint=HINT)", "f(x)", True),
        ("run.ui.warn(text)", "run.ui.warn(None)", True),
        ("reason = 'is damaged'", "reason = 'XXis damagedXX'", True),
        ("reason = 'is damaged'", "reason = None", False),
        ("run.ui.json(document)", "run.ui.json(None)", False),
        ("f('is damaged', kind='no-data')", "f('is damaged', kind=None)", False),
        ("f(f'{name}.db')", "f(None)", False),
        ("if x: ui.warn(text)", "if not x: ui.warn(text)", False),
    ],
)
def test_only_changes_of_wording_are_exempt(before, after, is_wording) -> None:
    assert changes_only_a_message(before, after) == is_wording
