"""Code shared by test files is defined once, in a module named after its subject."""

import ast
from collections import defaultdict
from functools import cache
from pathlib import Path

TESTS = Path(__file__).parents[1]


@cache
def imports_and_fixtures() -> list[tuple[str, ast.stmt]]:
    """Return every import and fixture under tests/, with its file and line."""
    return [
        (f"{source.relative_to(TESTS)}:{node.lineno}", node)
        for source in sorted(TESTS.rglob("*.py"))
        for node in ast.walk(ast.parse(source.read_text()))
        if isinstance(node, ast.stmt) and (imported(node) or fixture_body(node))
    ]


def imported(node: ast.stmt) -> list[str]:
    """Return the imported names, such as ``["tests.support.cluster.kept.fill"]``."""
    if isinstance(node, ast.ImportFrom):
        return [f"{node.module}.{alias.name}" for alias in node.names]
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    return []


def fixture_body(node: ast.stmt) -> list[str]:
    """Return a fixture's statements without the docstring, or [] for other nodes."""
    if not isinstance(node, ast.FunctionDef):
        return []
    if not any("fixture" in ast.unparse(mark) for mark in node.decorator_list):
        return []
    body = node.body[1:] if ast.get_docstring(node) else node.body
    return [ast.unparse(statement) for statement in body]


def test_nothing_is_imported_from_a_test_file() -> None:
    places = [
        f"{place}: {name}"
        for place, node in imports_and_fixtures()
        for name in imported(node)
        if name.startswith("tests.") and ".test_" in name
    ]
    assert not places, "move these to a module that is named by its subject"


def test_nothing_is_imported_from_a_conftest() -> None:
    places = [
        f"{place}: {name}"
        for place, node in imports_and_fixtures()
        for name in imported(node)
        if "conftest" in name.split(".")
    ]
    assert not places, "move these to a module, from which conftest.py can import them"


def test_top_of_unit_tier_has_no_helper_module() -> None:
    helpers = [
        source.name
        for source in sorted((TESTS / "unit").glob("*.py"))
        if source.name != "conftest.py" and not source.name.startswith("test_")
    ]
    assert not helpers, "move these to tests/support/"


def test_no_fixture_is_a_copy_of_another() -> None:
    """A single statement may be duplicated, since it is no longer than an import."""
    places = defaultdict(list)
    for place, node in imports_and_fixtures():
        body = fixture_body(node)
        if len(body) > 1:
            places[tuple(body)].append(place)
    copies = [equal for equal in places.values() if len(equal) > 1]
    assert not copies, "keep one of each, in a conftest.py"
