"""Render a page of the manual for a terminal, with Rich.

The result has no escape sequences, so it works in any pager. Only ``help`` imports this
module, because Rich is slow to load.
"""

import io
import re
import textwrap

from rich.console import Console, ConsoleOptions, RenderResult
from rich.markdown import CodeBlock, Heading, Markdown, TableElement
from rich.padding import Padding
from rich.segment import Segment
from rich.text import Text

from etcdops.cli import manual

# Stands in for the spaces in a command. Rich would break a line even at U+00A0.
UNBREAKABLE_SPACE = "\ue000"
MAX_INDENT = 6
LINK = r"\[([^][]+)\]\(([^()]+)\)"


class _Heading(Heading):
    """A heading that keeps its # signs, so that it stands out without styles."""

    def __rich_console__(
        self, console: Console, options: ConsoleOptions
    ) -> RenderResult:
        level = int(self.tag.removeprefix("h"))
        yield Text(f"{'#' * level} {self.text.plain}")


class _Code(CodeBlock):
    """A code block that is not wrapped, so that its commands can be copied."""

    def __rich_console__(
        self, console: Console, options: ConsoleOptions
    ) -> RenderResult:
        code = self.text.plain.rstrip()
        is_in_list = options.max_width < console.width  # where Rich crops long lines
        yield (
            Text(code) if is_in_list else Segment(textwrap.indent(f"{code}\n", "    "))
        )


class _Table(TableElement):
    """A table with one paragraph per row, because sentences do not fit in columns."""

    def __rich_console__(
        self, console: Console, options: ConsoleOptions
    ) -> RenderResult:
        assert self.header and self.header.row and self.body
        labels = [cell.content.plain for cell in self.header.row.cells]
        for number, row in enumerate(self.body.rows):
            subject, *details = (cell.content.plain for cell in row.cells)
            yield Text(f"\n{subject}" if number else subject)
            for label, detail in zip(labels[1:], details, strict=True):
                if detail:
                    text = f"{label}: {detail}" if label else detail
                    yield Padding.indent(Text(text), 4)


class _Page(Markdown):
    elements = Markdown.elements | {
        "heading_open": _Heading,
        "fence": _Code,
        "code_block": _Code,
        "table_open": _Table,
    }


def _with_page_name(match: re.Match[str]) -> str:
    """Append its target to a link to another page, as an argument for ``help``.

    A command or setting needs none, because it has its own help.
    """
    text, target = match.groups()
    if not manual.is_link(target) or text == target or re.fullmatch("`[^`]+`", text):
        return match[0]
    return f"{text} ({target})"


def render(markdown: str, width: int) -> str:
    """Return ``markdown`` as plain text, with its prose wrapped to ``width``."""
    page = _Page(re.sub(LINK, _with_page_name, markdown))
    for block in page.parsed:
        for token in block.children or ():
            if token.type == "code_inline":
                token.content = f"`{token.content}`"
                if len(token.content) < width - MAX_INDENT:
                    token.content = token.content.replace(" ", UNBREAKABLE_SPACE)
    output = io.StringIO()
    Console(file=output, width=width, force_terminal=False).print(page, crop=False)
    lines = output.getvalue().replace(UNBREAKABLE_SPACE, " ").splitlines()
    return "\n".join(line.rstrip() for line in lines)
