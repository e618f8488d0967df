"""Exact comparison of rendered output with the files in tests/golden.

After an intentional change, run ``ETCDOPS_GOLDEN=write .venv/bin/pytest tests/unit``
and review the diff.
"""

import os
from pathlib import Path

GOLDEN = Path(__file__).parent.parent / "golden"


def check(name: str, content: bytes) -> None:
    """Assert that ``content`` matches the file ``name`` in tests/golden."""
    path = GOLDEN / name
    if os.environ.get("ETCDOPS_GOLDEN") == "write":
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    assert path.exists(), f"no tests/golden/{name}; ETCDOPS_GOLDEN=write makes it"
    assert content.decode() == path.read_text(encoding="utf-8")
