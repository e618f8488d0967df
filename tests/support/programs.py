"""Marks for tests that need a program that a minimal system does not have."""

import shutil

import pytest

ESSENTIAL = {"sh", "dash", "bash"}


def marks_for(*programs: str) -> list[pytest.MarkDecorator]:
    """Keep the test out of the default run, which installs as little as possible."""
    marks = [] if ESSENTIAL.issuperset(programs) else [pytest.mark.exhaustive]
    if not all(map(shutil.which, programs)):
        marks.append(pytest.mark.root)  # only root can install them
    return marks
