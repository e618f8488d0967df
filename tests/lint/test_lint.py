"""The code as a whole: style, types and the direction of imports, each by the tool that
knows."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BIN = Path(sys.executable).parent

CHECKS = {
    "ruff-check": ["ruff", "check", "--quiet", "--output-format=concise", "."],
    "ruff-format": ["ruff", "format", "--check", "."],
    "mypy": ["mypy"],
    "mypy-macos": [  # which functions of Python are missing there
        *(
            "mypy",
            "--platform=darwin",
            "--cache-dir=.mypy_cache/darwin",
            "--no-warn-unused-ignores",
        ),
        *("--follow-imports=silent", "etcdops"),
    ],
    "import-linter": ["lint-imports", "--no-cache"],
    # nothing resolves it when it is installed
    "complete-lock": ["python", "-m", "pip", "check"],
}


@pytest.mark.parametrize("argv", CHECKS.values(), ids=CHECKS)
def test_the_code_passes(argv: list[str]) -> None:
    done = subprocess.run(
        [str(BIN / argv[0]), *argv[1:]],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    if done.returncode:
        pytest.fail(f"{' '.join(argv)}\n{done.stdout}", pytrace=False)


@pytest.mark.parametrize("name", sorted(path.name for path in ROOT.glob("*.lock")))
def test_a_lock_names_no_registry(name: str) -> None:
    text = (ROOT / name).read_text()
    assert "://" not in text
    assert "--find-links" not in text
    assert "index-url" not in text
