"""Make pytest show the values of a failed ``assert`` in shared helper modules.

By default, pytest rewrites assertions only in test modules and plugins. pyproject.toml
loads this module before any helper is imported.
"""

from pathlib import Path

import pytest

# tests.support is already imported, so its contents must be registered one by one.
SUPPORT = [f"tests.support.{path.stem}" for path in Path(__file__).parent.iterdir()]

TIERS = ["tests.chaos", "tests.ssh", "tests.unit", "tests.vagrant"]

pytest.register_assert_rewrite(*TIERS, *SUPPORT)
