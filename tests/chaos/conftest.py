"""The lab tier's fixtures, re-exported for the fault tests."""

from __future__ import annotations

from tests.lab.conftest import five, ours, project

__all__ = ["five", "ours", "project"]
