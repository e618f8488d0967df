"""Connections to etcd's ports; the tests of cluster/tls_checks.py and those on real
hosts make them."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.config.types import HostPort
from etcdops.remote.cluster import handshake


def test_nothing_is_asked_of_a_port_without_a_ca_to_check_it() -> None:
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
