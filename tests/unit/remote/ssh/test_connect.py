"""Tests for the explanation of a failed connection."""

import errno
import sys

import pytest

from etcdops.remote.ssh.connect import explain


@pytest.mark.parametrize(("platform", "named"), [("darwin", True), ("linux", False)])
def test_hint_mentions_local_network_permission_only_on_macos(
    monkeypatch: pytest.MonkeyPatch, platform: str, named: bool
) -> None:
    monkeypatch.setattr(sys, "platform", platform)
    error = explain(
        OSError(errno.EHOSTUNREACH, "No route to host"), "10.0.0.1:22", 0.1, 10
    )
    assert error is not None
    assert error.message == "10.0.0.1:22: No route to host"
    assert ("Local Network" in error.hint) is named
