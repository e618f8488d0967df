"""Extract the examples from a task's help text."""

import re


def examples(help_text: str) -> list[str]:
    """Return the indented commands, including their backslash continuation lines."""
    description = help_text.partition("\nOptions:")[0]
    return re.findall(r"(?m)^    ([a-z](?:.*\\\n)*.*)", description)


def example_with(words: str, help_text: str) -> str:
    (example,) = [example for example in examples(help_text) if words in example]
    return example
