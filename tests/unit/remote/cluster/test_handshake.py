"""Tests for connections to etcd's ports.

Actual handshakes are covered by test_tls_checks.py and by the tests on real hosts.
"""

from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.config.types import HostPort
from etcdops.remote.cluster import handshake


def test_request_without_a_ca_fails_before_connecting() -> None:
    host = Mock()
    with pytest.raises(ValueError, match=r"[Ee]mpty"):
        handshake.request(
            host,
            HostPort("192.0.2.1", 2379),
            Path("client"),
            "",
            b"GET / HTTP/1.0\r\n\r\n",
        )
    host.connect.assert_not_called()
