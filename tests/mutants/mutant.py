"""Generate mutants with mutmut, and apply them to the running process."""

import importlib
import re
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import FunctionType

import libcst
from mutmut.mutation.file_mutation import create_mutations

from tests.mutants.messages import changes_only_a_message

DECORATOR = re.compile(r"^ *@[\w.]+$", re.MULTILINE)


@dataclass(frozen=True)
class Mutant:
    """A function with one small change.

    Attributes:
        name: The function's name and the changed lines. It has no line numbers, so it
            stays valid when other parts of the file change.
        lines: The line numbers of the changed expression.
        source: The code of the changed function.
    """

    name: str
    function: FunctionType
    lines: range
    source: str

    def plant(self) -> None:
        """Modify the function in place, because other modules have imported it."""
        names = dict(self.function.__globals__)
        # Define it in a class, so that super() compiles.
        exec(f"class Holder:\n{textwrap.indent(self.source, ' ')}", names)
        mutated = getattr(names["Holder"], self.function.__name__)
        self.function.__code__ = mutated.__code__
        self.function.__defaults__ = mutated.__defaults__
        self.function.__kwdefaults__ = mutated.__kwdefaults__


def mutants_of(path: Path, names: Sequence[str]) -> Iterator[Mutant]:
    """Yield the mutants of the functions and classes ``names``, or else of all."""
    # mutmut would leave out every function with a decorator, such as a property.
    text = DECORATOR.sub("", path.read_text())
    tree, mutations, *_ = create_mutations(str(path), text)
    module = importlib.import_module(".".join(path.with_suffix("").parts))
    functions = list(_functions(module, tree.body))
    for mutation in mutations:
        node = mutation.contained_by_top_level_function
        if not isinstance(node, libcst.FunctionDef):
            continue
        function = next(one for other, one in functions if other.deep_equals(node))
        owner = function.__qualname__.partition(".")[0]
        if names and {owner, function.__qualname__}.isdisjoint(names):
            continue
        mutated = node.deep_replace(mutation.original_node, mutation.mutated_node)
        source = tree.code_for_node(mutated)
        original = tree.code_for_node(node)
        if changes_only_a_message(original, source):
            continue
        change = _change(original, source)
        name = f"{path.stem}.{function.__qualname__}: {change}"
        span = mutation.source_span
        lines = range(span.start_line, span.end_line + 1) if span else range(0)
        yield Mutant(name, function, lines, source)


def _functions(owner, nodes) -> Iterator[tuple[libcst.FunctionDef, FunctionType]]:
    for node in nodes:
        if isinstance(node, libcst.ClassDef):
            yield from _functions(vars(owner)[node.name.value], node.body.body)
        elif isinstance(node, libcst.FunctionDef):
            function = vars(owner)[node.name.value]
            for inside in ("fget", "func", "__func__", "__wrapped__"):
                function = getattr(function, inside, function)
            yield node, function


def _change(before: str, after: str) -> str:
    """Return the changed lines, or the removed lines if none was added."""
    old = [line.strip() for line in before.splitlines()]
    new = [line.strip() for line in after.splitlines()]
    for end in (0, -1):
        while old and new and old[end] == new[end]:
            del old[end], new[end]
    return " ".join(new or ["without", *old])
