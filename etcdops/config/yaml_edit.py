"""Change members and settings in the text of config.yaml, and leave the rest as it is.

ruamel.yaml only says where each value stands, and the text is cut there. Its own output
would lose comments, and rewrite ``name:   x``, ``{ name: x }``, ``True`` and ``~``.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from etcdops.config.settings import Member
from etcdops.config.values import Values, differences
from etcdops.config.yaml_reader import new_reader

# A node of ruamel.yaml. ``value`` is the text of a scalar, the nodes of a list, or the
# pairs of nodes of a mapping. ``flow_style`` says that it is in braces or brackets,
# ``style`` which quote a scalar has.
Node = Any
# Text that needs no quotes
PLAIN = re.compile(r"(?!(?i:true|false|null)$)[A-Za-z][A-Za-z0-9._-]*|\d+(\.\d+){2,}")
NEEDS_NO_ESCAPE = re.compile(r"[^'\"\\\n]*$")


def add_member(text: str, member: Member) -> str:
    """Add ``member`` after the last one, in braces if that is in braces."""
    members = _find(text, "members")
    last = members.value[-1]
    first_key, _ = last.value[0]
    values = member.model_dump(exclude_defaults=True)
    pairs = [_format_pair(name, value, first_key) for name, value in values.items()]
    after_dash = members.start_mark.column + len("- ")
    item = _join_pairs(pairs, last, after_dash)
    if last.flow_style:
        item = "{" + item + "}"
    if not members.flow_style:
        item = "- " + item
    return _append(text, members, item)


def remove_member(text: str, index: int) -> str:
    """Remove the member at ``index``. Comments on lines of their own stay."""
    members = _find(text, "members")
    return _remove(text, members, index)


def change_address(text: str, index: int, address: str) -> str:
    member = _find(text, "members").value[index]
    return _change(text, _values(member)["address"], address)


def change_version(
    text: str, version: str, replaced: Mapping[str, Sequence[tuple[str, object]]]
) -> str:
    """Change cluster.version, and replace each setting in ``replaced`` by the new ones,
    which may be none."""
    text = _change(text, _find(text, "cluster", "version"), version)
    for name, new in replaced.items():
        text = _replace_setting(text, name, new)
    return text


def rewrite(text: str, old: Values, new: Values) -> str:
    """Change ``text``, which has the values ``old``, so that it has ``new``."""
    for path, value in differences(old, new):
        if value is None:
            text = remove_value(text, path)
        else:
            text = set_value(text, path, value)
    return text


def set_value(text: str, path: Sequence[str], value: object) -> str:
    """Change the value at ``path``; if it is not in the file, add it, with the sections
    around it."""
    *sections, name = path
    try:
        mapping = _find(text, *sections)
        last_key, _ = mapping.value[-1]
    except LookupError:  # the section is missing or empty
        return set_value(text, sections, {name: value})
    node = _values(mapping).get(name)
    if node is None:
        return _append(text, mapping, _format_pair(name, value, last_key))
    if _is_empty_value(node):
        new = _format_pair(name, value, last_key)
        return _replace(text, mapping, _index(mapping, name), new)
    return _change(text, node, value)


def remove_value(text: str, path: Sequence[str]) -> str:
    """Remove a value or a section. Comments on lines of their own stay."""
    *sections, name = path
    mapping = _find(text, *sections)
    index = _index(mapping, name)
    start, end = _ranges(text, mapping)[index]
    comments = "".join(re.findall(r"(?m)^ *#.*\n", text[start:end]))
    line = _line_start(text, start)
    remaining = _remove(text, mapping, index)
    return remaining[:line] + comments + remaining[line:]


def replace_section(text: str, name: str, new: str) -> str:
    """Replace a section of the file, and leave the comments after it."""
    root = _find(text)
    return _replace(text, root, _index(root, name), new)


def _replace_setting(text: str, name: str, new: Sequence[tuple[str, object]]) -> str:
    settings = _find(text, "cluster", "settings")
    index = _index(settings, name)
    if not new:
        return _remove(text, settings, index)
    key, _ = settings.value[index]
    pairs = [_format_pair(new_name, value, key) for new_name, value in new]
    joined = _join_pairs(pairs, settings, key.start_mark.column)
    return _replace(text, settings, index, joined)


def _find(text: str, *path: str) -> Node:
    """The value at ``path``; ``LookupError`` if there is none."""
    node = new_reader().compose(text)
    for name in path:
        node = _values(node)[name]
    return node


def _values(mapping: Node) -> dict[str, Node]:
    return {key.value: value for key, value in mapping.value}


def _index(mapping: Node, name: str) -> int:
    return list(_values(mapping)).index(name)


def _ranges(text: str, node: Node) -> list[tuple[int, int]]:
    """Where each item of a list, with its dash, or each pair of a mapping begins and
    ends.

    ``LookupError`` if there are comments between brackets: nobody knows to which item
    they belong.
    """
    ranges = [_range(text, node, item) for item in node.value]
    between = text[node.start_mark.index : node.end_mark.index]
    for start, end in ranges:
        between = between.replace(text[start:end], "", 1)
    if node.flow_style and "#" in between:
        raise LookupError("comments between brackets")
    return ranges


def _range(text: str, node: Node, item: Node) -> tuple[int, int]:
    if isinstance(item, tuple):
        key, _ = item
        return key.start_mark.index, _end(text, item)
    start = item.start_mark.index
    if not node.flow_style:
        start = text.rindex("-", 0, start)
    return start, _end(text, item)


def _end(text: str, node: Node) -> int:
    """Where the text of a node or a pair ends, without the comments and lines after
    it."""
    if isinstance(node, tuple):
        key, value = node
        if _is_empty_value(value):
            return text.index(":", key.end_mark.index) + 1
        return _end(text, value)
    if isinstance(node.value, list) and not node.flow_style:
        return _end(text, node.value[-1])
    return len(text[: node.end_mark.index].rstrip())


def _is_empty_value(node: Node) -> bool:
    """Whether a key has nothing after its colon."""
    return node.value == "" and not node.style


def _append(text: str, node: Node, new: str) -> str:
    """Add the item or pair ``new`` after the last one, on a line of its own if that
    has one."""
    start, end = _ranges(text, node)[-1]
    before = text[_line_start(text, start) : start]
    if not node.flow_style:
        end = _line_end(text, end)
        separator = "\n" + before
    elif before.strip():
        separator = ", "
    else:
        separator = ",\n" + before
    return text[:end] + separator + new + text[end:]


def _replace(text: str, node: Node, index: int, new: str) -> str:
    """Replace an item or a pair."""
    start, end = _ranges(text, node)[index]
    return text[:start] + new + text[end:]


def _remove(text: str, node: Node, index: int) -> str:
    """Remove an item or a pair, with its comma, or with its lines."""
    ranges = _ranges(text, node)
    if len(ranges) == 1:
        empty = "" if node.flow_style else "{}"
        return _replace(text, node, index, empty)
    start, end = ranges[index]
    if not node.flow_style:
        start = _line_start(text, start)
        end = _line_end(text, end) + 1
    elif index:
        _, start = ranges[index - 1]  # with the comma before it
    else:
        end, _ = ranges[1]  # with the comma after it
    return text[:start] + text[end:]


def _line_start(text: str, position: int) -> int:
    return text.rfind("\n", 0, position) + 1


def _line_end(text: str, position: int) -> int:
    end = text.find("\n", position)
    return len(text) if end < 0 else end


def _change(text: str, node: Node, value: object) -> str:
    """Replace a value, and keep the quotes around a text."""
    start = node.start_mark.index
    end = _end(text, node)
    has_quoted_text = isinstance(node.value, str) and node.value and node.style
    is_simple = isinstance(value, str) and NEEDS_NO_ESCAPE.match(f"{node.value}{value}")
    if has_quoted_text and is_simple:
        new = text[start:end].replace(node.value, str(value))
    else:
        new = format_yaml(value)
    return text[:start] + new + text[end:]


def _join_pairs(pairs: Sequence[str], mapping: Node, column: int) -> str:
    """``pairs`` with commas if ``mapping`` is in braces, else one below the other."""
    if mapping.flow_style:
        return ", ".join(pairs)
    indent = " " * column
    return f"\n{indent}".join(pairs)


def _format_pair(name: str, value: object, sibling_key: Node) -> str:
    """``name: value``, with quotes if the key ``sibling_key`` has some, as in JSON."""
    return f"{format_yaml(name, sibling_key.style)}: {format_yaml(value, sibling_key.style)}"


def format_yaml(value: object, quote: str | None = None) -> str:
    """``value`` as it stands in the file: in quotes where YAML may need them, or if its
    neighbour has a ``quote``."""
    if isinstance(value, str) and PLAIN.fullmatch(value) and not quote:
        return value
    if isinstance(value, dict):
        pairs = (
            f"{format_yaml(k, quote)}: {format_yaml(v, quote)}"
            for k, v in value.items()
        )
        return "{" + ", ".join(pairs) + "}"
    return json.dumps(value, ensure_ascii=False, default=str)  # a date is text
