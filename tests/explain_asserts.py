"""Make pytest show the values of a failed ``assert`` in shared helper modules.

By default, pytest rewrites assertions only in test modules and plugins. pyproject.toml
loads this module before any helper is imported.
"""

import pytest

pytest.register_assert_rewrite("tests.chaos", "tests.lab", "tests.ssh", "tests.unit")
