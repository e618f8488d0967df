"""The examples in the help of a task."""

from __future__ import annotations

import re


def examples(help_text: str) -> list[str]:
    """The indented commands, as they are pasted into a shell: a line that ends with a
    backslash goes on in the next one."""
    description = help_text.partition("\nOptions:")[0]
    return re.findall(r"(?m)^    ([a-z](?:.*\\\n)*.*)", description)


def example_with(words: str, help_text: str) -> str:
    (example,) = [example for example in examples(help_text) if words in example]
    return example
