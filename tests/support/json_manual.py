"""Access to the sections of docs/json.md, for comparison with actual output."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def documented(section: str) -> str:
    return (
        (ROOT / "docs/json.md")
        .read_text()
        .partition(f"## `{section}`\n")[2]
        .partition("\n## ")[0]
    )
