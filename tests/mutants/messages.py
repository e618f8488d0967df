"""Recognize mutants that change only the wording of a message, not a decision."""

import ast
import re
import textwrap

PROSE = re.compile(r"[A-Za-z]{2} [a-z]{2}")
# The reporter's other methods, such as json() and data(), print results.
REPORTER_CALL = re.compile(r"(?:.*\._?|_?)ui\.(?:heading|step|line|warn|result)")


def changes_only_a_message(before: str, after: str) -> bool:
    return _without_messages(before) == _without_messages(after)


def _without_messages(source: str) -> str:
    return ast.dump(_MessageRemover().visit(ast.parse(textwrap.dedent(source))))


class _MessageRemover(ast.NodeTransformer):
    """Replace prose with None, and drop hints and the arguments of ``ui`` calls."""

    def visit_Assign(self, node: ast.Assign) -> ast.AST:
        # Code may test whether a variable has a message, so None is not a rewording.
        if isinstance(node.value, ast.Constant) and node.value.value is None:
            return ast.Delete(node.targets)
        return self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> ast.AST:
        is_prose = isinstance(node.value, str) and PROSE.search(node.value)
        return ast.Constant(None) if is_prose else node

    def visit_JoinedStr(self, node: ast.JoinedStr) -> ast.AST:
        texts = [part.value for part in node.values if isinstance(part, ast.Constant)]
        return ast.Constant(None) if any(map(PROSE.search, texts)) else node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        if REPORTER_CALL.fullmatch(ast.unparse(node.func)):
            return node.func
        node.keywords = [keyword for keyword in node.keywords if keyword.arg != "hint"]
        return self.generic_visit(node)
