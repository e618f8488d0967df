"""Fixtures shared by the tests of data directories."""

import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def no_system_tmp(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Fail if keys are written to the system's temporary directory."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "absent"))
