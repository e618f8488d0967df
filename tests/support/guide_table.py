"""Read the README's table that maps the guide to the code."""

import re

from etcdops.paths import ROOT


def table_rows():
    """Return the cells of each row: step, tasks, code and check."""
    section = (
        (ROOT / "README.md").read_text().partition("## The guide, step by step")[2]
    )
    table = re.findall(r"(?m)^\| (.*) \|$", section.partition("\n## ")[0])
    return [row.split(" | ") for row in table[1:]]


def links(cell):
    return re.findall(r"\[`([^`]+)`\]\(([^)]+)\)", cell)
