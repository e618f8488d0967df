"""Checks of every host from outside, by pytest-testinfra."""
