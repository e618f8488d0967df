"""Fixtures for the fault tests, some of them shared with the lab tier."""

import sys
from collections.abc import Callable

import pytest

from tests.chaos.crash_tasks import state
from tests.stores.faulty_s3 import faulty
from tests.support.projects import five, ours, project
from tests.support.services.s3 import credentials, s3

__all__ = ["credentials", "faulty", "five", "ours", "project", "s3", "state"]


@pytest.fixture
def say(capfd: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """A function that prints immediately, even in a pytest-xdist worker."""

    def print_(text: str) -> None:
        with capfd.disabled():
            print(text, file=sys.stderr, flush=True)

    return print_
