"""What somebody probably mistyped in a line of config.yaml, and what to write instead.

A YAML parser complains where it cannot go on, which is often a line after the mistake.
So this module looks at the lines themselves.
"""

# ruff: noqa: RUF001 - it is about characters that look like others

from __future__ import annotations

import re
from collections.abc import Iterable

# A pattern, and the message for a line that has it; \1 is what its first group matches.
TypoRule = tuple[str, str]

# Complete texts in quotes, and comments
QUOTED = re.compile(
    r"""(?<![^\s\[{,:(])("(?!\w:\\)(?:\\.|[^"\\])*"|'(?:''|[^'])*')|(?<!\S)#.*"""
)
KEY = r"(?:^\s*(?:- *)?|[{,]\s*)([a-z][\w-]+)"
BAD_QUOTING = "|".join(
    [
        r"Q\s*[^\s,\]}:]",  # 'Ada's keys'
        r"''\S",  # ''keys''
        r"(?<![^\s\[{,:])[\"']",  # "keys
        r": +[\[{][^\[\]{}]*[\]}][^\s,\]}]",  # {version}.tar.gz
    ]
)
MALFORMED_MEMBER = "|".join(
    [
        r"\{.*\}\s*,",  # {name: etcd01, address: 10.0.0.11},
        r"\{.*\d,\d",  # {name: etcd01, address: 10,0,0,11}
        r"[^{]*: [^{]*: ",  # name: etcd01, address: 10.0.0.11
        r"(?!address|ssh|name)[\w.-]+: +\d+\.[\d.]+$",  # etcd01: 10.0.0.11
    ]
)

# These are looked for in a line whose complete texts in quotes are replaced by Q.
TYPO_RULES: tuple[TypoRule, ...] = (
    (
        "[\0-\x08\x0b-\x1f\x7f\U0010ff80-\U0010ffff]",
        "has a character that is not saved as UTF-8: save the file as UTF-8",
    ),
    (r"^\s*<[!a-z]", "this is a web page: download the file itself ('Raw')"),
    (
        r"^\s*([<=>$`]+|\d+(?=[\s:.|)]))",
        "remove '\\1' and what belongs to it: it was copied with the text",
    ),
    (r"^\s*(//|/\*|;)", r"begin a comment with '#', and not with '\1'"),
    (r"(\{\{.*\}\})", r"write a value instead of \1, the placeholder of a template"),
    (
        r"(?:^\s*(?=\* )|(?=[–—−•“”„‘’：]))(.)",
        "write a plain '-', ':' or '\"' instead of '\\1'",
    ),
    (r"^\s*-(?=[A-Za-z{])", "write a space after '-'"),
    (
        KEY + r"(?:::|:(?!//)(?=[^\s:\\,}\]])|\s*=)",
        r"write '\1: ', with a colon and a space",
    ),
    (r"^\s*(?:- +(?=\S+ ))?([a-z][\w-]*)(?: +[^\s:,]+)?$", r"write ':' after '\1'"),
    (BAD_QUOTING, "put one pair of single quotes (') around the whole text"),
    (rf"^\s*- *(?:{MALFORMED_MEMBER})", "write '- {name: NAME, address: ADDRESS}'"),
    (r"([\[{])[^\[\]{}]*[^\s\[\]{},]$", r"close the bracket '\1' at the end"),
)
# Good lines can have these, too. So they count only in a line that is wrong for sure.
INVALID_LINE_RULES: tuple[TypoRule, ...] = (
    (r"^ *-?\t", "write spaces instead of the tab"),
    (
        r"(\$[A-Za-z{(][\w})]*)",
        r"variables are not replaced here: write what \1 stands for",
    ),
)
MAX_LINE_LENGTH = 1000  # nobody types more, and the patterns would take too long
VALUE_IS_COMMENT = "'#' begins a comment: put quotes around text that begins with it"
UNKNOWN = (
    "this line, or the one before it, is not valid YAML: compare the spaces at their"
    " beginning with the lines around them, and the rest with docs/config.md"
)


def find(text: str, error_line: int) -> tuple[int, str]:
    """The line, counted from 1, and the message of the mistake that has stopped the
    parser at line ``error_line``."""
    lines = text.rstrip().split("\n")
    error_line = min(error_line, len(lines))
    if message := explain(lines[error_line - 1]):
        return error_line, message
    # The nearest to the stop, because good text can look like a mistake, too
    numbers = range(1, min(error_line + 1, len(lines)) + 1)
    for number in sorted(numbers, key=lambda number: abs(number - error_line)):
        if message := _match(lines[number - 1], TYPO_RULES):
            return number, message
    return error_line, UNKNOWN


def explain(line: str) -> str:
    """What is mistyped in a line that has a wrong key or value; '' if nobody knows."""
    if re.search(r": +#\S", line):
        return VALUE_IS_COMMENT
    return _match(line, (*TYPO_RULES, *INVALID_LINE_RULES))


def _match(line: str, rules: Iterable[TypoRule]) -> str:
    if len(line) > MAX_LINE_LENGTH:
        return ""
    code = QUOTED.sub(_mask_quoted, line)
    for pattern, message in rules:
        if match := re.search(pattern, code):
            return match.expand(message)
    return ""


def _mask_quoted(quoted: re.Match[str]) -> str:
    """Q instead of a complete text in quotes, and nothing instead of a comment.

    A text with a character that cannot be read stays, because that is a mistake.
    """
    text = quoted[1] or ""
    return "Q" if text and text.isprintable() else text
