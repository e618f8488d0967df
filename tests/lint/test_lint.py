"""Run the linters, the type checker and the import checks on the entire code base."""

import subprocess
import sys
from pathlib import Path

import pytest

from dev.tools import LOCKS

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(sys.executable).parent

CHECKS = {
    "ruff-check": ["ruff", "check", "--quiet", "--output-format=concise", "."],
    "ruff-format": ["ruff", "format", "--check", "."],
    "mypy": ["mypy"],
    "mypy-macos": pytest.param(  # finds Python functions that macOS does not have
        [
            *(
                "mypy",
                "--platform=darwin",
                "--cache-dir=.mypy_cache/darwin",
                "--no-warn-unused-ignores",
            ),
            *("--follow-imports=silent", "etcdops"),
        ],
        marks=pytest.mark.exhaustive,
    ),
    "import-linter": ["lint-imports", "--no-cache"],
    # The lock file is installed without dependency resolution.
    "complete-lock": ["python", "-m", "pip", "check"],
}


@pytest.mark.parametrize("argv", CHECKS.values(), ids=CHECKS)
def test_code_passes_the_check(argv: list[str]) -> None:
    done = subprocess.run(
        [str(BIN / argv[0]), *argv[1:]],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    if done.returncode:
        remedy = "run `./inv dev.format`, then fix the rest" if "ruff" in argv else ""
        pytest.fail(f"{' '.join(argv)}\n{done.stdout}{remedy}", pytrace=False)


@pytest.mark.parametrize("name", LOCKS)
def test_lock_file_mentions_no_registry(name: str) -> None:
    text = (ROOT / name).read_text()
    assert "://" not in text, "regenerate it with `./inv dev.lock`"
    assert "--find-links" not in text, "regenerate it with `./inv dev.lock`"
    assert "index-url" not in text, "regenerate it with `./inv dev.lock`"
