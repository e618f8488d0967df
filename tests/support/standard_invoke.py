"""Run the unmodified Invoke. The `inv` in .venv/bin is our own launcher instead."""

import re
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.support.process import Done, Process

ROOT = Path(__file__).resolve().parents[2]


def invoke(*words: str, env: Mapping[str, str], cwd: Path = ROOT) -> Done:
    """Run Invoke in ``cwd``, by default the root of this clone."""
    argv = [sys.executable, "-m", "invoke", *words]
    # PYTHONPATH stands in for `pip install -e .`, which tests/lab/packaging covers.
    done = Process(
        argv, {**env, "PYTHONPATH": str(ROOT)}, b"", directory=str(cwd)
    ).end()
    assert "Traceback" not in done.stderr, done
    return done


def documented_tasks_file(heading: str) -> str:
    """Return the Python example under ``heading`` in docs/invoke.md."""
    section = (ROOT / "docs/invoke.md").read_text().partition(f"## {heading}\n")[2]
    return re.findall(r"(?s)```python\n(.*?)```", section)[0]
