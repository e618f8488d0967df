"""The message fragments that tests on real hosts rely on (see support/phrases.py)."""

import ast
from collections.abc import Iterator
from pathlib import Path

from etcdops.paths import ROOT
from tests.support.phrases import literals, product_text


def marked_fragments(source: Path) -> Iterator[ast.Constant]:
    text = source.read_text()
    if "phrase(" not in text:
        return
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "phrase":
            fragments = list(literals(node.args[0]))
            assert fragments, f"{source}:{node.lineno}: phrase() needs a literal"
            yield from fragments


def test_product_contains_every_marked_phrase() -> None:
    missing = [
        f"{source.relative_to(ROOT)}:{fragment.lineno}: {fragment.value!r}"
        for source in sorted((ROOT / "tests").rglob("*.py"))
        for fragment in marked_fragments(source)
        if fragment.value.strip() not in product_text()
    ]
    assert missing == [], "update these phrase() calls to the current wording"
