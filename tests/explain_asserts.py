"""Let pytest show the values of a failed ``assert`` in the modules that tests share.

By itself it does that only in test_*.py. pyproject.toml loads this before all of them.
"""

import pytest

pytest.register_assert_rewrite("tests.chaos", "tests.lab", "tests.ssh", "tests.unit")
