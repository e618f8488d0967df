"""Tests for reading the environment of a service on the control machine."""

import pytest

from etcdops.remote.runs import service_environment

OF_MANAGER = r"""
PATH=/usr/bin
NO_PROXY=$'*.corp,localhost'
NAME=$'it\'s J\303\274rgen ü\\\n'
"""


def test_quoted_values_from_systemd_are_decoded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        service_environment,
        "_systemctl",
        lambda *words: OF_MANAGER if words == ("show-environment",) else "",
    )
    assert service_environment.service_environment("a") == {
        "PATH": "/usr/bin",
        "NO_PROXY": "*.corp,localhost",
        "NAME": "it's Jürgen ü\\\n",
    }
