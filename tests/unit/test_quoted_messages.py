"""The messages that the manual quotes still exist in the product.

A quotation contains example values, so it is split at everything but plain words. Each
remaining run of words must occur in the product's strings, or join two of them.
"""

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.support.phrases import product_text

# tests/lab/status/test_etcd_errors.py checks that page, which quotes other programs.
PAGES = [page for page in (ROOT / "docs").glob("*.md") if page.name != "etcd-errors.md"]
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
OUR_OUTPUT = re.compile(r"(?m)^ {4,}((?:error|refused|warning|done|confirmed)\b.*)")
# Quotations from Patroni and etcd.
OTHER_PROGRAMS = (
    "Trying to authenticate",
    "unmarshal should",
    "Removing zombie",
)
EXAMPLE_NAMES = r"\b(?:prod|staging|shop|patroni|root|pki|sftp)\b"
WORDS = re.compile(r"(?<![^\s(])[A-Z]?[a-z]+(?: [a-z]+){2,}(?![^\s,:;)])")
COMMAND = re.compile(r"(?:\./inv|etcdops|etcdctl|etcdutl|kubectl|kubeadm|systemctl) .*")


def quotations(page: str) -> Iterator[str]:
    """Yield sample output and inline code, without the commands in them."""
    for language, block in FENCE.findall(page):
        if language in ("", "console"):
            yield from (line for line in block.splitlines() if line[:1] != "$")
    prose = FENCE.sub("", page)
    yield from OUR_OUTPUT.findall(prose)
    yield from (" ".join(code.split()) for code in re.findall(r"`([^`]+)`", prose))


@cache
def product_lines() -> str:
    return "".join(f"\n{line.strip(' ,:;')}\n" for line in product_text().splitlines())


def is_in_product(words: list[str]) -> bool:
    text = product_lines()
    if " ".join(words) in text:
        return True
    # The run may continue in a second string, with one interpolated word in between.
    return any(
        f"{' '.join(words[:end])}\n" in text and f"\n{' '.join(words[start:])}" in text
        for end in range(len(words))
        for start in (end, end + 1)
    )


def missing_text(page: str) -> list[str]:
    runs = (
        run
        for quotation in quotations(page)
        for run in WORDS.findall(re.sub(EXAMPLE_NAMES, "_", COMMAND.sub("", quotation)))
    )
    return [
        run
        for run in runs
        if not is_in_product(run.split()) and not run.startswith(OTHER_PROGRAMS)
    ]


@pytest.mark.parametrize("page", sorted(PAGES), ids=lambda page: page.name)
def test_quoted_messages_exist(page: Path) -> None:
    assert missing_text(page.read_text()) == [], (
        "quote the current message on this page"
    )


def test_reworded_message_is_detected() -> None:
    assert missing_text("`upkeep has not run automatically for 2 h`") == []
    assert missing_text("`upkeep has not run by itself for 2 h`") != []
