"""Fixtures for the fault tests, including those of the lab tier."""

from __future__ import annotations

import sys
from collections.abc import Callable

import pytest

from tests.chaos.crash_tasks import state
from tests.lab.conftest import five, ours, project

__all__ = ["five", "ours", "project", "state"]


@pytest.fixture
def say(capfd: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """A function that prints immediately, even in a pytest-xdist worker."""

    def print_(text: str) -> None:
        with capfd.disabled():
            print(text, file=sys.stderr, flush=True)

    return print_
