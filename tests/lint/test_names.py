"""Naming rules for the code in etcdops/."""

import ast
from collections import Counter
from pathlib import Path

import pytest

SOURCES = sorted((Path(__file__).parents[2] / "etcdops").rglob("*.py"))
# Names that are too vague or abbreviated.
EMPTY = {"each", "found", "cert", "tmp", "obj", "res", "val"}


@pytest.fixture(scope="module")
def trees() -> dict[Path, ast.Module]:
    return {source: ast.parse(source.read_text()) for source in SOURCES}


def test_no_two_classes_have_the_same_name(trees: dict[Path, ast.Module]) -> None:
    classes = Counter(
        node.name
        for tree in trees.values()
        for node in tree.body
        if isinstance(node, ast.ClassDef)
    )
    assert [name for name, number in classes.items() if number > 1] == [], (
        "rename one of the classes"
    )


def test_no_variable_has_a_vague_name(trees: dict[Path, ast.Module]) -> None:
    for source, tree in trees.items():
        names = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
        assert not names & EMPTY, f"in {source}, name the variable after its contents"


def test_no_parallel_assignment(trees: dict[Path, ast.Module]) -> None:
    """Reject ``a, b = x, y``."""
    places = [
        f"{source}:{node.lineno}"
        for source, tree in trees.items()
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign)
        and isinstance(node.targets[0], ast.Tuple)
        and isinstance(node.value, ast.Tuple)
    ]
    assert places == [], "use one assignment per line"
