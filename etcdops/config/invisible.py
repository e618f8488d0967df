"""Find the characters in config.yaml that an editor does not show.

Text that is pasted from a web page often has them. They are harmless in a comment.
Anywhere else, only the user knows whether one is meant, so it is an error.
"""

import re
import unicodedata

from etcdops.config.syntax_hints import QUOTED

REPLACEMENT = "\ufffd"  # what an undecodable byte is read as
UNDECODABLE = "contains a control character or invalid UTF-8: save the file as UTF-8"


def find(text: str) -> dict[int, str]:
    """Return the first invisible character outside a comment, by line number."""
    by_line = {}
    for number, line in enumerate(text.split("\n"), 1):
        if any(map(is_invisible, line)):
            code = QUOTED.sub(lambda quoted: quoted[1] or "", line)
            if character := next(filter(is_invisible, code), ""):
                by_line[number] = character
    return by_line


def explain(character: str) -> str:
    name = unicodedata.name(character, "")
    if character == REPLACEMENT or not name:
        return UNDECODABLE
    return f"contains an invisible character ({name}): retype the line"


def masked(text: str) -> str:
    """Mask what ruamel.yaml rejects even in a comment, without moving any text."""
    text = "".join(REPLACEMENT if is_invisible(char) else char for char in text)
    return re.sub(r"(?m)^[ \t]+(?=#|$)", lambda blank: " " * len(blank[0]), text)


def is_invisible(character: str) -> bool:
    is_visible = character.isprintable() and character != REPLACEMENT
    return not is_visible and character not in "\t\n"
