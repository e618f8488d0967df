from pathlib import Path

import pytest

from tests.support.fakes.control_machines import Machines


@pytest.fixture
def machines(tmp_path: Path) -> Machines:
    """The directories ``first`` and ``second``, both current."""
    machines = Machines(tmp_path)
    machines.copy("second")
    return machines
