"""No code discards one of our own errors without showing it to --echo."""

import ast
import re
from collections.abc import Collection, Iterator
from pathlib import Path

import pytest

PRODUCT = Path(__file__).parents[2] / "etcdops"


def names_in(*nodes: ast.AST) -> set[str]:
    return set(re.findall(r"\w+", " ".join(map(ast.unparse, nodes))))


def error_classes(trees: Collection[ast.Module]) -> set[str]:
    """Return the names of the classes with which code can catch an ``OpsError``."""
    classes = [
        (node.name, names_in(*node.bases))
        for tree in trees
        for node in tree.body
        if isinstance(node, ast.ClassDef)
    ]
    found = {"OpsError"}
    while more := {name for name, bases in classes if bases & found} - found:
        found |= more
    return found | {"Exception", "BaseException"}


def discarding_lines(tree: ast.Module, errors: set[str]) -> Iterator[int]:
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Name("suppress") | ast.Attribute(attr="suppress")):
                if names_in(*node.args) & errors:
                    yield node.lineno
            # ruff rejects a handler that names the error but does not use it.
            case ast.ExceptHandler(type=ast.expr() as caught, name=None):
                raises = any(isinstance(part, ast.Raise) for part in ast.walk(node))
                if names_in(caught) & errors and not raises:
                    yield node.lineno


def test_tolerated_errors_are_reported() -> None:
    """The decoders in formats/ are exempt: a damaged page is a result for them."""
    trees = {
        source.relative_to(PRODUCT): ast.parse(source.read_text())
        for source in sorted(PRODUCT.rglob("*.py"))
    }
    errors = error_classes(trees.values())
    assert "Unreachable" in errors
    places = [
        f"etcdops/{source}:{line}"
        for source, tree in trees.items()
        if source.parts[0] != "formats"
        for line in discarding_lines(tree, errors)
    ]
    assert not places, "use tolerate() or report_tolerated() from etcdops.tolerated"


@pytest.mark.parametrize(
    ("code", "lines"),
    [
        ("with suppress(OSError, OpsError): work()", [1]),
        ("with contextlib.suppress(errors.OpsError): work()", [1]),
        ("try: work()\nexcept (OSError, OpsError): pass", [2]),
        ("with suppress(KeyError), tolerate(OpsError): work()", []),
        ("try: work()\nexcept OpsError as error: report_tolerated(error)", []),
        ("try: work()\nexcept OpsError: undo(); raise", []),
    ],
)
def test_check_finds_only_discarded_errors(code: str, lines: list[int]) -> None:
    assert list(discarding_lines(ast.parse(code), {"OpsError"})) == lines
