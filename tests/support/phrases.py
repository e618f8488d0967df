"""Fragments of our own messages that a test on real hosts has to match.

Such tests assert exit codes, refusal kinds, JSON and host state. A few also need a
message, for example to answer a prompt or to recognize a warning. Most of them run
rarely, so a reworded message would break one unnoticed, or turn a check for absent text
into a check that always passes. tests/lint/test_phrases.py therefore verifies in every
quick run that the product still contains each marked fragment.
"""

import ast
from collections.abc import Iterator
from functools import cache

from etcdops.paths import FILES, PACKAGE, TEMPLATES


def phrase(text: str) -> str:
    """Mark a string literal or f-string as a fragment of one of our messages."""
    return text


def literals(tree: ast.AST) -> Iterator[ast.Constant]:
    """Yield the string literals in ``tree`` other than docstrings.

    An f-string yields each of its constant parts.
    """
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        is_string = isinstance(node, ast.Constant) and isinstance(node.value, str)
        if is_string and node not in docstrings:
            yield node


@cache
def python_text() -> str:
    """Return the package's string literals, one per line and without command markup."""
    return "\n".join(
        literal.value.replace("`", "")
        for source in sorted(PACKAGE.rglob("*.py"))
        for literal in literals(ast.parse(source.read_text()))
    )


@cache
def product_text() -> str:
    """Return all text from which the product composes messages, including on hosts."""
    on_hosts = [*FILES.rglob("*.sh"), *TEMPLATES.rglob("*.j2")]
    return "\n".join([python_text(), *(path.read_text() for path in on_hosts)])
